"""Digests and repairs of a replica with many unstored changes work in short steps."""

import pytest

from cluster.backup.digests import StateDigestJobs
from cluster.comparison.ranges import RangeDigests, RowRange, digest_steps
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.state.checksum import seal
from cluster.state.store import Table, refuse_unfinished
from cluster.state.yield_points import PART
from cluster.storage.lmdb_store import read_copy
from flo.wire.messages.backup import RestorePointDigestRequest
from flo.wire.messages.core import KvPut
from tests.unit.node.backup_kit import NAMESPACE, Alone

ROWS = PART + 2000


@pytest.fixture
def node(tmp_path):
    node = Alone(tmp_path)
    yield node
    node.close()


class Deleted:
    """A state whose scan must skip many stored rows; also the environment of a digest."""

    call_later = None

    def __init__(self, node):
        self.clock, self.replica = node.clock, node.partition.replica
        keys = [b"%d" % each for each in range(ROWS)]
        self.replica._changes.put_all(Table.LISTENS, [(key, seal(key, b"")) for key in keys])
        node.ask(KvPut(NAMESPACE, b"key", b"1"))
        self.replica.flush()
        for key in keys:
            self.replica._changes.delete_known(Table.LISTENS, key)
        self.entry = self.replica.applied_index + 1


def test_the_digest_of_a_backup_rests_among_changed_rows(node):
    state, told = Deleted(node), []
    digests = StateDigestJobs(state)
    digests.begin(node.partition, state.entry)
    node.ask(KvPut(NAMESPACE, b"key", b"2"))
    expected = state.replica.digest().encode()
    while state.replica.is_frozen:
        digests.tick()
        node.ask(KvPut(NAMESPACE, b"key", b"3"))
        state.replica.flush()
        digests.tell(RestorePointDigestRequest(1, 0, state.entry), told.append)
    assert told[:3] == [(0, b"")] * 3
    assert told[-1] == (0, expected)


@pytest.mark.parametrize("is_applied", [False, True])
def test_the_digest_of_a_comparison_rests_among_changed_rows(node, is_applied):
    state, told, ticks = Deleted(node), [], 0
    digests, asked = RangeDigests(state), RowRange(0, state.entry - is_applied, 0, b"", 1 << 20)
    digests.begin(node.partition, asked, told.append)
    node.ask(KvPut(NAMESPACE, b"key", b"2"))
    changes, stored = state.replica.pinned
    *_, expected = digest_steps(changes.copy(), stored, asked)
    while not told:
        digests.tick()
        node.ask(KvPut(NAMESPACE, b"key", b"3"))
        state.replica.flush()
        ticks += 1
    assert ticks > 2
    assert told == [expected]


def test_a_digest_that_rests_ends_with_its_replica(node):
    state, told = Deleted(node), []
    digests = RangeDigests(state)
    digests.begin(node.partition, RowRange(0, state.entry - 1, 0, b"", 1 << 20), told.append)
    digests.tick()
    node.partition.transition(ReplicaStatus.FAILED, StopCause("for this test"))
    node.data.reopen_degraded(0)
    digests.tick()
    assert [each.detail for each in told] == [b"the replica has stopped"]


@pytest.mark.parametrize("differs", [False, True])
def test_a_rejected_state_is_set_aside_after_a_sliced_store(node, tmp_path, differs):
    partition, replica = node.partition, node.partition.replica
    node.fill(1, b"1")
    node.until(lambda: replica.can_slice)
    for number in range(8):
        node.ask(KvPut(NAMESPACE, b"%d" % number, bytes(200_000)))
    if not differs:
        partition.flush_slice()
    node.parts.repairs.replace(partition, (), "for this test", differs=differs)
    assert replica.sliced is not None
    assert not partition.stop_reason
    node.until(lambda: partition.stop_reason)
    kept = (tmp_path / "state" / "set-aside-0000.mdb").read_bytes()
    (tmp_path / "kept").write_bytes(kept)
    with read_copy(tmp_path / "kept") as txn:
        refuse_unfinished(txn)
        assert len(list(txn.scan(Table.KV, b""))) == 8
