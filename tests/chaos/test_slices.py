"""Real nodes end between two slices of a store, while clients overwrite keys."""

import asyncio
import signal
from random import Random

import pytest

from bench.chaos.power import PowerLossDisk
from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from flo import FloClient, HistoryOptions
from tests.integration.kit import check_replicas_agree, eventually
from tests.support.between_slices import freeze_between_slices, is_between_slices

WRITERS, KEYS_EACH, VALUE_BYTES = 32, 25, 2000
VERSIONS = 16
"""Fewer than a history keeps of such values."""


class PoweredCluster(LocalCluster):
    def __init__(self, shim, folder):
        super().__init__(3, 2, parent_dir=folder, keep=True)
        self.disks = {n: PowerLossDisk(shim, self.directory / f"node-{n}") for n in (1, 2, 3)}

    def _environment(self, node):
        self.disks[node].before_start()
        # Little data then makes stores due, and a start cannot replay the whole history.
        short_log = {"FLO_WAL_SEGMENT_BYTES": "8 MiB", "FLO_LIMITS_LOG_BYTES_MAX": "16 MiB"}
        return self.disks[node].environment() | short_log


class Overwrites:
    """Each key has one writer, which repeats a put until it is acknowledged."""

    def __init__(self, client):
        self.client, self.is_stopping, self.values = client, False, {}

    async def write(self, writer):
        rng = Random(writer)
        while not self.is_stopping:
            key, value = f"{writer}-{rng.randrange(KEYS_EACH)}", rng.randbytes(VALUE_BYTES)
            await self.client.kv.put(key, value)
            self.values.setdefault(key, []).append(value)

    async def check(self, key):
        assert (await self.client.kv.get(key)).value == self.values[key][-1]
        history = await self.client.kv.history(key, HistoryOptions(limit=VERSIONS))
        history.sort(key=lambda entry: entry.version)
        assert [entry.value for entry in history] == self.values[key][-VERSIONS:]


async def end_between_slices(cluster, node, fault, rng):
    disk = cluster.disks[node]
    await freeze_between_slices(cluster, node)
    while fault == "full disk":
        disk.fill(copies_on_write=True)
        cluster.processes[node].send_signal(signal.SIGCONT)

        async def is_refused():
            return disk.refused > 1

        await eventually("writes fail", is_refused)
        cluster.kill(node)
        if is_between_slices(cluster, node):
            break
        disk.free()
        await asyncio.to_thread(cluster.start, node)
        await freeze_between_slices(cluster, node)
    ended = list(cluster.disks) if fault == "power cut of all" else [node]
    for each in ended:
        cluster.kill(each)
    assert is_between_slices(cluster, node)
    disk.free()
    for each in ended:
        if fault != "kill":
            await asyncio.to_thread(cluster.disks[each].cut, rng)
    await asyncio.gather(*[asyncio.to_thread(cluster.start, each) for each in ended])


@pytest.mark.nightly
@pytest.mark.timeout(300)
async def test_nothing_is_lost_when_nodes_end_between_slices(shim, tmp_path):
    faults = [(1, "kill"), (2, "power cut"), (3, "full disk"), (1, "power cut of all")]
    with PoweredCluster(shim, tmp_path) as cluster:
        await wait_until_led(cluster)
        async with FloClient(cluster.endpoints, timeout_ms=60_000) as client:
            load = Overwrites(client)
            async with asyncio.TaskGroup() as writers:
                for writer in range(WRITERS):
                    writers.create_task(load.write(writer))
                for seed, (node, fault) in enumerate(faults):
                    await end_between_slices(cluster, node, fault, Random(seed))
                load.is_stopping = True
            for key in load.values:
                await load.check(key)
        await check_replicas_agree(cluster)
        for node in cluster.disks:
            log = (cluster.directory / f"node-{node}.log").read_text()
            assert "only a part" not in log
            assert "damaged" not in log, "a copy from a peer would hide a loss"
