"""The requests of `kv.transact`, and what it does when their responses are lost."""

import asyncio

import pytest

from flo import ConflictError, FloError
from flo.wire.messages import core as wire
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.kv_ranges import KvRangesRead
from flo.wire.messages.reservations import RESERVING
from flo.wire.messages.run import KvCommitWithOutbox
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.fake_node import Hold, Lose
from tests.unit.client.scripted import scripted

DONE = TxnCommitted(9, 1)
CONFLICT = Refusal(Reason.CAS_MISMATCH, Ran.NO, "version mismatch")
NO_SESSION = Refusal(Reason.SESSION_UNKNOWN, Ran.NO, "the session is unknown")
TOO_LONG = Refusal(Reason.FIELD_TOO_LONG, Ran.NO, "request fewer keys")
LOST = Lose(executed=False)


@pytest.fixture
async def there():
    async with scripted() as there:
        there.runs = 0
        yield there


def update(there, *answers, timeout_ms=60_000):
    """The last answer is repeated."""
    left = list(answers)
    there.answers[KvCommitWithOutbox] = lambda _: left.pop(0) if left[1:] else left[0]

    async def function(txn):
        there.runs += 1
        await txn.get("{a}missing")
        await txn.put("{a}1", str(there.runs))
        return there.runs

    return there.client.kv.transact("{a}", function, timeout_ms=timeout_ms)


async def test_a_lost_response_repeats_the_commit_and_not_the_function(there):
    assert await update(there, LOST, LOST, DONE) == 1
    sent = there.node.of_type(KvCommitWithOutbox)
    assert len(sent) == 3
    assert len({(each.body, each.context.session, each.context.sequence) for each in sent}) == 1
    assert sent[0].body.expected == ((b"{a}missing", 0),)


async def test_a_refusal_that_the_repetition_finds_runs_the_function_again(there):
    assert await update(there, LOST, CONFLICT, DONE) == 2


async def test_a_session_that_had_expired_before_is_replaced(there):
    assert await update(there, NO_SESSION, DONE) == 1


@pytest.mark.parametrize(
    ("answers", "timeout_ms"), [((LOST, NO_SESSION, DONE), 60_000), ((Hold(),), 400)]
)
async def test_an_unknown_outcome_is_raised(there, answers, timeout_ms):
    with pytest.raises(FloError) as raised:
        await update(there, *answers, timeout_ms=timeout_ms)
    assert (raised.value.outcome, there.runs) == ("unknown", 1)


async def test_conflicts_until_the_deadline(there):
    now = [0.0]
    turn = there.client._open_caller().contention.new_turn(b"default")
    turn.now = lambda: now[0] + 20 * there.runs
    there.client._open_caller().contention.new_turn = lambda _: turn
    with pytest.raises(ConflictError, match=r"changed nothing.*conflicts: 2") as raised:
        await update(there, CONFLICT)
    assert (raised.value.outcome, raised.value.retryable) == ("not_applied", True)


@pytest.mark.parametrize(
    ("took_s", "last_writes", "sent"),
    [
        (0.01, True, ["commit"] * 7),
        (3.0, True, ["commit"] * 7),
        (0.5, True, ["commit", "commit", *[1250, "commit"] * 3, "commit", "commit"]),
        (1.5, False, ["commit", "commit", 2000, 0]),
    ],
)
async def test_a_starving_call_reserves_its_keys_if_that_can_help(there, took_s, last_writes, sent):
    turn = there.client._open_caller().contention.new_turn(b"default")
    turn.now, turn.note_conflict = lambda: took_s * there.runs, lambda *_: None
    there.client._open_caller().contention.new_turn = lambda _: turn
    there.answers[KvCommitWithOutbox] = lambda _: DONE if there.runs == 7 else CONFLICT

    async def function(txn):
        there.runs += 1
        await txn.get("{a}1")
        if last_writes or there.runs < 3:
            await txn.put("{a}2", "")

    await there.client.kv.transact("{a}", function, timeout_ms=60_000)
    bodies = there.bodies(KvCommitWithOutbox)
    assert ["commit" if b.changes else b.expected[0].version - RESERVING for b in bodies] == sent
    assert {each.key for body in bodies for each in body.expected} == {b"{a}1"}


async def test_reads_alone_send_no_write(there):
    kv = there.client.kv

    async def twice(txn):
        await txn.mget(["{a}1", "{a}2"])
        await txn.get("{a}1")

    await kv.transact("{a}", twice)
    assert (len(there.bodies(wire.KvMget)), there.bodies(wire.KvGet)) == (1, [])
    await kv.transact("{a}", lambda txn: asyncio.gather(txn.get("{a}1"), txn.get("{a}2")))
    assert (len(there.bodies(wire.KvMget)), len(there.bodies(wire.KvGet))) == (2, 2)
    assert there.bodies(KvCommitWithOutbox) == there.bodies(wire.OpenSession) == []


async def test_an_exception_that_cannot_be_validated_is_withheld(there):
    there.answers[wire.KvMget] = Refusal(Reason.INTERNAL, Ran.NO, "broken")

    async def fail(txn):
        await txn.get("{a}1")
        await txn.get("{a}2")
        raise KeyError

    with pytest.raises(FloError, match="broken") as raised:
        await there.client.kv.transact("{a}", fail)
    assert raised.value.__context__ is None


def read_pairs(there, how_many):
    async def read(number):
        keys = [f"{{a}}{number}", f"{{a}}{number + 1}"]
        found = await there.client.kv.transact("{a}", lambda txn: txn.mget(keys))
        assert [each.value.decode() for each in found] == keys

    for number in range(how_many + 1):
        key = b"{a}%d" % number
        there.node.cluster.store.values[key] = number + 1, key
    return [asyncio.create_task(read(number)) for number in range(how_many)]


async def test_concurrent_reads_share_requests(there):
    await asyncio.gather(*read_pairs(there, 40))
    assert [len(each.keys) for each in there.bodies(wire.KvMget)] == [64, 16]


async def test_each_reads_alone_if_the_shared_request_is_refused(there):
    there.answers[wire.KvMget] = lambda body: TOO_LONG if len(body.keys) > 2 else None
    await asyncio.gather(*read_pairs(there, 3))
    assert [len(each.keys) for each in there.bodies(wire.KvMget)] == [6, 2, 2, 2]


@pytest.mark.parametrize("passes", [1, 2])
@pytest.mark.parametrize("cancelled", [0, 1])
async def test_a_cancelled_call_does_not_end_those_that_share_its_read(there, cancelled, passes):
    calls = read_pairs(there, 3)
    for _ in range(passes):
        await asyncio.sleep(0)
    calls.pop(cancelled).cancel()
    await asyncio.gather(*calls)


async def test_values_that_fit_in_no_response_together_are_read_one_by_one(there):
    there.answers[wire.KvMget] = TOO_LONG
    for key in (b"{a}1", b"{a}2"):
        there.node.cluster.store.values[key] = 1, bytes(20_000)
    found = await there.client.kv.transact("{a}", lambda txn: txn.mget(["{a}1", "{a}2"]))
    assert [len(each.value) for each in found] == [20_000] * 2
    assert len(there.bodies(wire.KvExists)) == 2


async def test_a_range_below_its_level_names_the_upgrade(there):
    there.answers[KvRangesRead] = Refusal(Reason.UNKNOWN_OP, Ran.NO, "unknown operation")
    with pytest.raises(FloError, match="needs level 21: finish the upgrade"):
        await there.client.kv.transact("{a}", lambda txn: anext(txn.items("{a}")))
