"""CPU time of gets, missed gets and inserts of random keys, with the rows in LMDB.

`python -m bench.lookups` compares a store's plain and verified transactions. With a RELEASE
(a commit, or the Python of another environment) it compares whole nodes instead.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from statistics import fmean
from tempfile import TemporaryDirectory

import click

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import NoSuchProgramError, find_program
from bench.harness.sending import send
from bench.load.frames import NAMESPACE
from cluster.primitives.kv import keyspace
from cluster.state.overlay import Overlay
from cluster.state.store import verified_reads, verified_writes
from cluster.storage.lmdb_store import LmdbStore
from flo.wire.messages.core import Body, KvGet, KvPut

_ROWS, _OPERATIONS, _ROUNDS = 40_000, 2_000, 25
_VALUE = bytes(128)
_Run = Callable[[str, list[bytes]], float]
"""Does one kind of operation with these keys, and returns the CPU seconds."""


def _in_store(store: LmdbStore, kind: str, keys: list[bytes], *, verifies: bool) -> float:
    fulls, record = [NAMESPACE + b"\x00" + key for key in keys], keyspace.Record(1, 0, _VALUE)
    before = time.process_time()
    with store.read() as txn:
        changes = Overlay(verified_reads(txn) if verifies else txn)
        for full in fulls:
            if keyspace.get(changes, full) is None and kind == "insert":
                keyspace.put(changes, full, record)
    with store.write() as txn:
        changes.write_to(verified_writes(txn) if verifies else txn)
    return time.process_time() - before


def _in_node(cluster: MeasuredCluster, kind: str, keys: list[bytes]) -> float:
    def request(key: bytes) -> Body:
        return KvPut(NAMESPACE, key, _VALUE) if kind == "insert" else KvGet(NAMESPACE, key)

    before = cluster.cpu_seconds()
    asyncio.run(send(cluster, request, [iter(keys)], lambda _: None, outstanding=64))
    return cluster.cpu_seconds() - before


def _new_keys(rng: Random, count: int) -> list[bytes]:
    return [b"key-%016x" % rng.getrandbits(64) for _ in range(count)]


def _node(stack: ExitStack, scratch: Path, release: str | None, keys: list[bytes]) -> _Run:
    cluster = MeasuredCluster(1, 1, scratch)
    if release is not None:
        try:
            cluster.programs[1] = find_program(release, scratch / "release")
        except NoSuchProgramError as error:
            raise click.BadParameter(str(error), param_hint="RELEASE") from error
    stack.enter_context(cluster)
    asyncio.run(wait_until_settled(cluster))
    _in_node(cluster, "insert", keys)
    cluster.stop(1)  # So that no row is left in memory.
    cluster.start(1)
    asyncio.run(wait_until_settled(cluster))
    return partial(_in_node, cluster)


def _store(stack: ExitStack, scratch: Path, keys: list[bytes], *, verifies: bool) -> _Run:
    store = LmdbStore(scratch / str(verifies), boot_id=None)
    stack.callback(store.discard)
    _in_store(store, "insert", keys, verifies=False)
    return partial(_in_store, store, verifies=verifies)


@click.command(help=__doc__)
@click.argument("release", required=False)
def main(release: str | None) -> None:
    rng = Random(1)
    stored = _new_keys(rng, _ROWS)
    with TemporaryDirectory(prefix="flo-bench-") as folder, ExitStack() as stack:
        if release is None:
            runs = [_store(stack, Path(folder), stored, verifies=each) for each in (False, True)]
        else:
            runs = [_node(stack, Path(folder), each, stored) for each in (release, None)]
        for kind in ("get", "missed get", "insert"):
            draw = partial(rng.sample, stored) if kind == "get" else partial(_new_keys, rng)
            rounds = [
                [run(kind, keys) * 1e6 / _OPERATIONS for run in runs]
                for keys in map(draw, [_OPERATIONS] * _ROUNDS)
            ]
            before, after = map(fmean, zip(*rounds, strict=True))
            click.echo(f"{kind:<11} {before:6.2f} us -> {after:6.2f} us, {after / before - 1:+.0%}")


if __name__ == "__main__":
    main()
