"""Counts of bytes stay right under random commands, also for data from below level 20."""

from random import Random

import pytest

from cluster.levels import QUOTAS
from cluster.primitives.objects import read_object
from cluster.primitives.queue import backfill, layouts, rows
from cluster.primitives.queue.messages import DEAD
from cluster.primitives.queue.moves import find_with
from cluster.primitives.usage.scan import UsageScan
from cluster.primitives.usage.weights import ITEM_BYTES, QUEUES, STREAMS
from cluster.state.commands import QUEUE_FULL
from cluster.state.store import Table
from flo.wire.admin.usage_ops import NAMESPACE_LIMIT, QUEUE_LIMIT
from flo.wire.limits import LIMITED_MAX, NAMESPACES_MAX
from flo.wire.runs.run_ops import COMMIT
from flo.wire.status import Reason
from tests.property.usage_kit import finish, recount, tracked_sums
from tests.unit.state import stream_kit
from tests.unit.state.helpers import NAMESPACE, Bench, Triple, delete, open_session, put, within
from tests.unit.state.redis_bench import DATABASE, RedisBench

NAMES = (b"a", b"b" * 600)


def on(name, code, *arguments):
    return (code, 0, 0, 0, NAMESPACE, name, *arguments)


def enqueue(size, key=None):
    return on(b"a", layouts.ENQUEUE, bytes(size), 0, 0, key)


def batch(rng, name, count):
    items = [(bytes(rng.randrange(50)), rng.randrange(3), at % 2 * 9, None) for at in range(count)]
    return on(name, layouts.ENQUEUE_BATCH, items)


def queue_command(rng):
    name, some = rng.choice(NAMES), rng.sample(range(700), 150)
    usual = [
        batch(rng, name, 3),
        on(name, layouts.DEQUEUE, 60, 8, 1 << 20),
        on(name, layouts.ACK, some),
        on(name, layouts.NACK, some, 1),
        on(name, layouts.DLQ_REQUEUE, some),
    ]
    rare = [on(name, layouts.PURGE), on(name, layouts.DLQ_PURGE), on(name, layouts.DELETE, 1)]
    return rng.choice(rare if rng.random() < 0.05 else usual)


def queues_of(bench):
    """Each queue with its messages."""
    with bench.read() as txn:
        for name in NAMES:
            full = rows.queue_key(NAMESPACE, name)
            if queue := read_object(txn, full, rows.decode_queue):
                bodies = list(rows.scan_bodies(txn, queue.queue_id, 0))
                found = [find_with(txn, queue, at, body.priority) for at, body in bodies]
                yield full, queue, [each for each in found if each]


def scanned(bench):
    bench.replica.flush()
    return finish(UsageScan(0, 0, frozenset()), bench.replica)


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(8))
def test_queues_of_an_earlier_level_get_their_bytes_while_they_are_used(seed):
    rng, bench = Random(seed), Bench()
    bench.rise(QUOTAS - 1)
    bench.run(*[queue_command(rng) for _ in range(20)])
    bench.run(*[batch(rng, name, 600) for name in NAMES])
    for name in NAMES:
        bench.run(
            on(name, layouts.DEQUEUE, 99, 8, 1 << 20), on(name, layouts.NACK, [*range(99)], 1)
        )
    sizes = [
        (len(full) + ITEM_BYTES + sum(ITEM_BYTES + each.size for each in messages), full)
        for full, _, messages in queues_of(bench)
    ]
    assert sorted(scanned(bench).largest[QUEUES]) == sorted(sizes)
    bench.rise(QUOTAS)
    bench.run()
    counted = [it for _, queue, found in queues_of(bench) for it in found if queue.counted(it)]
    assert 0 < len(counted) <= backfill.ROWS_PER_ENTRY
    for now in range(12):
        bench.run(*[queue_command(rng) for _ in range(5)], at_ms=now * 3)
        rng.choice([bench.crash, bench.restart, bench.replica.flush])()
    for _, queue, messages in queues_of(bench):
        assert (queue.uncounted, queue.nbytes) == (0, sum(each.size for each in messages))
        assert queue.held_bytes == sum(each.size for each in messages if each.state != DEAD)
    other = Bench()
    other.replica.apply(bench.log, len(bench.log))
    assert other.replica.digest() == bench.replica.digest()


