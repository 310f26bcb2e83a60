"""Answers to one client: their order, and the limits on what the client leaves unread."""

import asyncio
import logging
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.gate.refusals import ANSWER_UNUSABLE, UNREAD_FULL
from cluster.protocols.liveness import LivenessMonitor
from cluster.protocols.sent_deliveries import DeliveryReceiptTracker, give_back, is_repeatable
from cluster.routing.calls import Call
from cluster.util.byte_budget import LARGE_BYTES
from cluster.util.memory_budget import LARGE_ANSWER_BYTES
from cluster.util.spill import spill
from flo.wire.messages import core as wire
from flo.wire.messages.access import Auth
from flo.wire.messages.core import CancelWait
from flo.wire.messages.deliveries import REPORTS, TAKES, delivers, without_deliveries
from flo.wire.messages.redis import RedisBlockingPop, RedisReplies
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.primitives.operation import Answer
    from cluster.protocols.handler import ReceivedRequest
    from cluster.protocols.owner import GatewayForResponses
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest

logger = logging.getLogger("flo.gateway")

_PROGRESS_BYTES: Final = 64 << 10
"""A client that reads less than this within the stall time is disconnected."""

_SHORT_BYTES: Final = 16 << 10
"""Each client may leave so much unread, whatever the others do."""

_SMALL: Final = frozenset((wire.Pong, wire.Done))
"""Short answers that the node gives itself; they are never refused."""


class _ResponseSlot:
    """An unanswered request and its place in the order of responses."""

    __slots__ = ("answers", "call", "frame", "is_next", "received")

    def __init__(self, answers: "ClientResponseQueue", received: "ReceivedRequest | None") -> None:
        self.answers = answers
        self.received = received
        """None if the protocol handler answered itself."""
        self.frame: bytes | None = None
        self.call: BlockingRequest | None = None
        """Set while the request is blocked."""
        self.is_next = False
        """Whether no earlier response keeps this one back."""

    def __call__(self, answer: "Answer") -> None:
        """Takes the response from the router; a bound method would be one more object."""
        answers, received = self.answers, self.received
        assert received is not None, "the protocol handler has already sent the response"
        if type(received.body) in TAKES:
            answer = answers.deliver(self, received, answer)
        elif type(received.body) is RedisBlockingPop and _has_popped(answer):
            answers.note_delivery()
        if received.context is not None and received.context.pings:
            answers.pinging -= 1
        try:
            frame = received.encode(answer)
        except Exception:
            # The partition is calling: a response that cannot be encoded must not stop it.
            logger.exception("cannot encode a response: %s", type(answer).__name__)
            frame = received.encode(ANSWER_UNUSABLE)
        is_roomy = received.minds_room or answers.has_capacity(len(frame))
        if not is_roomy and _may_be_refused(received, answer):
            frame = received.encode(UNREAD_FULL)
        self.frame = frame
        if self.call is not None:
            self.call = None
            answers.blocked.discard(self)
        answers.add(frame, in_order=received.in_order)


def _has_popped(answer: "Answer") -> bool:
    return isinstance(answer, RedisReplies) and any(answer.replies)


def _may_be_refused(received: "ReceivedRequest", answer: "Answer") -> bool:
    """Whether the request changed nothing, so that a refusal may replace its response."""
    if type(answer) is Refusal or type(answer) in _SMALL:
        return False
    return OP_OF_REQUEST[type(received.body)].kind != "write"


