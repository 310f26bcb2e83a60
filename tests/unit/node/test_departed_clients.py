"""What was delivered to a client that is gone, over a connection without a socket."""

import asyncio
from collections.abc import Callable
from typing import cast

import pytest

from cluster.config.node import Limits
from cluster.gate.admission import AdmissionControl
from cluster.gate.refusals import STOPPING
from cluster.gate.request import ClientRequest
from cluster.primitives.operation import Answer, DoneCallback
from cluster.protocols.client_connection import ClientConnection
from cluster.protocols.gateway import Gateway
from cluster.protocols.liveness import SILENCE_MAX_S
from cluster.routing.calls import Call
from flo.wire.connection import encode_request
from flo.wire.messages.core import Body, CallContext, Ping, Pong
from flo.wire.messages.group import Claimed, GroupClaim, GroupRead, GroupSettle, RecordOutcomeReport
from flo.wire.messages.outcomes import DeliveryOutcome, SettleResult
from flo.wire.messages.queue import (
    MessageOutcomeReport,
    QueueAck,
    QueueDequeue,
    QueueMessage,
    QueueMessages,
    QueueSettle,
)
from flo.wire.messages.stream import Records, StreamId, StreamRecord
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Refusal

NS = b"default"
PLAIN = CallContext(deadline_ms=1000)
PINGS = CallContext(deadline_ms=1000, pings=True)
RETURNS = CallContext(deadline_ms=1000, returns=True)
EXPIRES = CallContext(deadline_ms=1000, expires=True)

WAITING = QueueDequeue(NS, b"mail", 1, 60_000)
READING = GroupRead(NS, b"s", b"g", b"c", 10, 60_000)


def message(sequence: int = 5, token: int = 2, *, payload: bytes = b"x") -> QueueMessages:
    return QueueMessages((QueueMessage(sequence, payload, 0, token, 0, token),))


def settle(outcome: DeliveryOutcome, *tokens: tuple[int, int]) -> QueueSettle:
    return QueueSettle(NS, b"mail", tuple(MessageOutcomeReport(*each, outcome) for each in tokens))


RECORD = StreamRecord(StreamId(7, 1), b"x", token=3)
UNSEEN_RECORD = GroupSettle(
    NS, b"s", b"g", b"", (RecordOutcomeReport(StreamId(7, 1), 3, DeliveryOutcome.UNSEEN),)
)
"""Without the consumer, whose lease on an exclusive group must not be renewed."""


class Takers:
    """Keeps requests until the test answers them, and all reports. Implements `RequestRunner` and
    `CallOwner`."""

    def __init__(self) -> None:
        self.admission = AdmissionControl(Limits())
        self.asked: list[DoneCallback] = []
        self.settled: list[Body] = []
        self.stopped = 0

    def run(self, ask: ClientRequest, done: DoneCallback) -> Call | None:
        if isinstance(ask.body, QueueSettle | GroupSettle):
            self.settled.append(ask.body)
            done(SettleResult())
            return None
        if isinstance(ask.body, Ping):
            done(Pong())
            return None
        self.asked.append(done)
        if not getattr(ask.body, "wait_ms", 0):
            return None
        call = Call(self, 0, 0, (), lambda _: None)
        call.in_progress = True
        return call

    def try_again(self, call: Call, leader: int) -> None: ...

    def renew_session(self, call: Call) -> None: ...

    def timeout_refusal(self, call: Call) -> Refusal:
        return STOPPING

    def forget(self, call: Call) -> None: ...

    def stop_elsewhere(self, call: Call) -> None:
        self.stopped += 1

    def hurry(self, call: Call) -> None: ...

    def now(self) -> float:
        return 0.0


class Timer:
    def __init__(self, at: float, callback: Callable[[], object]) -> None:
        self.at = at
        self.callback = callback
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class Loop:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.soon: list[Callable[[], object]] = []
        self.timers: list[Timer] = []

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[[], object]) -> None:
        self.soon.append(callback)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Timer:
        self.timers.append(Timer(self.now + seconds, callback))
        return self.timers[-1]

    def run_soon(self) -> None:
        while self.soon:
            self.soon.pop(0)()

    def advance(self, seconds: float) -> None:
        """Lets time pass, and runs what is due on the way."""
        end = self.now + seconds
        while due := [each for each in self.timers if each.at <= end and not each.cancelled]:
            timer = min(due, key=lambda each: each.at)
            self.timers.remove(timer)
            self.now = max(self.now, timer.at)
            timer.callback()
            self.run_soon()
        self.now = end


class Transport(asyncio.Transport):
    """Sends at once, unless `stuck`."""

    def __init__(self) -> None:
        super().__init__()
        self.stuck = False
        self.unsent = 0
        self.aborted = False
        self.has_ended = False

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.has_ended = True

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self.stuck:
            self.unsent += len(data)

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def is_closing(self) -> bool:
        return self.aborted

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def abort(self) -> None:
        self.aborted = True

    def close(self) -> None:
        self.aborted = True


