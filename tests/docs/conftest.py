"""The cluster that the documentation talks to, as if it were at ports 9000 to 9002."""

import asyncio
import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

import pytest

from bench.harness.local_cluster import LocalCluster, free_ports
from flo import FloClient, NotFoundError
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run import FunctionRunSettings, RunControl, RunList
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.run_terms import FunctionDefineMode, RunControlAction
from tests.docs.pages import ROOT
from tests.support.led_cluster import led_cluster
from tests.support.ports import free_base_port
from tests.support.processes import child_environment

DOCUMENTED_PORTS: tuple[int, ...] = (9000, 9001, 9002)
_ADDRESS = re.compile(r"\b(localhost|127\.0\.0\.1):(\d{4,5})\b")


@dataclass(frozen=True)
class Site:
    """Where the documentation is tried: a running cluster, an empty directory, and programs."""

    cluster_ports: tuple[int, ...]
    directory: Path
    programs: Path

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.cluster_ports)

    def translate(self, text: str) -> str:
        """The text with the cluster's real ports in the place of those it has in the pages."""
        return _with_ports(text, self._real_ports())

    def _real_ports(self) -> dict[int, int]:
        """For clients, and for Ironflow's API."""
        pairs = zip(DOCUMENTED_PORTS, self.cluster_ports, strict=True)
        return {shown + more: real + more for shown, real in pairs for more in (0, 123)}

    def translate_code(self, text: str) -> str:
        """The same; and programs that listen themselves get free ports in the place of theirs."""
        ports: dict[int, int] = {}
        if "NodeConfig(" not in text:
            ports.update(self._real_ports())
        named = {int(found[2]) for found in _ADDRESS.finditer(text)} - ports.keys()
        if "NodeConfig(" in text:  # A node also takes a port for its peers.
            ports.update({port: free_base_port(nodes=1) for port in named})
        else:
            ports.update(zip(sorted(named), free_ports(len(named)), strict=True))
        return _with_ports(text, ports)

    def translate_back(self, text: str) -> str:
        """What a program printed, with the ports of the documentation."""
        for documented, real in self._real_ports().items():
            text = re.sub(rf":{real}\b", f":{documented}", text)
        return text

    def environment(self) -> dict[str, str]:
        """For commands: `flo` is on the PATH, and finds the cluster where it looks unasked."""
        kept = child_environment()
        return {
            **kept,
            "PATH": f"{self.programs}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "FLO_HOST": f"127.0.0.1:{self.cluster_ports[0]}",
        }


def _with_ports(text: str, ports: dict[int, int]) -> str:
    def translated(found: re.Match[str]) -> str:
        port = ports.get(int(found[2]))
        # "localhost" may mean ::1 first, where somebody else could listen.
        return found[0] if port is None else f"127.0.0.1:{port}"

    return _ADDRESS.sub(translated, text)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three node processes for a file. Idle ones would take a twentieth of a processor from all
    later tests."""
    with led_cluster(tmp_path_factory.mktemp("cluster"), stable=True) as running:
        yield running


@pytest.fixture(scope="session")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory for the PATH, with what an installation has in its own."""
    directory = tmp_path_factory.mktemp("bin")
    for name, arguments in (("flo", "-m flo.cli"), ("python", ""), ("pytest", "-m pytest")):
        program = directory / name
        program.write_text(f'#!/bin/sh\nexec {quote(sys.executable)} {arguments} "$@"\n')
        program.chmod(0o755)
    return directory


@pytest.fixture
def site(
    cluster: LocalCluster, programs: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Site:
    """A fresh start: an empty directory, which is the current one, and nothing in the cluster."""
    monkeypatch.chdir(tmp_path)
    return emptied(cluster, tmp_path, programs)


def emptied(cluster: LocalCluster, directory: Path, programs: Path) -> Site:
    """The site in this directory, with nothing in the cluster."""
    asyncio.run(_delete_all(cluster.endpoints))
    return Site(tuple(cluster.client_ports.values()), directory, programs)


@pytest.fixture
def new_site(programs: Path, tmp_path: Path) -> Iterator[Site]:
    """A cluster that nobody has used, so that also the versions are those of the page."""
    (tmp_path / "here").mkdir()
    with led_cluster(tmp_path) as running:
        yield Site(tuple(running.client_ports.values()), tmp_path / "here", programs)


async def _delete_all(endpoints: str) -> None:
    async with FloClient(endpoints) as client:
        page = await client.kv.scan()
        while True:
            await asyncio.gather(*(client.kv.delete(name) for name in page.names))
            if not page.has_more:
                break
            page = await client.kv.scan()
        for stream in (await client.stream.list()).streams:
            # Settings of groups outlive their stream: another page would find them.
            for group in await client.stream.groups(stream.name):
                await client.stream.group_delete(stream.name, group.name)
            await client.stream.delete(stream.name, force=True)
        for queue in (await client.queue.list()).queues:
            await client.queue.purge(queue.name)
            await client.queue.dlq_purge(queue.name)
        for worker in (await client.worker.list()).workers:
            await client.worker.deregister(worker.worker_id)
        gateway = client.runs._gateway
        for partition in range(gateway.partition_count):
            while functions := await gateway.functions(partition):
                for function in functions:
                    await _delete_function(gateway, partition, function.name, function.rules)


async def _delete_function(gateway, partition: int, name: bytes, rules) -> None:
    """No call deletes a run, so each ends once more, and is kept for a millisecond."""
    where = gateway.namespace, partition, name
    brief = FunctionDefineWithRules(
        *where, settings=FunctionRunSettings(keep_ms=1), rules=RunSchedulingRules(rules.engine)
    )
    await gateway.write(brief, partition)
    for run in (await gateway.ask(RunList(*where), partition)).runs:
        with suppress(NotFoundError):
            if run.ended_ms:
                await gateway.write(
                    RunControl(where[0], run.run, RunControlAction.RETRY, 0), partition
                )
            await gateway.write(RunControl(where[0], run.run, RunControlAction.CANCEL), partition)
    await gateway.write(brief._replace(mode=FunctionDefineMode.DELETE), partition)
    await asyncio.sleep(0.002)
