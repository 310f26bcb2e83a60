"""A program repeats a commit whose response it has missed, also after a leap of the clock."""

import asyncio

import pytest

from cluster.testing import ClockedNode
from flo import FloClient, NoSuchTransactionError
from tests.integration.kit import eventually

KEY = "{a}count"


@pytest.fixture
async def node():
    async with ClockedNode() as node:
        yield node


@pytest.fixture
async def client(node):
    async with FloClient(node.endpoint, timeout_ms=60_000) as client:
        yield client


@pytest.fixture
async def txn(client):
    txn = await client.kv.begin(KEY)
    await txn.incr(KEY)
    return txn


async def miss_the_answer(txn):
    committing = asyncio.create_task(txn.commit())
    await asyncio.sleep(0)
    committing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await committing


async def commit_unnoticed(client, txn):
    await miss_the_answer(txn)
    await eventually("the commit is applied", lambda: client.kv.exists(KEY))


async def outcome_of_refusal(txn):
    with pytest.raises(NoSuchTransactionError) as refused:
        await txn.commit()
    return refused.value.outcome


async def test_after_a_leap_the_outcome_stays_unknown(node, client, txn):
    await commit_unnoticed(client, txn)
    await node.clock.jump("1h")
    assert [await outcome_of_refusal(txn) for _ in range(2)] == ["unknown"] * 2
    assert await client.kv.counter(KEY) == 1


async def test_within_ten_minutes_the_commit_tells_its_outcome(node, client, txn):
    await commit_unnoticed(client, txn)
    await node.clock.jump("8m")
    await client.kv.put("{a}other", b"a later write")
    assert (await txn.commit()).op_count == 1
    assert await client.kv.counter(KEY) == 1


async def test_within_ten_minutes_a_lost_transaction_is_known_as_not_applied(node, client, txn):
    await client.kv.resume(txn.id).rollback()
    await miss_the_answer(txn)
    await node.clock.jump("8m")
    for _ in range(3):
        await client.kv.put("{a}other", b"a later write must not hide the commit's sequence")
    assert await outcome_of_refusal(txn) == "not_applied"


async def test_a_first_commit_of_a_lost_transaction_is_not_applied_after_any_leap(
    node, client, txn
):
    await client.kv.resume(txn.id).rollback()
    await node.clock.jump("1h")
    assert await outcome_of_refusal(txn) == "not_applied"
