"""`txn.items`, keys that share a partition by chance, and outboxes of resumed transactions."""

import asyncio
import linecache
import subprocess
import sys
from itertools import count

import pytest

from flo import (
    BadRequestError,
    CrossShardError,
    FloClient,
    NoSuchTransactionError,
    TransactionTooLargeError,
    _kv_transact,
    sync,
)

T, P, OUT = "{t}", "{t}p:", "{t}out"


@pytest.fixture
async def client(flo_cluster, flo_namespace):
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=60_000) as c:
        yield c


@pytest.fixture
def blocking(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace, timeout_ms=60_000) as c:
        yield c


async def listed(txn, prefix=P):
    return {entry.key: entry.value async for entry in txn.items(prefix)}


def test_a_range_shows_own_writes_in_order(blocking):
    blocking.kv.put_many({P + "b": 1, P + "c": 2, P + "e": 3, OUT: 4})
    blocking.kv.incr(P + "d")

    def change(txn):
        txn.put(P + "a", 5)
        txn.delete(P + "b")
        txn.put(P + "c", 6)
        txn.incr(P + "d", 6)
        txn.put(OUT, 8)
        return [(each.key[-1], each.into(int)) for each in txn.items(P)]

    assert blocking.kv.transact(T, change) == [("a", 5), ("c", 6), ("d", 7), ("e", 3)]


async def expire(kv):
    await kv.expire(P + "a", 1)
    while await kv.exists(P + "a"):
        pass


@pytest.mark.parametrize("end", ["writes", "returns", "raises"])
@pytest.mark.parametrize(
    ("other", "attempts"),
    [
        (lambda kv: kv.put(P + "b", 1), 2),
        (lambda kv: kv.put(P + "a", 1), 2),
        (lambda kv: kv.delete(P + "a"), 2),
        (expire, 2),
        (lambda kv: kv.put("{t}p;", 1), 1),
    ],
    ids=["insert", "change", "delete", "expiry", "outside"],
)
async def test_a_changed_range_runs_the_function_again(client, other, attempts, end):
    await client.kv.put(P + "a", 1)
    runs = count(1)

    async def function(txn):
        await listed(txn)
        if (run := next(runs)) == 1:
            await other(client.kv)
        await (txn.put(OUT, run) if end == "writes" else txn.get(OUT))
        if end == "raises":
            raise KeyError(run)
        return run

    if end == "raises":
        with pytest.raises(KeyError, match=str(attempts)):
            await client.kv.transact(T, function)
    else:
        assert await client.kv.transact(T, function) == attempts


async def test_concurrent_bookings_keep_their_limit_and_queue(client):
    runs = count()

    async def book(txn):
        run = next(runs)
        if len(await listed(txn)) < 30:
            await txn.put(f"{P}{run}", True)

    await asyncio.gather(*(client.kv.transact(T, book) for _ in range(40)))
    assert len(await listed(client.kv)) == 30
    assert next(runs) < 3 * 40


@pytest.mark.parametrize("writes", [True, False])
async def test_a_slow_function_ends_in_spite_of_inserts(client, monkeypatch, writes):
    monkeypatch.setattr(_kv_transact, "STARVED_S", 0)
    monkeypatch.setattr(_kv_transact, "_RESERVED_SPARE_S", 2)
    runs, inserts = count(1), []

    async def slow(txn):
        run = next(runs)
        assert run < 10, "it starves"
        seen = await listed(txn)
        inserts.append(asyncio.create_task(client.kv.put(f"{P}{run}", 1)))
        await asyncio.wait(inserts, timeout=None if run < 3 else 0.1)
        await (txn.put(OUT, 1) if writes else txn.get(f"{OUT}{run}"))
        return len(seen)

    assert await client.kv.transact(T, slow) == 2
    await asyncio.gather(*inserts)