class Client:
    """A connected client."""

    def __init__(self) -> None:
        self.loop = Loop()
        self.router = Takers()
        loop = cast("asyncio.AbstractEventLoop", self.loop)
        self.gateway = Gateway(self.router, Limits(), loop)
        self.transport = Transport()
        self.connection = ClientConnection(self.gateway)
        self.connection.connection_made(self.transport)
        self.requests = 0

    def send(self, body: Body, context: CallContext | None = PLAIN) -> None:
        self.requests += 1
        frame = encode_request(1, self.requests, OP_OF_REQUEST[type(body)], body, context)
        self.gateway.read_buffer[: len(frame)] = frame
        self.connection.buffer_updated(len(frame))
        self.loop.run_soon()

    def answer(self, answer: Answer) -> None:
        """To the oldest request."""
        self.router.asked.pop(0)(answer)
        self.loop.run_soon()

    def lose(self) -> None:
        self.connection.connection_lost(None)
        self.loop.run_soon()

    @property
    def settled(self) -> list[Body]:
        return self.router.settled


@pytest.mark.parametrize("context", [None, PLAIN, PINGS])
@pytest.mark.parametrize(
    ("request_", "answer", "back"),
    [
        (WAITING, message(), settle(DeliveryOutcome.UNSEEN, (5, 2))),
        (QueueDequeue(NS, b"mail"), message(), settle(DeliveryOutcome.UNSEEN, (5, 2))),
        (READING, Records((RECORD,)), UNSEEN_RECORD),
        (GroupClaim(NS, b"s", b"g", b"c", 1), Claimed((RECORD,), None), UNSEEN_RECORD),
    ],
)
def test_what_is_taken_for_a_client_that_has_gone_goes_back(
    context: CallContext | None, request_: Body, answer: Answer, back: Body
) -> None:
    client = Client()
    client.send(request_, context)
    client.lose()
    client.answer(answer)
    assert client.settled == [back]


def test_a_wait_ends_with_its_connection() -> None:
    client = Client()
    client.send(WAITING)
    client.lose()
    assert client.router.stopped == 1
    client.answer(QueueMessages(()))
    assert client.settled == []


def test_what_a_client_has_got_is_its_own() -> None:
    client = Client()
    client.send(WAITING)
    client.answer(message())
    client.lose()
    assert client.settled == []


def test_an_answer_that_could_not_be_written_goes_back() -> None:
    client = Client()
    client.transport.stuck = True
    client.send(WAITING)
    client.answer(message())
    client.lose()
    assert client.settled == [settle(DeliveryOutcome.UNSEEN, (5, 2))]


@pytest.mark.parametrize("context", [PLAIN, PINGS])
async def test_the_last_answer_of_a_node_that_stops_is_delivered(context: CallContext) -> None:
    client = Client()
    client.send(QueueDequeue(NS, b"mail"), context)
    client.loop.advance(4)  # It pings every 5 s, and the node reads nothing more.
    closing = asyncio.create_task(client.gateway.close())
    await asyncio.sleep(0)
    client.answer(message())
    assert client.transport.has_ended
    assert not client.transport.is_closing()
    client.loop.advance(Limits().connection_close_s)
    assert client.transport.is_closing()
    client.lose()
    await closing
    assert client.settled == []


async def test_a_stopping_node_takes_back_nothing_that_has_left() -> None:
    client = Client()
    client.send(WAITING, PINGS)
    client.send(READING, PINGS)
    client.loop.advance(4)
    closing = asyncio.create_task(client.gateway.close())
    await asyncio.sleep(0)
    client.answer(message())
    client.lose()
    await closing
    assert client.settled == []


async def test_a_stopping_node_ends_the_takes_of_official_clients() -> None:
    client = Client()
    client.send(WAITING, None)
    client.connection.close()
    assert client.router.stopped == 1


def test_an_answer_behind_another_that_never_came_goes_back() -> None:
    """Official clients get answers in the order of their requests."""
    client = Client()
    client.send(QueueDequeue(NS, b"other"), None)
    client.send(QueueDequeue(NS, b"mail"), None)
    client.router.asked.pop()(message())
    client.loop.run_soon()
    client.lose()
    assert client.settled == [settle(DeliveryOutcome.UNSEEN, (5, 2))]


def test_nothing_is_delivered_to_a_client_that_has_ended_its_side() -> None:
    client = Client()
    client.send(WAITING)
    client.connection.eof_received()
    client.answer(message())
    assert client.settled == [settle(DeliveryOutcome.UNSEEN, (5, 2))]


def test_deliveries_without_tokens_wait_for_the_end_of_their_leases() -> None:
    client = Client()
    client.send(WAITING)
    client.lose()
    client.answer(message(token=0))
    assert client.settled == []


