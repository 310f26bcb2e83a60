"""One connection over a transport made by the test: batching, bounds, and how it ends."""

import asyncio
from random import Random

import pytest

from flo._rpc.connection import (
    ALONE_BEFORE_DIRECT,
    PING_INTERVAL_S,
    UNANSWERED_MAX,
    UNSENT_BYTES_MAX,
    Connection,
)
from flo._rpc.endpoints import Endpoint
from flo._rpc.transport import EXPIRED, Channel, ChannelLost
from flo.exceptions import InvalidMagicError, UnexpectedEofError, ValidationError
from flo.wire.client import ClientConnection
from flo.wire.connection import Rejected, Request, ServerConnection, encode_answer
from flo.wire.messages.core import (
    Body,
    CallContext,
    CancelWait,
    KvGet,
    KvPut,
    Ping,
    Pong,
    Result,
    Value,
)
from flo.wire.messages.outcomes import DeliveryOutcome, SettleResult
from flo.wire.messages.queue import (
    MessageOutcomeReport,
    QueueDequeue,
    QueueMessage,
    QueueMessages,
    QueueSettle,
)
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.clock import Clock

CONTEXT = CallContext(deadline_ms=1000)
NODE = Endpoint("node", 9000)


class FakeTransport(asyncio.Transport):
    """Keeps what is written."""

    def __init__(self) -> None:
        super().__init__({"peername": ("10.0.0.1", 9000)})
        self.writes: list[bytes] = []
        self.aborted = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.writes.append(bytes(data))

    def is_closing(self) -> bool:
        return self.aborted

    def abort(self) -> None:
        self.aborted = True


class Setup:
    """A connection that has just been made."""

    def __init__(self) -> None:
        self.lost: list[Channel] = []
        codec = ClientConnection(max_outstanding=UNANSWERED_MAX + 1)
        self.connection = Connection(NODE, codec, self.lost.append)
        self.transport = FakeTransport()
        self.connection.connection_made(self.transport)
        self.server = ServerConnection()

    def requests(self) -> list[Request]:
        """What the server has not yet read of what was written."""
        data, self.transport.writes = b"".join(self.transport.writes), []
        items = self.server.receive(data)
        return [item for item in items if isinstance(item, Request)]

    def answer(self, requests: list[Request], result: Result | None = None) -> None:
        frames = [
            encode_answer(
                each.revision,
                each.request_id,
                each.op,
                result or Pong(),
                extended=each.extended,
                detailed=each.context is not None and each.context.detailed,
            )
            for each in requests
        ]
        self.connection.data_received(b"".join(frames))

    async def bodies(self) -> list[Body]:
        """What was sent since the last time."""
        for _ in range(5):
            await asyncio.sleep(0)
        return [each.body for each in self.requests()]


async def test_requests_of_one_turn_are_one_write() -> None:
    setup = Setup()
    replies = [setup.connection.send(Ping(), CONTEXT) for _ in range(5)]
    assert not setup.transport.writes
    await asyncio.sleep(0)
    assert len(setup.transport.writes) == 1
    setup.answer(setup.requests())
    assert [reply.result() for reply in replies] == [Pong()] * 5


async def one_after_the_other() -> Setup:
    setup = Setup()
    for _ in range(ALONE_BEFORE_DIRECT):
        setup.connection.send(Ping(), CONTEXT)
        await asyncio.sleep(0)
        setup.answer(setup.requests())
    return setup


async def test_calls_one_after_the_other_are_written_directly() -> None:
    setup = await one_after_the_other()
    for _ in range(3):
        reply = setup.connection.send(Ping(), CONTEXT)
        setup.answer(setup.requests())
        assert reply.result() == Pong()


async def test_a_second_call_at_a_time_ends_the_direct_writes() -> None:
    setup = await one_after_the_other()
    for writes in (2, 1, 1):
        for _ in range(5):
            setup.connection.send(Ping(), CONTEXT)
        await asyncio.sleep(0)
        assert len(setup.transport.writes) == writes
        requests = setup.requests()
        ids = [each.request_id for each in requests]
        assert ids == list(range(ids[0], ids[0] + 5))
        setup.answer(requests)


async def test_a_direct_write_counts_as_sent_data() -> None:
    setup = await one_after_the_other()
    setup.connection.send(KvPut(b"n", b"k", bytes(300_000)), CONTEXT)
    assert setup.transport.writes
    assert not setup.connection.answers_soon


async def test_nothing_is_written_directly_to_a_closed_transport() -> None:
    setup = await one_after_the_other()
    setup.connection.close("the test says so")
    reply = setup.connection.send(Ping(), CONTEXT)
    setup.connection.connection_lost(None)
    assert isinstance(await reply, ChannelLost)
    assert not await setup.bodies()


