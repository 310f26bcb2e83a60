"""A lease has no rows until somebody could miss them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from cluster.primitives.queue import rows
from cluster.primitives.queue.leases import UNWRITTEN_MAX
from cluster.primitives.queue.messages import LEASED
from cluster.primitives.table import new_machine
from cluster.state.overlay import Overlay, delete_known
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.memory_store import MemoryStore
from tests.unit.state.queue_bench import Counts, QueueBench, ack, batch, dequeue, purge, settle

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state.commands import Command

LIVE_ID = 2
LEASE_MS = 30_000


def with_messages(count: int) -> QueueBench:
    """They are in the store."""
    bench = QueueBench()
    bench.rise()
    for first in range(0, count, 100):
        bench.one(batch(*[(b"", 0, 0, None)] * min(100, count - first)))
    bench.replica.flush()
    return bench


def bytes_of_writing(bench: QueueBench) -> int:
    """The size of the rows that a scan makes."""
    with bench.read() as txn:
        before = bench.replica.unflushed_bytes
        txn.scan(Table.TIMERS, b"")
        return bench.replica.unflushed_bytes - before


@pytest.mark.parametrize("end", [ack(1), settle((1, 1, DeliveryOutcome.DONE, None))])
def test_the_end_of_one_lease_writes_no_other(end: Command) -> None:
    bench = with_messages(2)
    assert bench.take(2) == [1, 2]
    bench.one(end)
    assert bench.counts() == Counts(leased=1)
    assert bytes_of_writing(bench) > 0
    assert (bench.rows(Table.QUEUE_STATE), bench.rows(Table.TIMERS)) == (1, 1)


def test_the_end_of_a_stored_lease_writes_no_other() -> None:
    bench = with_messages(2)
    bench.take()
    bench.replica.flush()
    bench.run(dequeue(), ack(1))
    assert bytes_of_writing(bench) > 0


def test_a_read_finds_it_also_where_an_earlier_lease_was_deleted() -> None:
    bench = with_messages(1)
    for deliveries in (1, 2):
        bench.take(at_ms=deliveries * LEASE_MS)
        with bench.read() as txn:
            found = rows.get_pending(txn, LIVE_ID, 1)
        assert found is not None
        assert (found.state, found.deliveries) == (LEASED, deliveries)
        bench.replica.flush()


def test_it_ends_in_time() -> None:
    bench = with_messages(1)
    bench.take()
    assert bench.take(at_ms=LEASE_MS - 1) == []
    assert bench.take(at_ms=LEASE_MS) == [1]


def test_a_purge_leaves_nothing_of_it() -> None:
    bench = with_messages(1)
    bench.run(dequeue(), purge())
    assert (bench.rows(), bench.rows(Table.TIMERS)) == (0, 0)


def frozen(bench: QueueBench) -> str:
    bench.one(ack(1))
    while not (digest := bench.replica.digest_frozen()):
        pass
    return digest


def restarted(bench: QueueBench) -> str:
    bench.restart()
    return bench.replica.digest()


@pytest.mark.parametrize("digest_of", [frozen, restarted])
def test_the_state_is_that_of_a_machine_without_an_overlay(
    digest_of: Callable[[QueueBench], str],
) -> None:
    bench = with_messages(2)
    bench.replica.freeze_at(bench.replica.applied_index + 1)
    bench.take()
    store, machine = MemoryStore(), new_machine()
    with store.write() as txn:
        machine.raise_level(txn, bench.log[0].data[1:])
        machine.apply(txn, 1, b"")
        for entry in bench.log[1:]:
            machine.apply(txn, entry.index, entry.data[1:])
        machine.finish(txn)
    assert digest_of(bench) == QueueBench(store).replica.digest()


def test_their_number_is_limited() -> None:
    bench = with_messages(UNWRITTEN_MAX + 1)
    bench.run(*[dequeue(100)] * (UNWRITTEN_MAX // 100 + 1))
    assert bench.counts() == Counts(leased=UNWRITTEN_MAX + 1)
    assert bytes_of_writing(bench) == 0


def test_deleting_known_rows_equals_deleting() -> None:
    store = MemoryStore()
    with store.write() as txn:
        txn.put_all(Table.QUEUE_BODY, [(b"kept", b"1"), (b"put", b"2"), (b"stored", b"3")])
    with store.read() as below:
        known, plain = Overlay(below), Overlay(below)
        for overlay in (known, plain):
            overlay.put(Table.QUEUE_BODY, b"put", b"4")
            overlay.insert(Table.QUEUE_BODY, b"new", b"5")
        for key in (b"new", b"put", b"stored"):
            delete_known(known, Table.QUEUE_BODY, key)
            plain.delete(Table.QUEUE_BODY, key)
        assert list(known.scan(Table.QUEUE_BODY, b"")) == [(b"kept", b"1")]
        assert known.nbytes == plain.nbytes