def test_the_limits_of_ranges(blocking):
    def size(*prefixes):
        return blocking.kv.transact(T, lambda txn: sum(len([*txn.items(p)]) for p in prefixes))

    blocking.kv.put_many({f"{P}{n}": bytes(1039) for n in range(1000)} | {OUT: bytes(1 << 20)})
    assert size(P, OUT, *(f"{T}{n}" for n in range(14))) == 1001
    with pytest.raises(TransactionTooLargeError, match="16 ranges"):
        size(*(f"{T}{n}" for n in range(17)))
    for prefix in (P, OUT):
        blocking.kv.put(prefix + "x", 1)
        with pytest.raises(TransactionTooLargeError, match="longer prefix"):
            size(prefix)
    for prefix in ("", "{t", "t", "order:7:"):
        with pytest.raises(CrossShardError, match=r"any partition.*partitions=1"):
            size(prefix)


def other_key(client, *, is_near):
    def place(key):
        return client._open_caller().partition_of(client.namespace.encode(), key.encode())

    return next(key for key in map(str, count()) if (place(key) == place(T)) == is_near)


async def test_a_key_without_the_tag_warns_at_its_line_or_raises(client, blocking):
    async def function(txn):
        await txn.put(key, 1)
        await txn.get(key)

    async def block():
        async with client.kv.transaction(T) as txn:
            await function(txn)

    def plain_block():
        with blocking.kv.transaction(T) as txn:
            txn.put(key, 1)

    def plain(txn):
        txn.put(key, 1)

    for call in (
        lambda: client.kv.transact(T, function),
        lambda: asyncio.to_thread(blocking.kv.transact, T, plain),
        lambda: asyncio.to_thread(plain_block),
        block,
    ):
        key = other_key(client, is_near=True)
        with pytest.warns(UserWarning, match=r"by chance.*\{tag}.*partitions=1") as caught:
            await call()
        (warning,) = caught
        assert "txn.put(key, 1)" in linecache.getline(warning.filename, warning.lineno)
        key = other_key(client, is_near=False)
        with pytest.raises(CrossShardError, match=r"\{tag}.*partitions=1"):
            await call()


def test_one_partition_needs_no_tags(tmp_path):
    def function(txn):
        txn.put("b", 1)
        return [each.key for each in txn.items("")]

    with sync.FloClient.open(tmp_path / "data", partitions=1) as single:
        single.kv.put("c", 1)
        assert single.kv.transact("a", function) == ["b", "c"]


@pytest.mark.parametrize("holder", ["id first", "outbox first", "resumed"])
async def test_only_the_holder_of_an_outbox_commits(client, holder):
    txn = other = await client.kv.begin(T)
    if holder == "resumed":
        txn = client.kv.resume(other.id)
    elif holder == "id first":
        other = client.kv.resume(txn.id)
    txn.outbox.kv.incr(OUT)
    if holder == "outbox first":
        other = client.kv.resume(txn.id)
    with pytest.raises(BadRequestError, match="would lack outbox writes"):
        await other.commit()
    await txn.commit()
    assert await client.kv.counter(OUT) == 1


def test_the_command_line_does_not_commit_without_the_outbox(blocking, flo_cluster, flo_namespace):
    with blocking.kv.transaction(T) as txn:
        txn.outbox.kv.incr(OUT)
        where = ["--host", flo_cluster.endpoints, "--namespace", flo_namespace]
        command = [sys.executable, "-m", "flo", "kv", "commit", str(txn.id), *where]
        ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        assert ended.returncode
        assert "would lack outbox writes" in ended.stderr
    assert blocking.kv.counter(OUT) == 1


def test_two_outboxes_can_only_be_rolled_back(blocking):
    first = blocking.kv.begin(T)
    second = blocking.kv.resume(first.id)
    first.outbox.kv.incr(OUT)
    second.outbox.kv.incr(OUT)
    with pytest.raises(BadRequestError, match="or roll back"):
        first.commit()
    first.rollback()
    with pytest.raises(NoSuchTransactionError):
        second.commit()


def test_an_outbox_after_the_commit_of_another_is_reported(blocking, caplog):
    txn = blocking.kv.begin(T)
    blocking.kv.resume(txn.id).commit()
    txn.outbox.kv.incr(OUT)
    with pytest.raises(NoSuchTransactionError, match="without this outbox"):
        txn.commit()
    assert "lacks the outbox" in caplog.text


async def test_an_id_that_is_read_after_closing_is_reported(client, caplog):
    txn = await client.kv.begin(T)
    txn.outbox.kv.incr(OUT)
    await client.close()
    assert f"{txn.id} through its id lacks the outbox" in caplog.text
