"""One client connection, which keeps within its limits whatever the client sends."""

import asyncio
import logging
from typing import TYPE_CHECKING, Final, cast

from cluster.protocols.client_requests import SERIAL_BYTES, ClientRequestBuffer
from cluster.protocols.client_responses import ClientResponseQueue
from cluster.protocols.connection import (
    ConnectionInfo,
    address_of,
    enter,
    has_hung_up,
    has_send_queue,
    receive_queue_bytes,
    send_queue_bytes,
    tune,
)
from cluster.protocols.detection import FIRST_LINE_S, FLO, likely_protocol_of, protocol_of
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handler import DirectReply, ReceivedRequest
from cluster.protocols.liveness import SILENCE_MAX_S
from cluster.protocols.request_scheduler import READ_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.protocols.handler import HandlerConnection, ProtocolHandler, ServerPushHandler
    from cluster.protocols.owner import GatewayForConnections
    from cluster.protocols.runner import RequestRunner
    from flo.wire.status import Refusal

logger = logging.getLogger("flo.gateway")

_FIRST_BYTE_S: Final = 0.1
"""How long a refused connection has to show its protocol."""


class ClientConnection(asyncio.BufferedProtocol):
    """One client connection. It runs requests at once, or queues in `RequestScheduler` if there are
    too many.

    It stops reading while the client has too many unanswered requests or does not read its
    responses. A client that reads nothing for too long is disconnected. Implements `Connection`,
    `RequestSource` and `HandlerConnection`.
    """

    __slots__ = (
        "_answers",
        "_closing",
        "_first_line",
        "_first_line_at",
        "_first_line_timer",
        "_gateway",
        "_has_sent",
        "_is_fixed",
        "_is_new",
        "_is_starved",
        "_linger_timer",
        "_lost",
        "_own",
        "_pusher",
        "_read_buffer",
        "_read_paused",
        "_refusal",
        "_refused",
        "_requests",
        "_requests_max",
        "_scheduler",
        "_transport",
        "_waits",
        "runner",
    )

    def __init__(
        self,
        gateway: "GatewayForConnections",
        new_handler: "Callable[[HandlerConnection], ServerPushHandler] | None" = None,
        caller: "Caller | None" = None,
        only: "ProtocolHandler | None" = None,
        flo: "ProtocolHandler | None" = None,
    ) -> None:
        """With `new_handler` or `only` the protocol is settled, else the first bytes select it.
        `flo` replaces the gateway's protocol handler for Flo's protocol."""
        self._gateway, self._own = gateway, caller
        self.runner: RequestRunner = gateway.router
        """Runs the requests, unless a serial handler has its own."""
        self._scheduler, self._read_buffer = gateway.scheduler, gateway.read_buffer
        self._requests_max: int = gateway.limits.connection_requests_max
        self._pusher = None if new_handler is None else new_handler(self)
        handler = self._pusher or only or flo or gateway.new_handler(gateway.limits)
        self._requests = ClientRequestBuffer(handler)
        self._is_fixed = only is not None or not (gateway.serial_handlers or gateway.successors)
        self._is_new = new_handler is None
        self._first_line = b""
        """What has arrived, while it does not show the protocol."""
        self._first_line_at = 0.0
        self._first_line_timer: asyncio.TimerHandle | None = None
        self._has_sent = False
        """Since the stall time began."""
        self._refusal: Refusal | None = None
        """Why the connection is refused, until the client is told."""
        self._transport: asyncio.Transport
        self._answers: ClientResponseQueue
        self._waits = False
        """True while this connection is queued in `RequestScheduler`."""
        self._is_starved = False
        """Reading is stopped, because clients have sent too many incomplete requests."""
        self._read_paused = False
        self._closing = False
        self._lost = False
        self._refused = False
        """The client was refused, and nothing more is read from it."""
        self._linger_timer: asyncio.TimerHandle | None = None

    # --- asyncio ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        tune(self._transport, self._gateway.limits.connection_stall_s)
        gate = self._gateway.router.admission.gate
        self._answers = ClientResponseQueue(
            self._gateway,
            self._transport,
            self._own or enter(gate, self._transport, self._withdrawn),
            on_flush=self._flushed,
            on_stall=self._stalled,
            on_silence=self._fell_silent,
        )
        self.caller.stop_waiting = self._answers.stop_blocking
        handler, caller = self._requests.handler, self.caller
        if isinstance(handler, FloHandler):
            large = self._gateway.router.admission.large_redis
            handler.allow_large_requests(
                self._gateway.limits, lambda: caller.has_rights and large.is_allowed()
            )
        if self._pusher is not None:
            self.caller.speaks(self._pusher.introduce().protocol)
        self._refusal = self._gateway.admit(self)
        if (
            self._refusal is not None
            and self._gateway.serial_handlers
            and self._gateway.may_linger(self)
        ):
            self._gateway.loop.call_later(_FIRST_BYTE_S, self._tell_refusal)
        else:
            self._tell_refusal()

    def _tell_refusal(self, refuse: "Callable[[Refusal], bytes] | None" = None) -> None:
        refusal, self._refusal = self._refusal, None
        if refusal is not None and not self._transport.is_closing():
            self._transport.write((refuse or self._requests.handler.refuse)(refusal))
            self._closing = self._refused = True
            self._end()

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost = True
        self._end_first_line()
        self._drop_requests()
        self._answers.lose()
        self._note_close()
        self.caller.leave()
        # Handlers refer to this connection, and may hold an incomplete request.
        self._requests = ClientRequestBuffer(self._gateway.new_handler(self._gateway.limits))
        if self._pusher is not None:
            self._pusher.lose()
            self._pusher = None
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._gateway.dismiss(self, self._answers)

    def get_buffer(self, sizehint: int) -> memoryview:
        # All connections share one buffer, as received bytes are copied at once.
        return self._read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        if not self._closing:
            self._answers.heard()
            self.received(self._read_buffer[:nbytes].tobytes())

    def received(self, data: bytes) -> None:
        """Handles bytes from the client."""
        if self._is_new and data:
            self._add_to_first_line(data)
            return
        requests = self._requests
        serial = requests.serial
        if serial is not None:
            if serial.minds_input and data:
                serial.note_input(len(data))
            if not self._answers.unanswered and not requests.are_pending:
                serial.begin_anew()
        self._has_sent = True
        requests.add(data)
        self._go_on()

    def _add_to_first_line(self, data: bytes) -> None:
        self._first_line += data
        protocol = FLO if self._is_fixed else protocol_of(self._first_line)
        if protocol is not None:
            self._begin(protocol)
        elif self._refusal is not None:
            self._guess_protocol()
        elif self._first_line_timer is None:
            loop = self._gateway.loop
            self._first_line_timer = loop.call_later(FIRST_LINE_S, self._guess_protocol)
            self._first_line_at = loop.time()

    def _guess_protocol(self) -> None:
        if not self._closing:
            self._begin(likely_protocol_of(self._first_line))

    def _end_first_line(self) -> None:
        if self._first_line_timer is not None:
            self._first_line_timer.cancel()
        self._first_line, self._first_line_timer = b"", None

    def _begin(self, protocol: str) -> None:
        gateway, data = self._gateway, self._first_line
        has_waited = self._first_line_timer is not None
        self._is_new = False
        self._end_first_line()
        new_handler = gateway.serial_handlers.get(protocol)
        if new_handler is not None:
            self._requests.handler = self._requests.serial = new_handler(self)
        successor = gateway.successors.get(protocol)
        if self._refusal is not None:
            self._tell_refusal(None if successor is None else successor.refuse)
        elif successor is not None:
            self.caller.leave()
            self._answers.detach()
            waited_s = gateway.loop.time() - self._first_line_at if has_waited else 0.0
            successor.take_over(self, self._transport, data, waited_s)
        else:
            self.caller.speaks(self._requests.handler.introduce().protocol)
            self.received(data)

    def eof_received(self) -> bool:
        """Keeps the connection until everything is answered: the client may only have stopped
        writing."""
        self._note_orderly_close()
        if not self._answers.unanswered and not self._requests.are_pending:
            return False
        # Or it has disconnected: no request may take anything for it any more.
        self._closing = True
        self._answers.leave()
        self._note_close()
        return True

    def _note_orderly_close(self) -> None:
        serial = self._requests.serial
        if serial is not None and serial.minds_input:
            serial.note_input(0)

    def _note_close(self) -> None:
        serial = self._requests.serial
        if serial is not None:
            serial.note_close(is_lost=self._lost, has_more=self._requests.are_pending)

    def pause_writing(self) -> None:
        self._has_sent = False
        self._answers.pause()
        self._settle()

    def resume_writing(self) -> None:
        self._answers.resume()
        self._go_on()

    # --- requests ---

    @property
    def _is_clogged(self) -> bool:
        """Whether the client must read first."""
        if not self._answers.is_paused:
            return False
        spare = self._gateway.limits.connection_unsent_bytes_max // 2
        return self._requests.serial is None or not self._answers.has_spare(spare)

    def _room(self) -> int:
        """How many requests may run now. It is not above 0 if none is ready, or while the client
        has too many unanswered ones or does not read its responses."""
        answers = self._answers
        if not self._requests.are_ready or self._lost or (answers.is_paused and self._is_clogged):
            return 0
        return self._requests_max - answers.unanswered

    def run_more(self) -> bool:
        """Runs a portion of the requests when it is this connection's turn; true if there are
        more."""
        room = self._room()
        self._waits = room > 0 and self._run_portion(room) > 0
        self._settle()
        return self._waits

    def read_on(self) -> None:
        """Reads again after other clients have completed their requests."""
        self._is_starved = False
        self._settle()

    def end_unfinished(self) -> None:
        """Disconnects a client whose incomplete request holds up others."""
        self.cut_off("sent a request too slowly while other clients had to wait for it")

    def _go_on(self) -> None:
        """Runs received requests now, or queues for a turn."""
        room = 0 if self._waits else self._room()
        if room > 0:
            scheduler = self._scheduler
            if scheduler.begin():
                room = self._run_portion(room)
                while room > 0 and not scheduler.is_over():
                    room = self._run_portion(room)
            if room > 0:
                self._waits = True
                scheduler.wait(self)
        self._settle()

    def _run_portion(self, room: int) -> int:
        """Runs at most `room` requests, and returns the `_room` after that."""
        requests, answers = self._requests, self._answers
        held, serial = requests.parsed, requests.serial
        # A queued command completes nothing: each of many large transactions would get its turn.
        if (
            not held
            and requests.parse()
            and (serial is None or serial.buffered_bytes <= READ_BYTES)
        ):
            self._is_starved = False  # Once forgotten, it would never be told to read on.
            if self._scheduler.held_bytes:
                self._scheduler.forget(self)
        router = self.runner if serial is None else serial.runner
        # No response is written during this loop, so every request that it runs stays unanswered.
        while held and room > 0:
            room -= 1
            item = held.popleft()
            if isinstance(item, ReceivedRequest):
                answers.run(item, router)
            else:
                self._reply(item)
        return self._room()

    def _reply(self, item: DirectReply) -> None:
        self._answers.reply(item.answer)
        if item.close is not None:
            self._closing = self._refused = True
            self._drop_requests()
            if self._pusher is not None:
                self._answers.leave()  # Nothing may follow the protocol handler's last message.
        if item.close:
            logger.info("client %s: %s", self.address(), item.close)

    def _drop_requests(self) -> None:
        self._requests.drop()
        if self._pusher is not None:
            self._pusher.stop_pushing()
        self._scheduler.forget(self)

    def _settle(self) -> None:
        """Reports the size of pending requests, then stops or resumes reading, or closes."""
        if self._lost:
            return
        if self._closing:
            if not self._requests.are_pending and not self._answers.unanswered:
                self._end()
            return
        requests = self._requests
        waiting = requests.waiting_bytes
        nbytes = waiting + requests.handler.buffered_bytes
        if (nbytes or self._scheduler.held_bytes) and not self._scheduler.hold(self, nbytes):
            self._is_starved = True
        are_enough = waiting > 0 and (requests.serial is None or waiting >= SERIAL_BYTES)
        if are_enough or self._is_starved or (self._answers.is_paused and self._is_clogged):
            self._pause_reading()
        elif self._read_paused:
            self._resume_reading()

    def _pause_reading(self) -> None:
        if not self._read_paused and not self._transport.is_closing():
            self._read_paused = True
            self._transport.pause_reading()

    def _resume_reading(self) -> None:
        if self._read_paused:
            self._read_paused = False
            self._transport.resume_reading()

    # --- answers, and the end ---

    def _flushed(self) -> None:
        if self._requests.are_pending:
            self._go_on()
        elif self._closing:
            self._settle()

    def _stalled(self) -> None:
        if self._has_sent and not self._is_clogged:
            self.pause_writing()  # It is still writing its pipeline.
        else:
            self.cut_off("stopped reading responses for too long")

    def _withdrawn(self) -> None:
        self._answers.leave()
        self.cut_off("no longer has a valid API key")

    @property
    def caller(self) -> "Caller":
        return self._answers.caller

    def has_capacity(self, nbytes: int) -> bool:
        return self._answers.has_capacity(nbytes)

    def address(self, end: str = "peername") -> str:
        return address_of(self._transport, end)

    def push(self, item: ReceivedRequest | DirectReply) -> None:
        if not self._closing and not self._lost:
            self._requests.parsed.append(item)
            self._gateway.flush_later(self._answers)  # Requests run after a flush.

    def send(self, frame: bytes, *, needs_room: bool) -> bool:
        return self._answers.interpose(frame, needs_room=needs_room)

    @property
    def is_behind(self) -> bool:
        return self._read_paused or has_send_queue(self._transport)

    @property
    def is_gone(self) -> bool:
        return self._answers.is_gone or (self._read_paused and has_hung_up(self._transport))

    def unread_input(self) -> int | None:
        if self._answers.is_gone or has_hung_up(self._transport):
            return None
        return receive_queue_bytes(self._transport)

    def output_bytes(self) -> int:
        return self._answers.output_bytes

    def acknowledged_bytes(self) -> int:
        if self._transport.is_closing():
            return 0
        return self._answers.sent_bytes - send_queue_bytes(self._transport)

    def seen(self) -> ConnectionInfo:
        protocol, library, name = self._requests.handler.introduce()
        return ConnectionInfo(
            "unknown" if self._is_new else protocol,
            library,
            name,
            self.address(),
            self._answers.unanswered,
            len(self._answers.blocked),
            self._transport.get_write_buffer_size(),
            self.caller.key_name,
        )

    def close(self) -> None:
        """Closes after all running requests are answered, and starts no others."""
        self._drop_requests()
        self._pause_reading()
        self._closing = True
        if self._pusher is not None or self._requests.serial is not None:
            self._answers.stop_blocking()
        else:
            self._answers.stop_taking()
        if not self._answers.unanswered and not self._requests.are_pending:
            self._close_transport()

    def evict(self, is_lost: "Callable[[int], bool]") -> None:
        """Redis clients have rules of their own, and Flo's client knows the other nodes. An SDK
        without a long poll stays: it retries a refused call, but may not reconnect."""
        answers = self._answers
        if self._closing or self._requests.serial is not None:
            return
        if self._pusher is None:
            if answers.blocked and answers.needs_other_node(is_lost):
                self.abort()  # An empty response would tell of a timeout that has not passed.
        elif answers.unanswered > len(answers.blocked) or answers.needs_other_node(is_lost):
            self.close()

    def abort(self) -> None:
        """Disconnects at once."""
        self._transport.abort()

    def _end(self) -> None:
        """Closes after the last response. A refused client gets time to read the reason.

        If the node closed while the client still sends, the kernel would reset the connection and
        discard the response. So the node reads and drops input for a moment, until the client
        stops.
        """
        if self._linger_timer is not None:
            return
        may_linger = self._refused and self._transport.can_write_eof()
        if not may_linger or not self._gateway.may_linger(self):
            self._close_transport()
            return
        has_unsent = self._transport.get_write_buffer_size() > 0
        end = self._linger_until_sent if has_unsent else self.abort
        self._linger(self._gateway.limits.connection_close_s, end)

    def _linger_until_sent(self) -> None:
        """The client is still reading earlier responses. If it stops, the stall time applies."""
        gateway = self._gateway
        end = self._linger_until_sent if self._transport.get_write_buffer_size() else self.abort
        self._linger_timer = gateway.loop.call_later(gateway.limits.connection_close_s, end)

    def _linger(self, seconds: float, end: "Callable[[], None]") -> None:
        self._linger_timer = self._gateway.loop.call_later(seconds, end)
        try:
            self._transport.write_eof()
        except OSError:  # The client has reset the connection.
            self._transport.abort()
        else:
            self._resume_reading()

    def _close_transport(self) -> None:
        """Closes the connection after everything that is written has been sent.

        A reset could discard a recent delivery, as described in `_end`. So a stopping node lets
        the client close first.
        """
        gateway, transport, answers = self._gateway, self._transport, self._answers
        answers.finish()
        farewell = b"" if self._pusher is None else self._pusher.farewell()
        is_open = self._linger_timer is None and not transport.is_closing()
        if farewell and is_open:
            transport.write(farewell)
        if gateway.is_stopping and is_open and not answers.is_gone:
            left_s = answers.delivered_at + gateway.limits.connection_close_s - gateway.loop.time()
            if left_s > 0 and transport.can_write_eof():
                self._linger(left_s, self._close_now)
                return
        self._close_now()

    def _close_now(self) -> None:
        self._note_orderly_close()
        self._transport.close()

    def _fell_silent(self) -> None:
        if self._read_paused:
            self._answers.expect_again()  # It may well have sent something.
        else:
            self.cut_off(f"sent nothing for {SILENCE_MAX_S:g} s while it waited for a response")

    def cut_off(self, why: str) -> None:
        if not self._lost:
            logger.warning("client %s disconnected: it %s", self.address(), why)
            self._transport.abort()