async def test_an_answer_may_be_longer_than_the_read_buffer() -> None:
    setup = Setup()
    reply = setup.connection.send(KvGet(b"n", b"k"), CONTEXT)
    await asyncio.sleep(0)
    (request,) = setup.requests()
    value = Value(1, Random(0).randbytes(200_000))
    rest = encode_answer(1, request.request_id, request.op, value, extended=True)
    while rest:
        buffer = setup.connection.get_buffer(-1)
        part, rest = rest[: len(buffer)], rest[len(buffer) :]
        buffer[: len(part)] = part
        setup.connection.buffer_updated(len(part))
    assert reply.result() == value


async def test_answers_may_come_in_any_order() -> None:
    setup = Setup()
    first, second = (setup.connection.send(Ping(), CONTEXT) for _ in range(2))
    await asyncio.sleep(0)
    requests = setup.requests()
    setup.answer(requests[1:])
    assert second.done()
    assert not first.done()
    setup.answer(requests[:1])
    assert first.result() == Pong()


async def test_knows_the_address_it_reached() -> None:
    setup = Setup()
    assert setup.connection.endpoint == NODE
    assert setup.connection.peer == Endpoint("10.0.0.1", 9000)


async def test_what_the_wire_cannot_carry_leaves_the_connection_usable() -> None:
    setup = Setup()
    with pytest.raises(ValidationError):
        setup.connection.send(KvPut(b"n", b"k" * 70_000, b""), CONTEXT)
    reply = setup.connection.send(Ping(), CONTEXT)
    await asyncio.sleep(0)
    setup.answer(setup.requests())
    assert reply.result() == Pong()


async def test_congested_by_what_is_not_sent() -> None:
    setup = Setup()
    setup.connection.send(KvPut(b"n", b"k", bytes(UNSENT_BYTES_MAX)), CONTEXT)
    assert setup.connection.congested
    waiting = asyncio.create_task(setup.connection.writable())
    await asyncio.sleep(0)
    await waiting
    assert not setup.connection.congested


async def test_congested_by_a_peer_that_does_not_read() -> None:
    setup = Setup()
    setup.connection.pause_writing()
    waiting = asyncio.create_task(setup.connection.writable())
    await asyncio.sleep(0)
    assert setup.connection.congested
    assert not waiting.done()
    setup.connection.resume_writing()
    await waiting


async def test_congested_by_what_is_not_answered() -> None:
    setup = Setup()
    for _ in range(UNANSWERED_MAX):
        # Nobody waits for the response any more, and still the request counts.
        setup.connection.send(Ping(), CONTEXT).cancel()
    assert setup.connection.congested
    waiting = asyncio.create_task(setup.connection.writable())
    await asyncio.sleep(0)
    setup.answer(setup.requests()[:1])
    await waiting
    assert not setup.connection.congested


async def test_silence_counts_only_while_answers_are_owed() -> None:
    setup = Setup()
    now = asyncio.get_running_loop().time() + 100
    assert setup.connection.silence_s(now) == 0.0
    setup.connection.send(Ping(), CONTEXT)
    await asyncio.sleep(0)
    assert setup.connection.silence_s(now) > 50
    setup.answer(setup.requests())
    assert setup.connection.silence_s(now) == 0.0


async def test_a_lost_connection_loses_what_was_not_answered() -> None:
    setup = Setup()
    reply = setup.connection.send(Ping(), CONTEXT)
    waiting = asyncio.create_task(setup.connection.writable())
    setup.connection.connection_lost(ConnectionResetError("reset"))
    lost = reply.result()
    assert isinstance(lost, ChannelLost)
    assert lost.error is UnexpectedEofError
    assert "node:9000" in lost.message
    assert "reset" in lost.message
    assert setup.lost == [setup.connection]
    await waiting
    await setup.connection.wait_closed()
    assert setup.connection.send(Ping(), CONTEXT).result() == lost


async def test_garbage_is_told_from_an_end() -> None:
    setup = Setup()
    reply = setup.connection.send(Ping(), CONTEXT)
    setup.connection.data_received(b"HTTP/1.1 400 Bad Request\r\n")
    assert setup.transport.aborted
    setup.connection.connection_lost(None)
    lost = reply.result()
    assert isinstance(lost, ChannelLost)
    assert lost.error is InvalidMagicError


async def test_close_says_why() -> None:
    setup = Setup()
    reply = setup.connection.send(Ping(), CONTEXT)
    setup.connection.close("enough")
    assert setup.transport.aborted
    setup.connection.connection_lost(None)
    lost = reply.result()
    assert isinstance(lost, ChannelLost)
    assert "enough" in lost.message