class TestSilence:
    def test_a_client_that_promised_pings_and_sends_none_is_gone(self) -> None:
        client = Client()
        client.send(WAITING, PINGS)
        client.loop.advance(SILENCE_MAX_S - 1)
        assert not client.transport.aborted
        client.loop.advance(2)
        assert client.transport.aborted

    def test_a_client_that_pings_may_wait_for_long(self) -> None:
        client = Client()
        client.send(WAITING, PINGS)
        for _ in range(20):
            client.loop.advance(5)
            client.send(Ping())
        assert not client.transport.aborted

    @pytest.mark.parametrize("context", [None, PLAIN])
    def test_other_clients_may_be_silent(self, context: CallContext | None) -> None:
        client = Client()
        client.send(WAITING, context)
        client.loop.advance(1000)
        assert not client.transport.aborted

    def test_a_client_that_waits_for_nothing_may_be_silent(self) -> None:
        client = Client()
        client.send(WAITING, PINGS)
        client.answer(QueueMessages(()))
        client.loop.advance(1000)
        assert not client.transport.aborted

    def test_an_answer_into_silence_goes_back(self) -> None:
        """The kernel takes the bytes, and nobody confirms them."""
        client = Client()
        client.send(WAITING, PINGS)
        client.loop.advance(6)
        client.answer(message())
        client.loop.advance(6)
        assert client.transport.aborted
        client.lose()
        assert client.settled == [settle(DeliveryOutcome.UNSEEN, (5, 2))]

    def test_a_client_that_has_confirmed_an_answer_may_work_in_silence(self) -> None:
        client = Client()
        client.send(WAITING, PINGS)
        client.loop.advance(6)
        client.answer(message())
        client.send(Ping())
        client.loop.advance(1000)
        assert not client.transport.aborted
        client.lose()
        assert client.settled == []

    def test_a_node_that_stood_still_reads_before_it_judges(self) -> None:
        client = Client()
        client.send(WAITING, PINGS)
        client.loop.now += 100  # Neither timers nor sockets were looked at.
        client.loop.advance(0)
        assert not client.transport.aborted
        client.send(Ping())
        client.loop.advance(5)
        assert not client.transport.aborted


class TestReturns:
    """A worker may say that what it holds comes back when its connection ends."""

    def test_what_a_worker_held_comes_back(self) -> None:
        client = Client()
        for sequence in (5, 6, 7, 8):
            client.send(WAITING, RETURNS)
            client.answer(message(sequence))
        client.send(QueueAck(NS, b"mail", (5,)))
        client.send(settle(DeliveryOutcome.FAILED, (6, 2)))
        client.send(settle(DeliveryOutcome.HELD, (7, 2)))
        client.settled.clear()
        client.lose()
        assert client.settled == [settle(DeliveryOutcome.BACK, (7, 2), (8, 2))]

    def test_records_of_groups_too(self) -> None:
        client = Client()
        client.send(READING, RETURNS)
        client.answer(Records((RECORD,)))
        client.lose()
        back = (RecordOutcomeReport(StreamId(7, 1), 3, DeliveryOutcome.BACK),)
        assert client.settled == [GroupSettle(NS, b"s", b"g", b"", back)]

    def test_what_it_never_got_does_not_count_as_delivered(self) -> None:
        client = Client()
        client.transport.stuck = True
        client.send(WAITING, RETURNS)
        client.answer(message())
        client.lose()
        assert client.settled == [settle(DeliveryOutcome.UNSEEN, (5, 2))]

    def test_a_worker_may_die_before_it_renews_a_lease(self) -> None:
        """The records would wait for the group's ack timeout of 330 s."""
        client = Client()
        renewed = RECORD._replace(id=StreamId(8, 1))
        client.send(READING, EXPIRES)
        client.answer(Records((RECORD, renewed)))
        renewal = RecordOutcomeReport(StreamId(8, 1), 3, DeliveryOutcome.HELD, 30_000)
        client.send(GroupSettle(NS, b"s", b"g", b"c", (renewal,)))
        client.settled.clear()
        client.lose()
        soon = (RecordOutcomeReport(StreamId(7, 1), 3, DeliveryOutcome.HELD, 30_000),)
        assert client.settled == [GroupSettle(NS, b"s", b"g", b"", soon)]

    async def test_a_worker_goes_on_when_the_node_stops(self) -> None:
        client = Client()
        client.send(WAITING, RETURNS)
        client.answer(message())
        closing = asyncio.create_task(client.gateway.close())
        await asyncio.sleep(0)
        client.lose()
        await closing
        assert client.settled == []


def test_an_ack_on_the_connection_of_an_official_client_ends_its_blocked_read() -> None:
    """The response to the ack must follow that of the read."""
    client = Client()
    client.send(READING, None)
    client.send(QueueAck(NS, b"mail", (1,)), None)
    assert client.router.stopped == 1


def test_our_client_acks_while_it_waits() -> None:
    client = Client()
    client.send(READING)
    client.send(QueueAck(NS, b"mail", (1,)))
    assert client.router.stopped == 0
