"""A stream worker over a group that is a list in this test."""

import asyncio
import logging
from collections.abc import AsyncIterator

import pytest

from flo import (
    FloClient,
    NotConnectedError,
    RecordHandled,
    RetryPolicy,
    StreamContext,
    StreamID,
    UnauthorizedError,
    ValidationError,
)
from flo._worker import inflight as line_module
from flo.wire.messages import core as base
from flo.wire.messages import group as wire
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.fake_node import Lose
from tests.unit.client.scripted import Scripted
from tests.unit.client.witness import Witness
from tests.unit.client.worker_kit import KINDS, Handler, Setup, group_setup


@pytest.fixture
def witness() -> Witness:
    return Witness()


@pytest.fixture
async def setup(witness: Witness) -> AsyncIterator[Setup]:
    async with group_setup(witness) as setup:
        yield setup


async def test_each_record_is_handled_and_acknowledged(setup: Setup) -> None:
    handler = Handler()
    async with setup.working(handler):
        await setup.until_parked()
        assert setup.group.members == {b"me"}
        setup.group.append(1, 2, 3)
        await setup.until_settled(3)
    assert handler.seen == [StreamID(1), StreamID(2), StreamID(3)]
    assert sorted(setup.group.acked) == [1, 2, 3]
    assert not setup.group.nacked
    assert not setup.group.members, "it has left"


async def test_what_a_handler_is_given(setup: Setup) -> None:
    contexts: list[StreamContext] = []

    async def handle(ctx: StreamContext) -> None:
        contexts.append(ctx)

    setup.group.new = [5]
    async with setup.working(handle):
        await setup.until_settled(1)
    (context,) = contexts
    assert (context.namespace, context.stream, context.group, context.consumer) == (
        "default",
        "events",
        "billing",
        "me",
    )
    assert context.payload == b"5"


async def test_a_record_whose_handler_raises_is_given_back(
    setup: Setup, witness: Witness, caplog: pytest.LogCaptureFixture
) -> None:
    async def handle(ctx: StreamContext) -> None:
        if ctx.stream_id == StreamID(2):
            raise ZeroDivisionError("no way")

    setup.group.new = [1, 2, 3]
    with caplog.at_level(logging.ERROR, "flo.worker"):
        async with setup.working(handle):
            await setup.until_settled(3)
    assert sorted(setup.group.acked) == [1, 3]
    assert setup.group.nacked == [2]
    (line,) = caplog.records
    assert "record 2-0 failed" in line.getMessage()
    assert "no way" in str(line.exc_text)
    errors = {event.id.timestamp_ms: event.error for event in witness.of(RecordHandled)}
    assert isinstance(errors.pop(2), ZeroDivisionError)
    assert errors == {1: None, 3: None}


async def test_a_handler_that_takes_too_long_is_cancelled(
    setup: Setup, caplog: pytest.LogCaptureFixture
) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1]
    async with setup.working(handler, message_timeout=0.01):
        await setup.until_settled(1)
    assert setup.group.nacked == [1]
    assert not handler.running
    assert "took longer than 0.01 s" in caplog.text


async def test_no_more_is_taken_than_can_be_handled_at_once(setup: Setup) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.new = list(range(1, 21))
    async with setup.working(handler, concurrency=5, batch_size=3):
        await handler.until_running(5)
        assert len(setup.group.new) == 15, "others may have these"
        handler.gate.set()
        await setup.until_settled(20)
    assert handler.most == 5
    assert setup.group.read_sizes[:2] == [3, 2]
    assert max(setup.group.read_sizes) == 3


async def test_stopping_waits_for_running_handlers(setup: Setup) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1, 2]
    worker = setup.worker(handler)
    working = asyncio.create_task(worker.start())
    await handler.until_running(2)
    await setup.until_parked()
    worker.stop()
    await setup.node.until(lambda node: bool(node.of_type(base.CancelWait)))
    assert not working.done()
    handler.gate.set()
    await working
    assert sorted(setup.group.acked) == [1, 2]


async def test_a_handler_may_stop_its_worker(setup: Setup) -> None:
    async def handle(_: StreamContext) -> None:
        await worker.close()

    setup.group.new = [1]
    worker = setup.worker(handle)
    await worker.start()
    assert setup.group.acked == [1]


async def test_a_worker_that_was_stopped_may_start_again(setup: Setup) -> None:
    handler = Handler()
    worker = setup.worker(handler)
    worker.stop()
    await worker.start()
    assert not setup.node.of_type(wire.GroupJoin), "it was stopped before"
    setup.group.new = [1]
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        await setup.until_settled(1)
        with pytest.raises(RuntimeError, match="is already running"):
            await worker.start()


async def test_a_cancelled_worker_gives_back_what_it_has(setup: Setup) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1, 2]
    working = asyncio.create_task(setup.worker(handler).start())
    await handler.until_running(2)
    working.cancel()
    with pytest.raises(asyncio.CancelledError):
        await working
    assert sorted(setup.group.nacked) == [1, 2]
    assert not setup.group.members


async def test_it_takes_up_what_it_had_not_acknowledged(setup: Setup) -> None:
    handler = Handler()
    setup.group.pending = {1: b"me", 2: b"other", 3: b"me", 4: b"me"}
    async with setup.working(handler, batch_size=2):
        await setup.until_settled(3)
    assert sorted(setup.group.acked) == [1, 3, 4]
    assert set(setup.group.claims) == {0}
    assert setup.group.pending == {2: b"other"}


async def test_unless_it_is_told_not_to(setup: Setup) -> None:
    setup.group.pending = {1: b"me"}
    async with setup.working(Handler(), redeliver_pending_on_reconnect=False):
        await setup.until_parked()
    assert not setup.group.claims


