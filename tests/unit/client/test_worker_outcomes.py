"""What a stream worker reports to a group that hands out tokens, and in which order it works."""

import asyncio
import logging
from collections.abc import AsyncIterator

import pytest

from flo import (
    LeaseLostError,
    NonRetryableError,
    RecordHandled,
    RetryAfterError,
    StreamContext,
    StreamID,
    StreamRecord,
)
from flo._worker import inflight as line_module
from flo.wire.messages import group as wire
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.unit.client.witness import Witness
from tests.unit.client.worker_kit import Handler, Setup, group_setup

DONE, BACK, FAILED, DEAD, UNSEEN = (
    DeliveryOutcome.DONE,
    DeliveryOutcome.BACK,
    DeliveryOutcome.FAILED,
    DeliveryOutcome.DEAD,
    DeliveryOutcome.UNSEEN,
)


@pytest.fixture
def witness() -> Witness:
    return Witness()


@pytest.fixture
async def setup(witness: Witness) -> AsyncIterator[Setup]:
    async with group_setup(witness) as setup:
        setup.group.tokens = {}
        yield setup


def outcomes(setup: Setup) -> dict[int, DeliveryOutcome]:
    """The last outcome of each record."""
    return dict(each for reports in setup.group.reports for each in reports)


async def test_each_end_of_a_handler_has_its_outcome(setup: Setup) -> None:
    async def handle(ctx: StreamContext) -> None:
        match ctx.stream_id.timestamp_ms:
            case 2:
                raise ZeroDivisionError
            case 3:
                raise NonRetryableError("no such customer")
            case 4:
                await asyncio.sleep(9)

    setup.group.new = [1, 2, 3, 4]
    async with setup.working(handle, message_timeout=0.05):
        await setup.until_settled(4)
    assert outcomes(setup) == {1: DONE, 2: FAILED, 3: DEAD, 4: FAILED}


async def test_a_handler_says_when_to_retry(setup: Setup) -> None:
    async def handle(ctx: StreamContext) -> None:
        raise RetryAfterError("90" if ctx.stream_id.timestamp_ms == 1 else None)

    setup.group.new = [1, 2]
    async with setup.working(handle):
        await setup.until_settled(2)
    reports = [item for each in setup.node.of_type(wire.GroupSettle) for item in each.body.items]
    ends = [(each.outcome, each.ms) for each in reports if each.outcome != DeliveryOutcome.HELD]
    assert ends == [(FAILED, 90_000), (FAILED, None)]


async def test_a_record_is_leased_for_as_long_as_other_work(setup: Setup) -> None:
    """The timeout of the group, which is much longer, does not count: the worker might die."""
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1, 2]
    async with setup.working(handler):
        await setup.node.until(lambda node: bool(node.of_type(wire.GroupSettle)))
        (request, *_) = setup.node.of_type(wire.GroupSettle)
        handler.gate.set()
    assert isinstance(request.body, wire.GroupSettle)
    assert request.body.consumer == b"me"
    assert [(each.outcome, each.ms) for each in request.body.items] == [
        (DeliveryOutcome.HELD, 30_000)
    ] * 2


async def test_a_stopped_worker_gives_back_what_it_has_not_begun(setup: Setup) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.lane = 0
    setup.group.new = [1, 2, 3]
    worker = setup.worker(handler)
    working = asyncio.create_task(worker.start())
    await handler.until_running(1)
    worker.stop()
    await setup.until_settled(2)
    assert setup.group.reports == [[(2, UNSEEN), (3, UNSEEN)]]
    handler.gate.set()
    await working
    assert setup.group.reports[1:] == [[(1, DONE)]]


async def test_a_cancelled_worker_says_what_it_had_begun(setup: Setup) -> None:
    handler = Handler()
    handler.gate.clear()
    setup.group.lane = 0
    setup.group.new = [1, 2]
    working = asyncio.create_task(setup.worker(handler).start())
    await handler.until_running(1)
    working.cancel()
    with pytest.raises(asyncio.CancelledError):
        await working
    assert outcomes(setup) == {1: BACK, 2: UNSEEN}


async def test_records_of_a_lane_are_handled_in_order(setup: Setup) -> None:
    handler = Handler()
    setup.group.lane = 5
    setup.group.new = list(range(1, 30))
    async with setup.working(handler):
        await setup.until_settled(29)
    assert handler.most == 1
    assert handler.seen == [StreamID(time) for time in range(1, 30)]