class ClientResponseQueue:
    """Answers of one client, in the order that its protocol requires.

    `on_flush` is called after answers were written, `on_stall` when the client has read nothing for
    too long, and `on_silence` when nothing comes from a client that promised pings.
    """

    __slots__ = (
        "_counted_bytes",
        "_flush_scheduled",
        "_gateway",
        "_given",
        "_is_large",
        "_long_writes",
        "_made_bytes",
        "_on_flush",
        "_on_stall",
        "_out_of_order",
        "_presence",
        "_ready",
        "_slots",
        "_stall_timer",
        "_taken_bytes",
        "_transport",
        "_unread",
        "_unread_max",
        "_written_bytes",
        "blocked",
        "caller",
        "delivered_at",
        "is_gone",
        "is_paused",
        "pinging",
    )

    def __init__(
        self,
        gateway: "GatewayForResponses",
        transport: asyncio.Transport,
        caller: "Caller",
        *,
        on_flush: "Callable[[], None]",
        on_stall: "Callable[[], None]",
        on_silence: "Callable[[], None]",
    ) -> None:
        self._gateway = gateway
        self.caller = caller
        self._unread = gateway.unread
        self._unread_max: int = gateway.limits.connection_unsent_bytes_max
        self._transport: asyncio.Transport | None = transport
        self._on_flush: Callable[[], None] | None = on_flush
        self._on_stall: Callable[[], None] | None = on_stall
        self._slots: list[_ResponseSlot] = []
        self._out_of_order = 0
        """Unanswered requests whose responses may leave in any order; they are not in `_slots`."""
        self._ready: list[bytes] = []
        self.blocked: set[_ResponseSlot] = set()
        self._made_bytes = 0
        """Size of responses not written yet."""
        self._counted_bytes = 0
        """Unread bytes as last reported to the gateway: unwritten answers, and written but unsent
        ones."""
        self._is_large = False
        self._long_writes: list[tuple[int, int]] = []
        """Where they begin and end. The transport frees each only after its last byte."""
        self._flush_scheduled = False
        self._stall_timer: asyncio.TimerHandle | None = None
        self._written_bytes = 0
        self._taken_bytes = 0
        """How much the client had read when the stall timer started."""
        self.is_paused = False
        """The client does not read its responses: run no more of its requests."""
        self._given = DeliveryReceiptTracker(gateway.router)
        self.delivered_at = -inf
        """When a response last delivered something that the client cannot ask for again."""
        self.is_gone = False
        """Nothing may be delivered to the client any more."""
        self.pinging = 0
        """Unanswered requests during which the client promised pings."""
        self._presence = LivenessMonitor(
            gateway.loop, is_expected=self._expects_sign, on_silence=on_silence
        )

    @property
    def unanswered(self) -> int:
        """Requests whose responses have not been written."""
        return len(self._slots) + self._out_of_order + len(self._ready)

    @property
    def output_bytes(self) -> int:
        return self._written_bytes + self._made_bytes

    @property
    def sent_bytes(self) -> int:
        """What the kernel has taken."""
        return self._written_bytes - self._unsent_bytes()

    def run(self, received: "ReceivedRequest", router: "RequestRunner") -> None:
        """Runs the next request and keeps its response."""
        slot = _ResponseSlot(self, received)
        if received.in_order:
            self._slots.append(slot)
        else:
            self._out_of_order += 1
            slot.is_next = True
        body, context = received.body, received.context
        pings = context is not None and context.pings
        if pings:
            self.pinging += 1
            self._presence.watch()
        received.caller = caller = self.caller
        refusal = caller.refuse(body)
        if refusal is not None:
            slot(refusal)
            return
        if type(body) is CancelWait:
            self.stop_blocking(body.request_id)
            slot(wire.Done())
            return
        if self._given.held:
            for held in self._given.held.values():
                held.settled(body)
        if not pings and self.blocked and received.in_order and type(body) in REPORTS:
            # The response to this one must follow that of the blocked request.
            self.stop_taking()
        elif self.blocked and type(body) is Auth:
            self.stop_blocking()  # Or they would outlast a withdrawal of the former key.
        call = router.run(received, slot)
        if call is not None and slot.frame is None:
            slot.call = call
            self.blocked.add(slot)

    def stop_blocking(self, request_id: int | None = None) -> None:
        """Unblocks one blocked request, or all, as if their wait had timed out."""
        for slot in list(self.blocked):
            received, call = slot.received, slot.call
            if call is None or received is None:
                continue
            if request_id is None or received.request_id == request_id:
                call.stop_waiting()

    def stop_taking(self) -> None:
        """Unblocks the takes of a client that sends no pings, and so cannot be sent away."""
        for slot in list(self.blocked):
            received, call = slot.received, slot.call
            if call is None or received is None or type(received.body) not in TAKES:
                continue
            if received.context is None or not received.context.pings:
                call.stop_waiting()

    def needs_other_node(self, is_lost: "Callable[[int], bool]") -> bool:
        """Whether a request waits in vain. Flo's client sends a context, and moves by itself."""
        for slot in [*self._slots, *self.blocked]:
            received, call = slot.received, slot.call
            if slot.frame is not None or received is None or received.context is not None:
                continue
            if not isinstance(call, Call) or is_lost(call.partition):
                return True
        return False

    def note_delivery(self) -> None:
        self.delivered_at = self._gateway.loop.time()

    def deliver(
        self, slot: _ResponseSlot, received: "ReceivedRequest", answer: "Answer"
    ) -> "Answer":
        """Notes what a response delivers. If the client is gone, returns it to where it came from,
        and the response is that there was nothing."""
        if is_repeatable(received):
            return answer
        if self.is_gone:
            taken = give_back(self._gateway.router, received.body, answer, received.context)
            return without_deliveries(answer) if taken else answer
        if delivers(answer):
            self.note_delivery()
        context = received.context
        is_heard = context is None or not context.pings or self._presence.is_sure
        self._given.add(slot, received.body, answer, context, is_heard=is_heard)
        return answer

    def heard(self) -> None:
        """Called when something arrived from the client."""
        if self.pinging or self._given.unsure:
            self._presence.heard()
            self._given.heard()
            self._note_sent()

    def expect_again(self) -> None:
        """Starts the time anew in which the client must send something."""
        self._presence.watch()

    def leave(self) -> None:
        """The client sends nothing more, and has probably disconnected."""
        self.is_gone = True
        self.stop_blocking()

    def reply(self, answer: bytes) -> None:
        """Answers bytes that are no request, in their place in the order."""
        slot = _ResponseSlot(self, None)
        slot.frame = answer
        self._slots.append(slot)
        self.add(answer, in_order=True)

    def interpose(self, frame: bytes, *, needs_room: bool) -> bool:
        """See `HandlerConnection.send`."""
        if needs_room and not self._has_share(len(frame)):
            return False
        self._take_made()
        self._out_of_order += 1
        self.add(frame, in_order=False)
        return True

    def _take_made(self) -> None:
        """Moves the responses that no earlier one keeps back to those that are ready."""
        count = 0
        for slot in self._slots:
            if slot.frame is None:
                break
            self._ready.append(slot.frame)
            slot.is_next = True
            count += 1
        del self._slots[:count]

    def _has_share(self, nbytes: int) -> bool:
        """A client may leave as much unread as all still have capacity for. So the slowest are
        refused first, and some capacity stays for the others."""
        if not self.has_capacity(nbytes):
            return False
        if (
            self._is_large
            or nbytes > LARGE_ANSWER_BYTES
            or self._unread.has(self._counted_bytes + nbytes)
        ):
            return True
        self.count()
        return self._gateway.has_capacity(self._counted_bytes + nbytes)

    def has_capacity(self, nbytes: int) -> bool:
        """Whether a response of this length may be buffered until the client reads it."""
        if nbytes <= LARGE_ANSWER_BYTES:
            return self.has_spare(nbytes)
        self.count()
        is_alone = self._counted_bytes <= LARGE_ANSWER_BYTES
        fits = is_alone or self._counted_bytes + nbytes <= self._unread_max
        return fits and self._unread.has_large(nbytes)

    def has_spare(self, nbytes: int) -> bool:
        """The same for ordinary answers of this length in all."""
        most = self._unread_max
        if self._counted_bytes + nbytes > most:
            self.count()
            if self._counted_bytes + nbytes > most:
                return False
        unread = self._unread
        if unread.taken + nbytes <= unread.bytes_max or self._gateway.has_capacity(nbytes):
            return True
        return self._counted_bytes + nbytes <= _SHORT_BYTES

    def add(self, frame: bytes, *, in_order: bool) -> None:
        """Adds a response; it is written at the end of the turn, or of the event loop's pass."""
        if self._transport is None:
            return
        if not in_order:
            self._out_of_order -= 1
            self._ready.append(frame)
        nbytes = len(frame)
        self._made_bytes += nbytes
        if self._is_large or nbytes > LARGE_ANSWER_BYTES:
            self._count_as(self._counted_bytes + nbytes, is_large=True)
        else:
            self._counted_bytes += nbytes
            self._unread.taken += nbytes
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._gateway.flush_later(self)

    def flush(self) -> None:
        """Writes all responses whose turn has come."""
        self._flush_scheduled = False
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if self._slots:
            self._take_made()
        frames, self._ready = self._ready, []
        if frames:
            data = b"".join(frames)
            self._written_bytes += len(data)
            self._made_bytes -= len(data)
            transport.write(data if len(data) <= LARGE_BYTES else self._note_long(data))
            self.count()
            if self._given.unsure:
                self._given.written(self._written_bytes)
                if self._unsent_bytes():  # uvloop may write at the end of this pass.
                    self._gateway.loop.call_soon(self._note_sent)
                else:
                    self._note_sent()
        if self._on_flush is not None:
            self._on_flush()

    def _note_long(self, data: bytes) -> bytes | memoryview:
        """The reply to a write cannot be refused. Beyond the budget, it waits in a file."""
        self._long_writes.append((self._written_bytes - len(data), self._written_bytes))
        unread = self._unread
        taken = unread.large_taken if self._is_large else unread.taken
        if taken <= max(unread.bytes_max, self._counted_bytes):
            return data
        spilled = spill([data], self._gateway.router.admission.memory.spill_folder)
        return data if spilled is None else spilled

    def _sent_but_held(self) -> int:
        sent, writes = self._written_bytes - self._unsent_bytes(), self._long_writes
        # The transport does not report the sending of its last few bytes.
        while writes and writes[0][1] <= sent + _PROGRESS_BYTES:
            del writes[0]
        return max(0, sent - writes[0][0]) if writes else 0

    def count(self) -> bool:
        """Reports the number of unread bytes to the gateway; false if there are none."""
        transport, waits = self._transport, self._made_bytes
        if transport is not None:
            waits += transport.get_write_buffer_size()
        if self._long_writes:
            waits += self._sent_but_held()
        if self._is_large:
            self._count_as(waits, is_large=waits > _PROGRESS_BYTES)
        else:
            self._unread.taken += waits - self._counted_bytes
            self._counted_bytes = waits
        return waits > 0

    def _count_as(self, nbytes: int, *, is_large: bool) -> None:
        unread = self._unread
        if self._is_large:
            unread.large_taken -= self._counted_bytes
        else:
            unread.taken -= self._counted_bytes
        self._counted_bytes, self._is_large = nbytes, is_large
        if is_large:
            unread.large_taken += nbytes
        else:
            unread.taken += nbytes

    def pause(self) -> None:
        """Called when the socket's write buffer is full: the client does not read."""
        self.is_paused = True
        self._watch_stall()

    def resume(self) -> None:
        """Called when the client has read nearly everything."""
        self.is_paused = False
        self._cancel_timer()
        self.count()

    def finish(self) -> None:
        """The node closes the connection, and still sends what is written: nothing of it may go
        back."""
        if self._gateway.is_stopping:
            self._given.heard()  # The node reads nothing more, so silence says nothing.
        self._given.sent(self._written_bytes)

    def lose(self) -> None:
        """Unblocks requests of a disconnected client, and drops all responses. What they deliver
        goes back."""
        if self._gateway.is_stopping:
            self._given.heard()  # As in `finish`.
        self._given.sent(self._written_bytes - self._unsent_bytes())
        self.detach()
        self.leave()
        self._given.lost(is_stopping=self._gateway.is_stopping)
        self._slots.clear()
        self._ready.clear()
        self._made_bytes = 0
        self.count()
        self._cancel_timer()

    def detach(self) -> None:
        """Drops the transport and the callbacks. These form reference cycles with the connection,
        which a node's garbage collector may not visit for hours."""
        self._transport = self._on_flush = self._on_stall = None
        self._presence.end()

    def _expects_sign(self) -> bool:
        return self.pinging > 0 or self._given.awaits_sign

    def _note_sent(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._given.sent(self._written_bytes - self._unsent_bytes())

    def _unsent_bytes(self) -> int:
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def _watch_stall(self) -> None:
        self._taken_bytes = self._written_bytes - self._unsent_bytes()
        self._stall_timer = self._gateway.loop.call_later(
            self._gateway.limits.connection_stall_s, self._check_stall
        )

    def _check_stall(self) -> None:
        taken_bytes = self._written_bytes - self._unsent_bytes()
        if taken_bytes - self._taken_bytes >= _PROGRESS_BYTES:
            self._watch_stall()
        elif self._on_stall is not None:
            self._on_stall()

    def _cancel_timer(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
            self._stall_timer = None
