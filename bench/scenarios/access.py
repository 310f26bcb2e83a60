"""What access control costs: the checks of a key, and TLS between nodes."""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from timeit import Timer

from bench.harness.measured_cluster import MeasuredCluster
from bench.peers import ComparedSystem
from bench.scenarios.flo_peer import FloCluster, flo
from cluster.gate.callers import Caller, ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.gate.grants import ApiKey, ApiKeyTable
from flo._util.api_keys import digest_of, new_key
from flo.wire.messages.access import RIGHTS
from flo.wire.messages.core import KvPut

_NODES, _PARTITIONS = 3, 8
_LOOPS = 5
_WITHOUT_TLS = """
import cluster.peers.certificate, flo.cli
cluster.peers.certificate._TLS_LEVEL += 1 << 16
flo.cli.main(prog_name="flo")
"""


class PlaintextCluster(MeasuredCluster):
    """Its nodes talk to each other without TLS."""

    def _command(self, node: int) -> list[str]:
        command = super()._command(node)
        at = command.index("-m")
        return [*command[:at], "-c", _WITHOUT_TLS, *command[at + 2 :]]


def systems(settings: tuple[str, ...]) -> tuple[ComparedSystem, ComparedSystem]:
    """Flo as it is, and without TLS between its nodes."""

    @contextmanager
    def start(directory: Path | None) -> Generator[FloCluster]:
        with PlaintextCluster(_NODES, _PARTITIONS, directory, settings=settings) as cluster:
            yield FloCluster(cluster, "leaders")

    usual = flo(_NODES, _PARTITIONS, settings)
    return usual, replace(
        usual, name="flo-clear", about="Flo without TLS between nodes", start=start
    )


def check_costs(calls: int) -> dict[str, float]:
    """Nanoseconds of each check, in the best of some loops of so many calls."""
    admin, writer = new_key().encode(), new_key().encode()
    keys = (
        ApiKey("admin", digest_of(admin), RIGHTS["admin"], b""),
        ApiKey("writer", digest_of(writer), RIGHTS["write"], b"shop"),
    )
    closed = AccessGate()
    closed.set_table(ApiKeyTable(1, True, keys))
    put = KvPut(b"shop", b"key", b"value")
    checks: dict[str, Callable[[], object]] = {
        "request, admin key": partial(_caller(closed, admin).refuse, put),
        "request, key of a namespace": partial(_caller(closed, writer).refuse, put),
        "request, open cluster": partial(_caller(AccessGate(), None).refuse, put),
        "presenting a key": partial(_caller(closed, None).present, writer),
    }
    costs: dict[str, float] = {}
    for name, check in checks.items():
        if (refusal := check()) is not None:
            raise RuntimeError(f"{name} was refused: {refusal}")
        costs[name] = min(Timer(check).repeat(_LOOPS, calls)) / calls * 1e9
    return costs


def _caller(gate: AccessGate, key: bytes | None) -> Caller:
    caller = gate.enter("flo", ConnectionOrigin("127.0.0.1", is_local=True))
    if key is not None:
        caller.present(key)
    return caller
