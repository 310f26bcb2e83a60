"""Three machines with Flo, or with Redis and Sentinel, behind links that can be cut."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Protocol

from bench.chaos import launch
from bench.chaos.cluster import ChaosCluster
from bench.chaos.network import host_for
from bench.chaos.proxy import HOST, LinkDirection, ProxyLink
from bench.harness.servers import ServerProcesses
from bench.libraries.program import MASTER
from bench.libraries.systems import sentinel_settings
from cluster.held_ports import HeldPorts

MACHINES = (1, 2, 3)
_CLIENTS = 0


class Machines(Protocol):
    sentinels: list[int]

    def machine_at(self, port: int) -> int:
        """That of the master which a sentinel names."""
        ...

    def ways(self, machine: int, *, with_clients: bool) -> list[LinkDirection]:
        """Between it and the other machines."""
        ...

    def signal(self, machine: int, number: signal.Signals, /) -> None: ...

    def kill(self, machine: int, /) -> None: ...

    def start(self, machine: int, /) -> None:
        """Blocks until it listens."""
        ...


class FloMachines(ChaosCluster):
    """Nodes as `flo node` runs them, with `settings` as their flo.toml."""

    def __init__(self, directory: Path, settings: str) -> None:
        super().__init__(directory, has_clocks=False)
        self.sentinels = list(self._entrance_ports.values())
        self._settings = self.directory / "flo.toml"
        self._settings.write_text(settings)

    def machine_at(self, port: int) -> int:
        return MACHINES[self.sentinels.index(port)]

    def ways(self, machine: int, *, with_clients: bool) -> list[LinkDirection]:
        link = self.network.client_links[machine]
        between = [way for pair, way in self.network.ways.items() if machine in pair]
        return [*between, link.forward, link.backward] if with_clients else between

    def _command(self, node: int) -> list[str]:
        usual = super()._command(node)
        return [
            *(sys.executable, "-P", "-m", launch.MODULE, str(os.getpid()), host_for(node)),
            *("node", "--config", str(self._settings), *usual[usual.index("--id") :]),
        ]


class _LinksBySource(ProxyLink):
    """Redis tells all others the same address, so the source of a connection selects its link."""

    def __init__(self, port: int, links: dict[str, ProxyLink]) -> None:
        super().__init__(port)
        self._links = links

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = (writer.get_extra_info("peername") or (HOST,))[0]
        await self._links[source]._serve(reader, writer)


class RedisMachines:
    """Each has a server that syncs every write, and a Sentinel. Both rewrite their files."""

    def __init__(self, servers: ServerProcesses, ports: list[int]) -> None:
        self._servers = servers
        self._ports = dict(
            zip(product(("server", "sentinel"), MACHINES), ports[:6], strict=True),
        )
        self._entrances = dict(zip(self._ports, ports[6:], strict=True))
        self.sentinels = [self._entrances["sentinel", each] for each in MACHINES]
        self._ways = {pair: LinkDirection() for pair in product((_CLIENTS, *MACHINES), repeat=2)}
        self._links: list[ProxyLink] = []
        self._pids: dict[tuple[str, int], int] = {}

    async def open(self) -> None:
        for (kind, machine), port in self._ports.items():
            by_source = {
                host_for(source) if source else HOST: ProxyLink(
                    port, self._ways[source, machine], self._ways[machine, source]
                )
                for source in (_CLIENTS, *MACHINES)
            }
            self._links.append(_LinksBySource(port, by_source))
            await self._links[-1].open(HOST, self._entrances[kind, machine])
            self._file(kind, machine).write_text(self._settings(kind, machine))
        for machine in MACHINES:
            await asyncio.to_thread(self.start, machine)
        for machine, other in product(MACHINES, repeat=2):
            kinds = ["server"] * (other != MACHINES[0]) + ["sentinel"] * (other != machine)
            for kind in kinds:
                known = f" {HOST} {self._entrances[kind, other]} @ {MASTER}"
                await asyncio.to_thread(self._servers.wait_for_text, f"sentinel-{machine}", known)

    async def close(self) -> None:
        for link in self._links:
            await link.close()

    def machine_at(self, port: int) -> int:
        return next(machine for (_, machine), at in self._entrances.items() if at == port)

    def ways(self, machine: int, *, with_clients: bool) -> list[LinkDirection]:
        return [
            way
            for pair, way in self._ways.items()
            if pair.count(machine) == 1 and (with_clients or _CLIENTS not in pair)
        ]

    def signal(self, machine: int, number: signal.Signals) -> None:
        for kind in ("server", "sentinel"):
            with suppress(ProcessLookupError):
                os.kill(self._pids[kind, machine], number)

    def kill(self, machine: int) -> None:
        for kind in ("server", "sentinel"):
            self._servers.kill(f"{kind}-{machine}")

    def start(self, machine: int) -> None:
        for kind, options in (("server", ()), ("sentinel", ("--sentinel",))):
            label, file = f"{kind}-{machine}", self._file(kind, machine)
            if (kind, machine) in self._pids:
                self._servers.has_ended(label)  # Reaps it.
            self._pids[kind, machine] = self._servers.start(
                label, "redis-server", str(file), *options
            )
            self._servers.wait_for_port(label, self._ports[kind, machine])

    def _file(self, kind: str, machine: int) -> Path:
        return self._servers.directory / f"{kind}-{machine}.conf"

    def _settings(self, kind: str, machine: int) -> str:
        first, entrance = self._entrances["server", MACHINES[0]], self._entrances[kind, machine]
        lines = [
            f"port {self._ports[kind, machine]}\nbind {HOST}",
            f"bind-source-addr {host_for(machine)}",
        ]
        if kind == "sentinel":
            lines += [
                sentinel_settings(first),
                f"sentinel announce-ip {HOST}\nsentinel announce-port {entrance}",
            ]
        else:
            lines += [
                f"replica-announce-ip {HOST}\nreplica-announce-port {entrance}",
                f"appenddirname log-{machine}\ndbfilename copy-{machine}",
                'appendonly yes\nappendfsync always\nsave ""\nrepl-diskless-sync no',
                "min-replicas-to-write 1\nmin-replicas-max-lag 2",
                "" if entrance == first else f"replicaof {HOST} {first}",
            ]
        return "\n".join(lines) + "\n"


@asynccontextmanager
async def started(directory: Path, flo_settings: str | None) -> AsyncGenerator[Machines]:
    """Redis if there are no settings for Flo."""
    if flo_settings is not None:
        async with FloMachines(directory, flo_settings) as nodes:
            yield nodes
        return
    with ServerProcesses("redis", directory) as servers, HeldPorts(12) as held:
        machines = RedisMachines(servers, held.numbers)
        try:
            await machines.open()
            yield machines
        finally:
            await machines.close()