async def test_a_frame_too_long_is_refused_as_the_longest_request() -> None:
    """The server refuses it unread, without its id; the others may well succeed elsewhere."""
    setup = Setup()
    short = setup.connection.send(Ping(), CONTEXT)
    long = setup.connection.send(KvPut(b"n", b"k", bytes(2 << 20)), CONTEXT)
    longest = setup.connection.send(KvPut(b"n", b"k", bytes(3 << 20)), CONTEXT)
    await asyncio.sleep(0)
    refusal = Rejected(
        1, 0, Refusal(Reason.FIELD_TOO_LONG, Ran.NO, "payload of 3 MiB: at most 1"), close=True
    )
    setup.connection.data_received(refusal.encode())
    reply = await longest
    assert isinstance(reply, Refusal)
    assert (reply.reason, reply.ran) == (Reason.FIELD_TOO_LONG, Ran.NO)
    assert reply.message == "payload of 3 MiB: at most 1"
    assert setup.transport.aborted
    setup.connection.connection_lost(None)
    assert isinstance(await short, ChannelLost)
    assert isinstance(await long, ChannelLost)


async def test_a_connection_that_is_turned_away_is_not_blamed_for_its_manners() -> None:
    setup = Setup()
    refusal = Refusal(Reason.SHARD_BUSY, Ran.NO, "this node has too many connections")
    setup.connection.data_received(Rejected(2, 0, refusal, close=True).encode())
    assert "ended the connection" in setup.connection.end_reason
    assert "too many connections" in setup.connection.end_reason
    assert "broke the protocol" not in setup.connection.end_reason
    setup.connection.connection_lost(None)


DETAILED = CallContext(deadline_ms=1000, detailed=True)
DEQUEUE = QueueDequeue(b"n", b"mail", 1, 60_000)
MESSAGE = QueueMessages((QueueMessage(5, b"x", 0, 1, 0, 7),))
UNSEEN = QueueSettle(b"n", b"mail", (MessageOutcomeReport(5, 7, DeliveryOutcome.UNSEEN),))


@pytest.mark.parametrize("wait_ms", [0, 60_000])
async def test_what_comes_for_a_cancelled_caller_goes_back(wait_ms: int) -> None:
    setup = Setup()
    reply = setup.connection.send(DEQUEUE._replace(wait_ms=wait_ms), DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    reply.cancel()
    assert await setup.bodies() == ([CancelWait(1)] if wait_ms else [])
    setup.answer(requests, MESSAGE)
    assert await setup.bodies() == [UNSEEN]


async def test_what_comes_after_the_deadline_goes_back() -> None:
    setup = Setup()
    reply = setup.connection.send(DEQUEUE, DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    reply.set_result(EXPIRED)
    await setup.bodies()
    setup.answer(requests, MESSAGE)
    assert await setup.bodies() == [UNSEEN]


async def test_an_empty_answer_gives_nothing_back() -> None:
    setup = Setup()
    reply = setup.connection.send(DEQUEUE, DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    reply.cancel()
    await setup.bodies()
    setup.answer(requests, QueueMessages(()))
    assert await setup.bodies() == []


async def test_before_the_end_everything_is_given_back() -> None:
    setup = Setup()
    reply = setup.connection.send(DEQUEUE, DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    finishing = asyncio.create_task(setup.connection.finish("enough"))
    assert await setup.bodies() == [CancelWait(1)]
    assert isinstance(reply.result(), ChannelLost)
    setup.answer(requests, MESSAGE)
    await asyncio.sleep(0)
    (settle,) = setup.requests()
    assert settle.body == UNSEEN
    assert not finishing.done()
    setup.answer([settle], SettleResult())
    await finishing


async def test_the_end_waits_for_nothing_that_is_lost() -> None:
    setup = Setup()
    setup.connection.send(DEQUEUE, DETAILED)
    finishing = asyncio.create_task(setup.connection.finish("enough"))
    await asyncio.sleep(0)
    setup.connection.connection_lost(None)
    await finishing


async def test_a_waiting_request_announces_pings_and_they_come(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock = Clock(monkeypatch)
    setup = Setup()
    setup.connection.send(DEQUEUE, DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    assert requests[0].context is not None
    assert requests[0].context.pings
    for _ in range(5):
        await clock.advance(PING_INTERVAL_S)
        assert await setup.bodies() == [Ping()]
    setup.answer(requests, QueueMessages(()))
    await clock.advance(10 * PING_INTERVAL_S)
    assert await setup.bodies() == []


async def test_other_requests_announce_no_pings(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch)
    setup = Setup()
    setup.connection.send(KvPut(b"n", b"k", b"v"), CONTEXT)
    await asyncio.sleep(0)
    (request,) = setup.requests()
    assert request.context == CONTEXT
    await clock.advance(10 * PING_INTERVAL_S)
    assert await setup.bodies() == []


async def test_a_message_after_a_long_silence_is_confirmed_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The caller may keep the event loop busy with it for longer than the node waits."""
    clock = Clock(monkeypatch)
    setup = Setup()
    reply = setup.connection.send(DEQUEUE, DETAILED)
    await asyncio.sleep(0)
    requests = setup.requests()
    confirmed: list[bool] = []
    reply.add_done_callback(lambda _: confirmed.append(bool(setup.transport.writes)))
    await clock.advance(2)
    setup.answer(requests, MESSAGE)
    assert await setup.bodies() == [Ping()]
    assert confirmed == [True]
