"""A `consume` loop holds only what it can do, and continues for ever."""

import asyncio
import logging
import signal
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from flo import (
    DequeueOptions,
    FloClient,
    NotConnectedError,
    RetryPolicy,
    UnauthorizedError,
    UnexpectedEofError,
)
from flo._worker import consuming as consuming_module
from flo.wire.messages import core as base
from flo.wire.messages import queue as wire
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.fake_node import Lose
from tests.unit.client.fake_queue import FakeQueue
from tests.unit.client.scripted import Scripted, scripted

SHORT = DequeueOptions(visibility_ms=60)


@pytest.fixture
async def there() -> AsyncIterator[Scripted]:
    async with scripted() as there:
        yield there


@pytest.fixture
def queue(there: Scripted) -> FakeQueue:
    return FakeQueue(there)


async def test_it_takes_one_until_it_knows_how_fast_the_body_is(
    there: Scripted, queue: FakeQueue
) -> None:
    queue.put(*range(1, 30))
    seen: list[int] = []
    async with aclosing(there.client.queue.consume("mail", 8)) as messages:
        async for message in messages:
            seen.append(message.seq)
            if len(seen) == 12:
                break
    assert seen == list(range(1, 13))
    assert queue.counts == [1, 8, 8]
    assert queue.of(DeliveryOutcome.UNSEEN) == [13, 14, 15, 16, 17], "not begun, so they go back"


async def test_leaving_the_loop_and_the_client_at_once_gives_back(
    there: Scripted, queue: FakeQueue
) -> None:
    """The generator is closed only after the client."""
    queue.put(*range(1, 10))
    async with FloClient(there.node.address) as client:
        async for message in client.queue.consume("mail", 4):
            if message.seq == 2:
                break
    assert queue.of(DeliveryOutcome.UNSEEN) == [3, 4, 5]


async def test_an_error_in_the_body_gives_back(there: Scripted, queue: FakeQueue) -> None:
    queue.put(*range(1, 10))

    async def work() -> None:
        async for message in there.client.queue.consume("mail", 4):
            if message.seq == 2:
                raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await work()
    assert await queue.until(DeliveryOutcome.UNSEEN, 3) == [3, 4, 5]


async def test_what_the_body_works_on_stays_leased(there: Scripted, queue: FakeQueue) -> None:
    queue.put(1, 2, 3)
    async with aclosing(there.client.queue.consume("mail", options=SHORT)) as messages:
        await anext(messages)
        assert await queue.until(DeliveryOutcome.HELD, 2) == [1, 1]
        assert (await anext(messages)).seq == 2
        held = await queue.until(DeliveryOutcome.HELD, 5)
    assert 2 in held


async def test_what_the_body_has_given_back_is_not_held(there: Scripted, queue: FakeQueue) -> None:
    queue.put(1)
    async with aclosing(there.client.queue.consume("mail", options=SHORT)) as messages:
        message = await anext(messages)
        # Another view of the same client.
        await there.client.with_namespace("default").queue.nack("mail", [message.seq])
        count = len(queue.of(DeliveryOutcome.HELD))
        await asyncio.sleep(0.05)
        assert len(queue.of(DeliveryOutcome.HELD)) == count


async def test_a_slow_body_leaves_the_rest_to_others(
    there: Scripted, queue: FakeQueue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consuming_module, "PATIENCE_S", 0.02)
    queue.put(1, 2, 3, 4)
    async with aclosing(there.client.queue.consume("mail")) as messages:
        assert [(await anext(messages)).seq for _ in range(2)] == [1, 2]
        assert await queue.until(DeliveryOutcome.UNSEEN, 2) == [3, 4]
        assert (await anext(messages)).seq == 3, "unless nobody took it"


async def test_what_others_have_got_is_not_given_to_the_body(
    there: Scripted, queue: FakeQueue
) -> None:
    queue.put(1, 2, 3, 4)
    async with aclosing(there.client.queue.consume("mail", options=SHORT)) as messages:
        assert [(await anext(messages)).seq for _ in range(2)] == [1, 2]
        queue.lost.add(3)
        await queue.until(DeliveryOutcome.HELD, 3)
        await there.client.ping()
        assert (await anext(messages)).seq == 4