async def test_after_a_failure_the_rest_of_its_lane_goes_back(setup: Setup) -> None:
    seen: list[int] = []

    async def handle(ctx: StreamContext) -> None:
        seen.append(ctx.stream_id.timestamp_ms)
        if ctx.stream_id == StreamID(2):
            raise ZeroDivisionError

    setup.group.lane = 0
    setup.group.new = [1, 2, 3, 4]
    async with setup.working(handle):
        await setup.until_settled(4)
    assert seen == [1, 2]
    (request,) = [reports for reports in setup.group.reports if (2, FAILED) in reports]
    assert request[-3:] == [(2, FAILED), (3, UNSEEN), (4, UNSEEN)], "in one step"


class TestTheMethodsOfADelivery:
    async def test_what_a_handler_has_said_counts(self, setup: Setup) -> None:
        async def handle(ctx: StreamContext) -> None:
            match ctx.stream_id.timestamp_ms:
                case 1:
                    await ctx.ack()
                    raise ZeroDivisionError
                case 2:
                    await ctx.nack(50)
                case 3:
                    await ctx.touch()

        setup.group.new = [1, 2, 3]
        async with setup.working(handle):
            await setup.until_settled(3)
        assert outcomes(setup) == {1: DONE, 2: BACK, 3: DONE}
        items = [
            each
            for request in setup.node.of_type(wire.GroupSettle)
            if isinstance(request.body, wire.GroupSettle)
            for each in request.body.items
        ]
        assert next(each.ms for each in items if each.outcome is BACK) == 50

    @pytest.mark.parametrize("method", ["ack", "nack", "touch"])
    async def test_they_tell_of_a_lost_lease(self, setup: Setup, method: str) -> None:
        errors: list[Exception] = []

        async def handle(ctx: StreamContext) -> None:
            setup.group.lose(1)
            try:
                await getattr(ctx, method)()
            except LeaseLostError as error:
                errors.append(error)
                raise
            finally:
                worker.stop()

        setup.group.new = [1]
        worker = setup.worker(handle)
        await worker.start()
        assert "another consumer" in str(errors[0])
        assert not setup.group.nacked

    async def test_outside_of_a_worker_they_do_nothing(self) -> None:
        context = StreamContext(StreamRecord(payload=b"hello"), "default", "events", "g", "me")
        await context.ack()
        await context.nack()
        await context.touch()
        assert (context.text(), context.attempt, context.id) == ("hello", 1, StreamID())


async def test_a_handler_whose_lease_is_lost_is_cancelled(
    setup: Setup,
    witness: Witness,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(line_module, "LEASE_MS", 60)
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1]
    async with setup.working(handler):
        await handler.until_running(1)
        setup.group.lose(1)
        (event,) = await witness.until(RecordHandled)
    assert isinstance(event.error, LeaseLostError)
    assert not handler.running
    assert not setup.group.reports, "it is another one's"
    assert "another consumer has received it" in caplog.text


async def test_what_was_done_too_late_is_logged(
    setup: Setup, caplog: pytest.LogCaptureFixture
) -> None:
    setup.group.lose(1)
    setup.group.new = [1, 2]
    with caplog.at_level(logging.WARNING, "flo.worker"):
        async with setup.working(Handler()):
            await setup.until_settled(1)
    assert "record 1-0: its lease expired" in caplog.text


async def test_what_comes_back_to_a_busy_worker_is_not_begun_twice(setup: Setup) -> None:
    """Its lease had ended in an outage, and nobody else was there."""
    handler = Handler()
    handler.gate.clear()
    setup.group.new = [1]
    async with setup.working(handler):
        await handler.until_running(1)
        await setup.until_parked()
        setup.group.append(1, 2)
        await handler.until_running(2)
        handler.gate.set()
        await setup.until_settled(2)
    assert handler.seen == [StreamID(1), StreamID(2)]
    assert outcomes(setup) == {1: DONE, 2: DONE}
    assert sorted(setup.group.acked) == [1, 2], "with the token of the latest delivery"


async def test_one_worker_serves_several_streams(setup: Setup) -> None:
    seen: set[str] = set()

    async def handle(ctx: StreamContext) -> None:
        seen.add(ctx.stream)

    worker = setup.worker(handle, stream="", streams=["events", "orders"])
    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        for time in (1, 2, 3, 4):
            await setup.node.until(
                lambda node: sum(len(each.parked) for each in node.connections) == 2
            )
            setup.group.append(time)
            await setup.until_settled(time)
    streams = {request.body.stream for request in setup.node.of_type(wire.GroupRead)}  # type: ignore[union-attr]
    assert streams == {b"events", b"orders"}
    assert seen
    assert worker.config.stream == "events"
