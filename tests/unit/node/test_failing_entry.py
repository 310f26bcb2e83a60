"""An exception that an entry causes stops one replica, whose reason names the entry."""

import struct

import pytest

from cluster.findings.cluster_view import PartitionView, ReplicaView
from cluster.findings.partitions import stopped
from cluster.partition.expansions import EXPANSIONS
from cluster.primitives.context import Context
from cluster.primitives.table import RULES
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.state.overlay import Overlay
from cluster.storage.files import DiskFailed
from cluster.util.failure import entry_in
from flo.wire.messages.core import KvGet, KvPut
from flo.wire.registry import OPS
from flo.wire.routing import partition_of
from flo.wire.status import Refusal
from tests.support.builds import interpreted_only
from tests.unit.node.small_cluster import SmallCluster

PUT = next(code for code, op in OPS.items() if op.name == "kv.put")
KEYS = [next(k for n in range(99) if partition_of(b"ns", k := b"%d" % n, 2) == p) for p in (0, 1)]
KINDS = [RuntimeError, struct.error, MemoryError, OSError, StopIteration, KeyError]


def raising(error):
    def fail(*_):
        raise error

    return fail


@pytest.fixture
def cluster():
    """Its node fails the test if it has to stop."""
    cluster = SmallCluster(owners=(1, 1), nodes=(1,))
    for key in KEYS:
        cluster.run(KvPut(b"ns", key, b"before"))
    return cluster


def check_the_other_works(cluster):
    assert cluster.nodes[1].partitions[1].stop_reason is None
    assert not isinstance(cluster.run(KvPut(b"ns", KEYS[1], b"after")), Refusal)


@pytest.mark.parametrize("kind", [*KINDS, CorruptState, UnknownCommand])
def test_an_exception_of_a_command(cluster, monkeypatch, kind):
    partition = cluster.nodes[1].partitions[0]
    entry, stored = partition.group.last_index + 1, partition.replica.flushed_index
    with monkeypatch.context() as patch:
        patch.setitem(RULES.handlers, PUT, raising(kind(7)))
        cluster.start(KvPut(b"ns", KEYS[0], b"fails"))
        cluster.settle()
    assert partition.stop_reason == f"{kind.__name__}: 7 (while applying entry {entry})"
    assert entry_in(partition.stop_reason) == entry
    check_the_other_works(cluster)
    partition.replica.close()
    assert partition.replica.flushed_index == stored, "half an entry is never stored"


def test_an_exception_while_its_answer_is_made(cluster, monkeypatch):
    partition = cluster.nodes[1].partitions[0]
    entry = partition.group.last_index + 1
    with monkeypatch.context() as patch:
        patch.setitem(EXPANSIONS, PUT, raising(RuntimeError("x" * 100_000)))
        cluster.start(KvPut(b"ns", KEYS[0], b"fails"))
        cluster.settle()
    assert entry_in(partition.stop_reason) == entry
    assert len(partition.stop_reason) < 2000
    check_the_other_works(cluster)


USES = {
    "store": lambda cluster, partition: partition.flush(),
    "look": lambda cluster, partition: partition.read_applied(lambda _: 1),
    "digest": lambda cluster, partition: partition.digest(),
    "read": lambda cluster, partition: (cluster.start(KvGet(b"ns", KEYS[0])), cluster.settle()),
}


@interpreted_only("replaces a method of the context")
@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("kind", KINDS[:3])
def test_an_exception_when_changes_become_rows(cluster, monkeypatch, kind, use):
    partition = cluster.nodes[1].partitions[0]
    partition.flush()
    first = partition.replica.flushed_index + 1
    for _ in range(2):
        cluster.run(KvPut(b"ns", KEYS[0], b"applied"))
    with monkeypatch.context() as patch:
        patch.setattr(Context, "flush", raising(kind(7)))
        USES[use](cluster, partition)
    assert (
        partition.stop_reason
        == f"{kind.__name__}: 7 (while storing entries {first} to {first + 1})"
    )
    assert entry_in(partition.stop_reason) == 0
    check_the_other_works(cluster)


@interpreted_only("replaces a method of the overlay")
@pytest.mark.parametrize("step", ["write_late", "write_to"])
def test_an_exception_when_rows_are_stored(cluster, monkeypatch, step):
    partition = cluster.nodes[1].partitions[0]
    with monkeypatch.context() as patch:
        patch.setattr(Overlay, step, raising(struct.error(7)))
        partition.flush()
    assert entry_in(partition.stop_reason) is not None
    check_the_other_works(cluster)


def test_a_disk_that_fails_is_no_fault_of_an_entry(cluster, monkeypatch):
    failed = DiskFailed("data.mdb", "written", OSError(5, "Input/output error"))
    monkeypatch.setattr(cluster.nodes[1].stores[0], "write", raising(failed))
    with pytest.raises(DiskFailed):
        cluster.nodes[1].partitions[0].flush()


@pytest.mark.parametrize(
    ("reason", "count", "advice"),
    [
        ("KeyError: 7 (while applying entry 12)", 1, "restart node 1"),
        ("KeyError: 7 (while applying entry 12)", 2, "--stop-before 4:12`"),
        (
            "KeyError: 7 (while storing entries 9 to 12)",
            3,
            "NEW`, which identifies the failing log entry",
        ),
        ("CorruptState: 7 (while applying entry 12)", 1, "names the file"),
        ("CorruptState: 7 (while applying entry 12)", 3, "--stop-before 4:12`"),
        ("WalDamaged: 7", 3, "names the file"),
    ],
)
def test_dropping_is_advised_only_without_a_majority(reason, count, advice):
    replicas = tuple(ReplicaView(n, broken=reason if n <= count else None) for n in (1, 2, 3))
    found = next(iter(stopped(PartitionView(4, 0, replicas))))
    assert advice in found.advice
    assert ("flo restore" in found.advice) == ("`" in advice)
