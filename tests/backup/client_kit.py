"""Nodes in the test's event loop, the command line beside them, and a tap between the two."""

import asyncio
import json
import shutil
from contextlib import asynccontextmanager, contextmanager
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from click.testing import CliRunner

from cluster.config.node import Limits
from cluster.control.topology import CONTROL
from cluster.primitives.kv.commands import kv_get
from cluster.restore.replay import replayed
from cluster.restore.verifying import TrialRestoreVerifier
from cluster.storage.wal_config import WalConfig
from flo import FloClient
from flo._backup.addresses import NodeAddresses
from flo._backup.following import ContinuousBackup
from flo._backup.recorder import BackupWriter
from flo._backup.sets import chain_to, choose
from flo._backup.source import SourceCluster
from flo._backup.target import TargetDirectory
from flo._rpc.endpoints import parse_endpoints
from flo.cli import main
from tests.support.nodes import InProcessNodes
from tests.support.waiting import until

TIMEOUT_MS = 5000
"""The default of `--timeout`."""
DAY_MS = 86_400_000
SMALL = {
    "wal": WalConfig(
        segment_bytes=512 << 10, batch_bytes_max=128 << 10, tail_bytes=64 << 10, groups_max=8
    ),
    "limits": Limits(log_bytes_max=2 << 20, value_bytes_max=32 << 10, batch_bytes_max=32 << 10),
}
"""A log that a few hundred writes compact."""


class Cluster(InProcessNodes):
    """Methods that are given no nodes apply to all."""

    def address(self, *nodes):
        return ",".join(map(self.endpoint, nodes or self.settings))

    async def start(self, *nodes):
        await super().start(*nodes or self.settings)

    async def kill(self, *nodes):
        """They hand nothing over."""
        await self.stop(*nodes or self.running)

    async def found_anew(self):
        await self.kill()
        for each in self.settings.values():
            shutil.rmtree(each["data_dir"])
        await self.start()
        await self.led()

    def groups(self, node):
        return self.running[node]._parts.groups

    def leader(self, partition):
        held = ((node, self.groups(node).get(partition)) for node in self.running)
        return next((node for node, each in held if each and each.group.is_leader), 0)

    async def led(self):
        numbers = (*range(self.settings[1]["partition_count"]), CONTROL)
        await until(lambda: all(map(self.leader, numbers)))

    def client(self, **options):
        return FloClient(self.address(*self.running), **options)

    async def put(self, values, **options):
        async with self.client(**options) as client:
            await asyncio.gather(*(client.kv.put(key, value) for key, value in values.items()))

    async def compact(self):
        """Writes until no node has any entry that it has now."""
        logs = [
            core._data.wal.group(number)
            for core in self.running.values()
            for number in core.partitions
        ]
        ends = [log.last_index + 1 for log in logs]
        async with self.client() as client:
            while any(log.first_index <= end for log, end in zip(logs, ends, strict=True)):
                for number in range(8):
                    await client.kv.put(f"filler-{number}", bytes(30_000))

    async def flo(self, *arguments, through=()):
        options = ("--host", self.address(*through))
        return await asyncio.to_thread(flo, *options, *arguments)

    async def create(self, directory, *arguments, through=()):
        ran = await self.flo("backup", "create", directory, *arguments, through=through)
        assert ran.exit_code == 0, ran.stderr
        return ran


@asynccontextmanager
async def cluster_of(directory, count=1, *, prepare=None, **settings):
    async with Cluster(directory, count, **SMALL | settings) as cluster:
        if prepare is not None:
            prepare(cluster)
        await cluster.start()
        await cluster.led()
        yield cluster
    assert not cluster.failures


def flo(*arguments):
    """Any traceback fails the test."""
    words = [str(each) for each in arguments]
    return CliRunner().invoke(main, words, prog_name="flo", catch_exceptions=False)


def checked(directory, *arguments):
    ran = flo("--format", "json", "backup", "check", directory, *arguments)
    assert (ran.exit_code, ran.stderr) == (0, "")
    return json.loads(ran.stdout)


def some(tag, count=12, size=0):
    return {f"{tag}-{n}": f"{tag} {n}".encode().ljust(size, b".") for n in range(count)}


def values_in(directory, keys, at_ms=None):
    """What a restore has of these keys."""
    found = {}
    chain = chain_to(choose(directory, at_ms))
    with TemporaryDirectory() as folder, replayed(chain, Path(folder)) as states:
        for number in range(states.partition_count):
            with states.replicas[number].view() as (txn, _):
                stored = {key: kv_get(txn, 0, b"default", key.encode()) for key in keys}
                found |= {key: bytes(each.value) for key, each in stored.items() if each}
    return found


async def has(directory, values, at_ms=None):
    """Also compares the states with the leaders' digests."""
    return await asyncio.to_thread(values_in, directory, values, at_ms) == values


def published(directory):
    """Of each file that has its name: all that shows a change."""
    return {
        path: (path.stat().st_ino, path.stat().st_mtime_ns, blake2b(path.read_bytes()).digest())
        for path in directory.glob("*/*")
        if path.suffix != ".part"
    }


@contextmanager
def tapped(before=None):
    """Yields the list of the backup's requests. `before(request)` runs in the test's loop, and may
    raise."""
    loop, call, requests = asyncio.get_running_loop(), NodeAddresses.call, []

    async def tap(self, body, *more):
        if before is not None:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(before(body), loop))
        requests.append(body)
        return await call(self, body, *more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NodeAddresses, "call", tap)
        yield requests


def once(is_due, action):
    """For `tapped`: runs `action(request)` before the first request that is due; `done` has it."""

    async def before(request):
        if not before.done and is_due(request):
            before.done.append(request)
            await action(request)

    before.done = []
    return before


@asynccontextmanager
async def following(cluster, directory, *, keep_ms=DAY_MS, **options):
    """What `flo backup follow` runs, with its `cuts` and `warnings`."""
    cuts, warnings = [], []
    async with cluster.client(**options) as client:
        source = SourceCluster(
            client._open_caller(), parse_endpoints(cluster.address()), TIMEOUT_MS
        )
        await source.refresh()
        with TargetDirectory(directory) as target:
            verifier = TrialRestoreVerifier(directory / ".verify.part", warnings.append)
            recorder = BackupWriter(source, target, lambda _: None, warnings.append, verifier)
            told = {"on_cut": cuts.append, "warn": warnings.append}
            follower = ContinuousBackup(
                source, target, recorder, every_ms=20, keep_ms=keep_ms, **told
            )
            follower.cuts, follower.warnings = cuts, warnings
            try:
                yield follower
            finally:
                await follower.stop()
