"""The digest of a state as it was at a cut, on a real store."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster.partition.replica import Replica
from cluster.partition.status import ReplicaStatus
from cluster.primitives.table import new_machine
from flo.wire.messages.backup import RestorePointCreate, RestorePointDigestRequest, SnapshotTake
from flo.wire.messages.core import KvDelete, KvPut
from flo.wire.status import Reason
from tests.support.memory_store import MemoryStore
from tests.unit.node.backup_kit import NAMESPACE, Alone

KEYS, VALUE = 200, bytes(8_000)
"""The digest takes a dozen steps."""


@pytest.fixture
def node(tmp_path):
    node = Alone(tmp_path)
    node.fill(KEYS, VALUE)
    yield node
    node.close()


def freeze(node):
    """The request for the digest, which is in progress, and what it must be."""
    node.ask(KvPut(NAMESPACE, b"not stored", b"1"))
    node.ask(KvDelete(NAMESPACE, b"7"))
    answers = node.start(RestorePointCreate(with_digests=True))
    node.settle()
    expected = node.partition.replica.digest().encode()
    (mark,) = node.answer(answers).marks
    request = RestorePointDigestRequest(1, 0, mark.entry)
    assert node.ask(request).digest == b""
    node.fill(KEYS, b"x" + VALUE)
    assert old_readers(node) == 1
    return request, expected


def old_readers(node):
    """Transactions that keep LMDB from reusing pages, other than those of checkpoints."""
    while node.partition.replica.sliced is not None:
        node.partition.flush_slice()
    store = node.partition.replica.backing
    env = store._env
    rows = [line.split()[-1] for line in env.readers().splitlines()[1:]]
    for pin in store.checkpoints._pins:
        rows.remove(str(pin.id()))
    return sum(each != "-" and int(each) < env.info()["last_txnid"] for each in rows)


def assert_given_up(node, request):
    assert node.ask(request).reason is Reason.NOT_FOUND
    assert not old_readers(node)


def test_it_stays_the_same_while_entries_are_applied_and_stored(node):
    request, expected = freeze(node)
    steps = 0
    while not (digest := node.ask(request).digest):
        steps += 1
        node.ask(KvDelete(NAMESPACE, b"not stored"))
        node.ask(KvPut(NAMESPACE, b"%d" % (KEYS - steps), b"changed"))
        node.partition.flush()
        node.step()
    assert steps > 3
    assert digest == expected != node.partition.replica.digest().encode()
    assert not old_readers(node)
    assert node.ask(request._replace(entry=request.entry - 1)).reason is Reason.NOT_FOUND


def test_entries_behind_the_cut_in_the_same_turn_are_not_in_it(node):
    answers = node.start(RestorePointCreate(with_digests=True))
    node.start(KvPut(NAMESPACE, b"later", b"1"))
    (mark,) = node.answer(answers).marks
    assert node.partition.replica.applied_index > mark.entry
    replayed = Replica(MemoryStore(), new_machine())
    for entry in node.data.wal.group(0).entries(1, mark.entry + 1):
        replayed.apply([entry], entry.index)
    request = RestorePointDigestRequest(1, 0, mark.entry)
    node.until(lambda: node.ask(request).digest)
    assert node.ask(request).digest.decode() == replayed.digest()


def test_it_is_released_when_nobody_asks(node):
    request, _ = freeze(node)
    node.clock.advance(31)
    node.parts.backups.tick()
    assert_given_up(node, request)


def test_it_is_released_when_the_store_grows(node):
    request, _ = freeze(node)
    node.parts.backups._digests._growth_bytes = 4 << 20
    node.parts.backups.tick()
    assert old_readers(node)
    for _ in range(3):
        node.fill(KEYS, VALUE)
    node.parts.backups.tick()
    assert_given_up(node, request)


def test_it_is_released_when_the_disk_is_full(node):
    request, _ = freeze(node)
    node.partition.applying.disk_full = True
    node.parts.backups.tick()
    assert_given_up(node, request)


def test_it_is_released_at_a_stop(node):
    request, _ = freeze(node)
    node.parts.backups.stop()
    assert_given_up(node, request)


def test_a_later_cut_takes_its_place(node):
    first, _ = freeze(node)
    second, expected = freeze(node)
    assert node.ask(first).reason is Reason.NOT_FOUND
    node.until(lambda: node.ask(second).digest == expected)


def test_it_is_released_before_another_thread_replaces_the_store(node):
    least = node.partition.replica.applied_index
    node.until(lambda: node.ask(SnapshotTake(1, 0, least)).entry)
    request, _ = freeze(node)
    node.partition.transition(ReplicaStatus.INSTALLING)
    assert not old_readers(node)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(node.parts.reopen_from_snapshot, 0).result()
    node.parts.backups.tick()
    node.parts.replace(0)
    assert_given_up(node, request)
    assert node.ask(KvPut(NAMESPACE, b"k", b"1")).version