def any_command(rng):
    key, size = b"%d" % rng.randrange(150) * rng.choice((1, 300)), rng.choice((3, 2000))
    changes = [(each[0], *each[4:]) for each in (put(key, b"v"), delete(key[1:] + b"0"))]
    return rng.choice(
        [
            put(key, bytes(size), ttl_ms=rng.choice((0, 0, 3))),
            delete(key),
            (COMMIT, 0, 0, 0, 0, changes, (), ()),
            stream_kit.append(b"a", b"b", headers=((b"h", bytes(size)),)),
            queue_command(rng),
        ]
    )


@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(8))
def test_a_scan_during_writes_ends_with_the_sums_of_a_new_one(seed):
    rng, bench = Random(seed), Bench()
    bench.rise(founds=bool(seed % 2))
    bench.run(*[any_command(rng) for _ in range(400)])
    scan = bench.replica.meter.scan = UsageScan(0, 0, frozenset([NAMESPACE]))
    for now in range(12):
        bench.run(*[any_command(rng) for _ in range(30)], at_ms=now)
        if now % 3 != 1:
            bench.replica.flush()
        with bench.store.read() as txn:
            scan.step(txn)
    assert scan.is_done
    assert tracked_sums(scan) == recount(bench.replica, scan)


def test_headers_are_estimated_and_one_large_record_does_not_inflate_them():
    bench = Bench()
    for now in range(20):
        bench.one(stream_kit.append(*[b""] * 50, headers=((b"h", bytes(1000)),)), at_ms=now)
    bench.one(stream_kit.append(b"", headers=((b"h", bytes(50_000)),)), at_ms=10**6)
    assert 1_000_000 < scanned(bench).totals[NAMESPACE][STREAMS] < 1_150_000


def test_a_stream_that_counts_records_which_it_lacks_is_weighed():
    """Up to level 11, an import could count records that a trim had passed."""
    bench = Bench()
    bench.one(stream_kit.append(*[b""] * 9))
    with bench.damage() as txn:
        for key, _ in list(txn.scan(Table.STREAM_RECORDS, b"")):
            txn.delete(Table.STREAM_RECORDS, key)
    bench.restart()
    assert scanned(bench).totals[NAMESPACE][STREAMS] > 0


def test_chunked_strings_count_with_their_length():
    bench = RedisBench()
    scan = bench.replica.meter.last = finish(UsageScan(0, 0, frozenset([DATABASE])), bench.replica)
    for command, nbytes in (
        (["SET", "a", bytes(70_000)], 70_000),
        (["APPEND", "a", bytes(20_000)], 90_000),
        ("COPY a b", 180_000),
        ("RENAME a b", 90_000),
        ("FLUSHDB", 0),
    ):
        bench(command)
        bench.replica.flush()
        assert nbytes <= sum(scan.totals[DATABASE]) <= 1.02 * nbytes


def test_of_very_many_namespaces_the_large_ones_are_kept():
    bench, command = Bench(), put(b"k", b"")
    bench.run(*[(*command[:4], b"n%d" % at, *command[5:]) for at in range(2100)])
    bench.one(put(b"k", bytes(99)))
    totals = scanned(bench).totals
    assert NAMESPACE in totals
    assert len(totals) <= 2 * NAMESPACES_MAX


def test_a_full_queue_answers_retries_and_repeated_keys_as_before():
    bench = Bench()
    bench.rise()
    bench.one(on(b"a", QUEUE_LIMIT, 2, 10))
    first = within(Triple(bench.one(open_session(1))[1], 1, 0), enqueue(6))
    assert bench.one(first) == (0, 1)
    assert bench.one(enqueue(5))[2:] == (b"bytes", 10, 6, 5)
    assert bench.one(enqueue(4, b"key")) == (0, 2)
    bench.restart()
    assert bench.one(enqueue(0))[0] == QUEUE_FULL
    assert bench.run(first, enqueue(4, b"key")) == [(0, 1), (0, 2, 1)]
    bench.one(on(b"a", layouts.DELETE, 1))
    assert [each[0] for each in bench.run(enqueue(11), enqueue(11))] == [0, 0]


def test_the_number_of_limits_is_bounded():
    bench, names = Bench(), [b"%d" % at for at in range(LIMITED_MAX + 1)]
    bench.rise()
    for commands in (
        [(NAMESPACE_LIMIT, 0, 0, 0, name, 1) for name in names],
        [on(name, QUEUE_LIMIT, 1, None) for name in names],
    ):
        codes = [each[0] for each in bench.run(*commands, commands[0])]
        assert codes == [0] * LIMITED_MAX + [Reason.OUT_OF_RANGE, 0]