async def test_a_queue_that_forgets_gives_one_at_a_time(there: Scripted) -> None:
    queue = FakeQueue(there, delivery=wire.DELIVERY_CONSUME)
    queue.put(*range(1, 10))
    async with aclosing(there.client.queue.consume("mail")) as messages:
        assert [(await anext(messages)).seq for _ in range(4)] == [1, 2, 3, 4]
    assert queue.ready == [5, 6, 7, 8, 9]
    assert not queue.reports


async def test_it_goes_on_after_an_outage(
    there: Scripted, queue: FakeQueue, caplog: pytest.LogCaptureFixture
) -> None:
    queue.failures = [
        Lose(executed=False),
        Refusal(Reason.LEADER_UNKNOWN, Ran.NO, "an election"),
    ]
    queue.put(1)
    client = FloClient(there.node.address, retry=RetryPolicy(max_attempts=1))
    async with client, aclosing(client.queue.consume("mail")) as messages:
        assert (await anext(messages)).seq == 1
    assert "retrying in" in caplog.text


async def test_what_ends_it(there: Scripted, queue: FakeQueue) -> None:
    consume = there.client.queue.consume
    queue.failures = [Refusal(Reason.RESERVED_KEY, Ran.NO, "not yours")]
    with pytest.raises(UnauthorizedError):
        await anext(consume("mail"))
    for end, error in (
        (there.client.interrupt, UnexpectedEofError),
        (there.client.close, NotConnectedError),
    ):
        waiting = asyncio.ensure_future(anext(consume("mail")))
        await queue.until_parked()
        ending = end()
        if ending is not None:
            await ending
        with pytest.raises(error):
            await waiting


@pytest.mark.parametrize("waits", [True, False])
async def test_sigterm_lets_the_body_finish(there: Scripted, queue: FakeQueue, waits: bool) -> None:
    queue.put(1, 2, 3, 4)
    messages = there.client.queue.consume("mail", 3)
    assert [(await anext(messages)).seq for _ in range(2)] == [1, 2]
    if waits:
        assert [(await anext(messages)).seq for _ in range(2)] == [3, 4]
        waiting = asyncio.ensure_future(_end_of(messages))
        await queue.until_parked()
        signal.raise_signal(signal.SIGTERM)
        assert await waiting == 143
    else:
        signal.raise_signal(signal.SIGTERM)
        assert await queue.until(DeliveryOutcome.UNSEEN, 2) == [3, 4]
        assert await _end_of(messages) == 143
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


async def _end_of(messages: AsyncIterator[object]) -> object:
    # A task that raises SystemExit would end the test run.
    try:
        await anext(messages)
    except SystemExit as error:
        return error.code
    return None


async def test_the_handler_of_the_program_stays(there: Scripted, queue: FakeQueue) -> None:
    calls: list[int] = []
    own = signal.signal(signal.SIGTERM, lambda number, _: calls.append(number))
    try:
        queue.put(1, 2)
        async with aclosing(there.client.queue.consume("mail")) as messages:
            await anext(messages)
            signal.raise_signal(signal.SIGTERM)
            assert (await anext(messages)).seq == 2
        assert calls == [signal.SIGTERM]
    finally:
        signal.signal(signal.SIGTERM, own)


async def test_old_servers_lease_too(there: Scripted, caplog: pytest.LogCaptureFixture) -> None:
    """They hand out no tokens, and know no outcomes."""
    answers = [wire.QueueMessages((wire.QueueMessage(7, b"x", 0, 1, 0),))]
    there.answers |= {
        wire.QueueStats: wire.QueueSummary(b"mail", 1, 0, 0, 0),
        wire.QueueDequeue: lambda _: answers.pop(0),
        wire.QueueTouch: base.Done(),
    }
    with caplog.at_level(logging.WARNING):
        async with aclosing(there.client.queue.consume("mail", options=SHORT)) as messages:
            await anext(messages)
            await there.node.until(lambda node: bool(node.of_type(wire.QueueTouch)))
    assert there.bodies(wire.QueueTouch)[0] == wire.QueueTouch(b"default", b"mail", (7,), 60)
    assert not caplog.records
