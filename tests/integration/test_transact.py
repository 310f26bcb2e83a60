"""`kv.transact` on real nodes."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from random import Random
from uuid import uuid4

import pytest
import redis.asyncio

from flo import (
    App,
    BadRequestError,
    Condition,
    ConflictError,
    CrossShardError,
    FloClient,
    NotFoundError,
    PutOptions,
    RequestTimeoutError,
    TransactionTooLargeError,
    TxnFinishedError,
    UnauthorizedError,
    ValidationError,
    _kv_transact,
    sync,
)
from flo._rpc import contention
from flo.wire.routing import partition_of

A, B, C = "{t}a", "{t}b", "{t}c"
PATIENT_MS = 60_000


@pytest.fixture
async def client(flo_cluster, flo_namespace):
    async with FloClient(
        flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=PATIENT_MS
    ) as c:
        yield c


@pytest.fixture
def blocking(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=PATIENT_MS) as c:
        yield c


def number(found):
    return int(found.value) if found else 0


async def add_one(txn):
    total = number(await txn.get(A)) + 1
    await txn.put(A, str(total))
    return total


async def test_concurrent_increments_all_count_and_queue(client):
    runs = 0

    async def counted(txn):
        nonlocal runs
        runs += 1
        txn.outbox.kv.incr("{t}posted")
        return await add_one(txn)

    totals = await asyncio.gather(*(client.kv.transact(A, counted) for _ in range(64)))
    assert sorted(totals) == list(range(1, 65))
    assert await client.kv.counter("{t}posted") == 64
    assert runs < 3 * 64, "without a queue there are about 64 * 64 / 2 attempts"


@pytest.mark.parametrize("change", ["put", "same value", "delete", "again", "expire", "create"])
async def test_any_change_of_a_key_that_was_only_read_runs_the_function_again(client, change):
    kv, seen = client.kv, []
    if change != "create":
        await kv.put(A, "old")

    async def copy(txn):
        found = await txn.get(A)
        seen.append(found and found.value)
        if len(seen) == 1:
            if change in ("delete", "again"):
                await kv.delete(A)
            if change == "expire":
                await kv.expire(A, 1)
                while await kv.exists(A):
                    pass
            elif change != "delete":
                await kv.put(A, "old" if change in ("same value", "again") else "new")
        await txn.put(B, str(len(seen)))

    await kv.transact(A, copy)
    now = await kv.get(A)
    assert seen[1:] == [now and now.value]
    assert [each.value for each in await kv.history(B)] == [b"2"]


@pytest.mark.parametrize("padding", [0, 20_000], ids=["small", "large"])
@pytest.mark.parametrize("ending", ["returns", "raises", "writes a bad key"])
async def test_nothing_that_rests_on_a_read_skew_reaches_the_caller(client, ending, padding):
    async def set_both(value):
        async with client.kv.transaction(A) as txn:
            for key in (A, B):
                await txn.put(key, value + " " * padding)

    await set_both("1")
    seen = []

    async def compare(txn):
        a = number(await txn.get(A))
        if not seen:
            await set_both("2")
        seen.append((a, b := number(await txn.get(B))))
        if a != b and ending == "raises":
            raise AssertionError("they differ")
        if a != b and ending == "writes a bad key":
            await txn.put("_flo:{t}", "reserved")
        return a, b

    assert await client.kv.transact(A, compare) == (2, 2)
    assert seen == [(1, 2), (2, 2)]


async def test_missing_keys_are_validated_at_one_moment(client):
    """A token moves between two keys, so that each is missing whenever it is read alone."""
    await client.kv.put(B, "token")
    runs = count()

    async def move(source, target):
        async with client.kv.transaction(A) as txn:
            await txn.delete(source)
            await txn.put(target, "token")

    async def tokens(txn):
        is_first, found = next(runs) == 0, 0
        for key, other in ((A, B), (B, A)):
            found += await txn.exists(key)
            if is_first:
                await move(other, key)
        return found

    assert await client.kv.transact(A, tokens) == 1


async def test_writers_cannot_starve_a_reader(client):
    async def slow(txn):
        first = await txn.get(A)
        await client.kv.transact(A, add_one)
        return first, await txn.get(B)

    await client.kv.transact(A, slow)
    assert number(await client.kv.get(A)) == 2


async def test_an_exception_changes_nothing_and_is_not_retried(client):
    runs, error = [], ConflictError("the function's own")

    async def fail(txn):
        runs.append(txn)
        await txn.get(B)
        await add_one(txn)
        txn.outbox.kv.put(C, "posted")
        raise error

    with pytest.raises(ConflictError) as raised:
        await client.kv.transact(A, fail)
    assert (raised.value, len(runs), (await client.kv.scan()).names) == (error, 1, [])
    with pytest.raises(TxnFinishedError):
        await runs[0].put(A, "late")
    with pytest.raises(TxnFinishedError):
        runs[0].outbox.kv.put(A, "late")


@pytest.mark.parametrize("seed", range(3))
async def test_reads_predict_what_the_commit_leaves(client, seed):
    rng, keys = Random(seed), [A, B, C]

    async def scramble(txn):
        for _ in range(rng.randrange(8)):
            key, draw = rng.choice(keys), rng.random()
            if draw < 0.25:
                await txn.put(key, rng.randrange(99).to_bytes(8, "little"))
            elif draw < 0.4:
                await txn.delete(key)
            elif draw < 0.8:
                await txn.incr(key, rng.randint(-5, 5))
            elif await txn.exists(key):
                await txn.expire(key, "1h")
        return await txn.mget(keys)

    for _ in range(12):
        predicted, left = await client.kv.transact(A, scramble), await client.kv.mget(keys)
        for one, other in zip(predicted, left, strict=True):
            assert (one.found, one.value, one.counter) == (other.found, other.value, other.counter)
            assert one.version in (0, other.version)


async def test_the_outbox_of_the_last_attempt_takes_effect(client):
    @App(edition=2).function
    async def ship(order: int) -> None: ...

    runs = count(1)

    async def order(txn):
        run = next(runs)
        await txn.get(A)
        if run == 1:
            await client.kv.put(A, "changed")
        txn.outbox.queue.enqueue("{t}queue", str(run))
        txn.outbox.stream.append("{t}stream", str(run))
        return txn.outbox.start(ship, run)

    run_id = await client.kv.transact(A, order)
    assert [each.payload for each in (await client.queue.peek("{t}queue", 9)).messages] == [b"2"]
    assert [each.payload for each in (await client.stream.read("{t}stream")).records] == [b"2"]
    while not (listed := await client.runs.list(ship)):
        pass
    assert [each.id for each in listed] == [run_id]


async def test_mistakes_are_named(client, flo_namespace):
    async def refused(function, kind, words):
        with pytest.raises(kind, match=words) as raised:
            await client.kv.transact(A, function)
        assert raised.value.outcome == "not_applied"

    async def put_many(txn, how_many, value):
        for each in range(how_many):
            await txn.put(f"{A}{each}", value)

    async def swallow(txn):
        with pytest.raises(UnauthorizedError):
            await txn.get("_flo:{t}")
        await txn.put(B, "never")

    def place(key):
        return partition_of(
            flo_namespace.encode(), key.encode(), client._open_caller().partition_count
        )

    far = next(key for key in map(str, count()) if place(key) != place(A))
    many, unless = [f"{A}{each}" for each in range(257)], PutOptions(condition=Condition.IF_ABSENT)
    await client.kv.put(A, "text")
    await refused(lambda txn: txn.get(far), CrossShardError, "use the same {tag}")
    await refused(lambda txn: txn.delete(far), CrossShardError, "use the same {tag}")
    await refused(lambda txn: txn.mget(many), TransactionTooLargeError, "reads more than 256")
    await refused(lambda txn: put_many(txn, 257, ""), TransactionTooLargeError, "256 changes")
    await refused(lambda txn: put_many(txn, 2, bytes(600_000)), TransactionTooLargeError, "bytes")
    await refused(lambda txn: txn.put(B, "", unless), ValidationError, "read the key")
    await refused(lambda txn: txn.incr(A), BadRequestError, "not a counter")
    await refused(lambda txn: txn.expire(B, 1), NotFoundError, "no such key")
    await refused(swallow, UnauthorizedError, "reserved")
    await refused(lambda txn: None, ValidationError, "async def")
    await refused(None, ValidationError, "needs a function")
    assert (await client.kv.scan()).names == [A]
    await client.kv.transact(A, lambda txn: txn.mget(many[:256]))
    await client.kv.transact(A, lambda txn: put_many(txn, 256, bytes(4096)))

    async def renew(txn):
        for _ in range(5):
            await txn.expire(A, "1h")

    await client.kv.put(A, bytes(1 << 20))
    await refused(renew, TransactionTooLargeError, "4 MiB")


async def test_a_redis_collection_is_an_error_and_no_endless_conflict(flo_cluster):
    host, port = flo_cluster.endpoints.split(",")[0].rsplit(":", 1)
    name = uuid4().hex
    key = "{.}" + name
    async with redis.asyncio.Redis(host=host, port=int(port)) as other:
        await other.rpush(name, "element")

    async def both(txn):
        await txn.mget([key, f"{key}other"])
        await txn.put(f"{key}other", "never")

    async with FloClient(
        flo_cluster.endpoints, namespace="redis0", timeout_ms=PATIENT_MS
    ) as client:
        for function in (both, lambda txn: txn.get(key)):
            with pytest.raises(BadRequestError, match="collection"):
                await client.kv.transact(key, function)
        await client.kv.transact(key, lambda txn: txn.delete(key))
        assert not await client.kv.exists(key)


@pytest.mark.parametrize(
    "write",
    [lambda kv: kv.put(A, "0"), lambda kv: kv.transact(A, add_one)],
    ids=["put", "transact"],
)
async def test_a_slow_function_commits_behind_a_fast_writer(
    client, flo_cluster, flo_namespace, monkeypatch, write
):
    """Each attempt lasts until the writer has overtaken it, or has been held up for a while."""
    monkeypatch.setattr(_kv_transact, "STARVED_S", 0)
    monkeypatch.setattr(_kv_transact, "_RESERVED_SPARE_S", 2)
    runs, writes = count(1), []

    async def slow(txn):
        run = next(runs)
        assert run < 10, "it starves"
        await add_one(txn)
        await txn.put(B, "slow")
        writes.append(asyncio.create_task(write(other.kv)))
        await asyncio.wait(writes, timeout=None if run < 3 else 0.1)

    async with FloClient(
        flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=PATIENT_MS
    ) as other:
        await client.kv.transact(A, slow)
        await asyncio.gather(*writes)
    # The delayed write has followed the commit.
    assert (await client.kv.get(A)).version > (await client.kv.get(B)).version


async def test_the_time_limit_covers_all_attempts(client):
    async def always_late(txn):
        await add_one(txn)
        await client.kv.put(A, "0")

    async def too_slow(txn):
        await txn.put(A, "1")
        await asyncio.sleep(0.02)

    with pytest.raises((ConflictError, RequestTimeoutError)) as raised:
        await client.kv.transact(A, always_late, timeout_ms=150)
    assert raised.value.retryable
    with pytest.raises(RequestTimeoutError, match="changed nothing") as raised:
        await client.kv.transact(A, too_slow, timeout_ms=10)
    assert raised.value.outcome == "not_applied"
    assert number(await client.kv.get(A)) == 0


@pytest.mark.parametrize("is_cancelled", [True, False], ids=["cancelled", "stuck"])
async def test_a_call_that_has_the_turn_does_not_keep_it(client, monkeypatch, is_cancelled):
    monkeypatch.setattr(contention, "HOLD_S", 3600 if is_cancelled else 0.01)
    runs, has_turn = count(), asyncio.Event()

    async def stuck(txn):
        await add_one(txn)
        if next(runs) == 0:
            await client.kv.put(A, "10")
        else:
            has_turn.set()
            await asyncio.Future()

    first = asyncio.create_task(client.kv.transact(A, stuck))
    await has_turn.wait()
    others = [asyncio.create_task(client.kv.transact(A, add_one)) for _ in range(3)]
    await asyncio.sleep(0)
    others[0].cancel()
    if is_cancelled:
        first.cancel()
    assert await asyncio.gather(*others[1:]) == [11, 12]
    first.cancel()
    await asyncio.wait([first])
    assert not any(each.turns for each in client._open_caller().contention.queues.values())


def test_the_blocking_client_runs_a_plain_function_in_the_callers_thread(blocking):
    def call(_):
        thread = threading.get_ident()

        def add(txn):
            assert threading.get_ident() == thread
            total = number(txn.get(A)) + 1
            txn.put(A, str(total))
            txn.outbox.kv.incr(B)
            return total

        return blocking.kv.transact(A, add)

    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(call, range(32))) == list(range(1, 33))
    assert blocking.kv.counter(B) == 32
    with pytest.raises(ValidationError, match="define it with `def`"):
        blocking.kv.transact(A, add_one)


def test_the_blocking_client_raises_only_after_consistent_reads(blocking):
    runs = count(1)

    def fail(txn):
        run = next(runs)
        txn.get(A)
        if run == 1:
            blocking.kv.put(A, "changed")
        txn.get(B)
        txn.put(C, "never")
        raise KeyError(run)

    with pytest.raises(KeyError, match="2"):
        blocking.kv.transact(A, fail)
    assert not blocking.kv.exists(C)