async def test_it_takes_over_from_the_dead(setup: Setup) -> None:
    setup.group.pending = {1: b"me", 2: b"other"}
    async with setup.working(Handler(), claim_min_idle_ms=60_000):
        await setup.until_settled(2)
    assert setup.group.claims[:2] == [0, 60_000]
    assert sorted(setup.group.acked) == [1, 2]


async def test_it_goes_on_after_an_outage(setup: Setup, caplog: pytest.LogCaptureFixture) -> None:
    """What a lost response held was given to it all the same."""
    setup.group.failures = [Lose(executed=False)]
    setup.group.lost_with_a_failure = 7
    setup.client = FloClient(setup.node.address, retry=RetryPolicy(max_attempts=1))
    handler = Handler()
    async with setup.client, setup.working(handler):
        await setup.until_settled(1)
    assert handler.seen == [StreamID(7)]
    assert len(setup.node.of_type(wire.GroupJoin)) == 2
    assert "retrying in" in caplog.text


async def test_what_it_has_in_hand_is_not_handled_twice(setup: Setup) -> None:
    """A claim of what got lost finds that too."""
    setup.client = FloClient(setup.node.address, retry=RetryPolicy(max_attempts=1))
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1]
    async with setup.client, setup.working(handler):
        await handler.until_running(1)
        await setup.until_parked()
        setup.group.pending[5] = b"me"
        setup.group.failures = [Refusal(Reason.SHARD_BUSY, Ran.NO, "too much to do")]
        setup.node.wake()
        await handler.until_running(2)
        handler.gate.set()
        await setup.until_settled(2)
    assert handler.seen == [StreamID(1), StreamID(5)]


async def test_it_claims_nothing_but_what_got_lost(setup: Setup) -> None:
    """A claim of what is in hand would count as a delivery at some servers."""
    setup.client = FloClient(setup.node.address, retry=RetryPolicy(max_attempts=1))
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [2, 5]
    async with setup.client, setup.working(handler):
        await handler.until_running(2)
        await setup.until_parked()
        setup.group.pending |= dict.fromkeys((1, 3, 4, 6), b"me")
        setup.group.failures = [Refusal(Reason.SHARD_BUSY, Ran.NO, "too much to do")]
        setup.node.wake()
        await handler.until_running(6)
        handler.gate.set()
        await setup.until_settled(6)
    assert setup.group.claimed == [(1, 1), (3, 2), (6, 1)]
    assert sorted(each.timestamp_ms for each in handler.seen) == [1, 2, 3, 4, 5, 6]


async def test_one_whose_handlers_all_run_is_heard_of(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise an exclusive group takes it for dead, and others get its record."""
    monkeypatch.setattr(line_module, "LEASE_MS", 60)
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1]
    async with setup.working(handler, concurrency=1):
        await setup.node.until(lambda node: len(node.of_type(wire.GroupTouch)) > 2)
        handler.gate.set()
    touch = setup.node.of_type(wire.GroupTouch)[0].body
    assert isinstance(touch, wire.GroupTouch)
    assert (touch.consumer, touch.extend_ms) == (b"me", 60)
    assert setup.group.acked == [1]


async def test_what_is_refused_for_good_ends_it(setup: Setup) -> None:
    setup.group.failures = [Refusal(Reason.RESERVED_KEY, Ran.NO, "not yours")]
    with pytest.raises(UnauthorizedError, match="not yours"):
        await setup.worker(Handler()).start()
    assert not setup.group.members


async def test_so_does_the_end_of_its_client(setup: Setup) -> None:
    working = asyncio.create_task(setup.worker(Handler()).start())
    await setup.until_parked()
    await setup.client.close()
    with pytest.raises(NotConnectedError):
        await working
    with pytest.raises(NotConnectedError):
        await setup.worker(Handler()).start()


async def test_an_acknowledgement_that_is_refused_is_not_held_against_the_record(
    setup: Setup, caplog: pytest.LogCaptureFixture
) -> None:
    there = Scripted(setup.client, setup.node)
    there.answers |= dict.fromkeys(KINDS, setup.group.answer)
    there.answers[wire.GroupAck] = Refusal(Reason.NOT_FOUND, Ran.NO, "no such group")
    setup.group.new = [1]
    handler = Handler()
    async with setup.working(handler, redeliver_pending_on_reconnect=False):
        await setup.node.until(lambda node: bool(node.of_type(wire.GroupAck)))
    assert "record 1-0 will be redelivered" in caplog.text
    assert handler.seen == [StreamID(1)]


async def test_names_are_made_as_needed(setup: Setup) -> None:
    first, second = (setup.worker(Handler(), consumer=None) for _ in range(2))
    assert first.config.consumer == first.config.worker_id
    assert first.config.consumer != second.config.consumer
    named = setup.worker(Handler(), consumer=None, worker_id="seven", block_ms=0)
    assert (named.config.consumer, named.config.block_ms) == ("seven", 30_000)


@pytest.mark.parametrize(
    "options",
    [
        {"concurrency": 0},
        {"batch_size": 1001},
        {"block_ms": 300_001},
        {"message_timeout": 0},
        {"claim_min_idle_ms": -1},
    ],
)
async def test_odd_settings_are_refused(setup: Setup, options: dict[str, object]) -> None:
    (name,) = options
    with pytest.raises(ValidationError, match=name):
        setup.worker(Handler(), **options)


@pytest.mark.parametrize("returns", [True, False])
async def test_what_a_dead_worker_was_given_last_comes_back_soon(
    setup: Setup, returns: bool
) -> None:
    async with setup.working(Handler(), return_on_disconnect=returns):
        await setup.until_parked()
    context = setup.node.of_type(wire.GroupRead)[0].context
    assert context is not None
    assert (context.returns, context.expires) == (returns, not returns)
