"""Pushes the records of streams to one client.

A subscription is a chain of blocked reads that the connection runs like the client's own requests.
So nothing is buffered for a slow client: its next read waits until it has taken the last response.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.gate.refusals import out_of_range
from cluster.primitives.stream.rows import next_id
from cluster.protocols.handler import DirectReply, ReceivedRequest
from flo.wire.codec.answers import encode_answer
from flo.wire.messages.core import CancelWait, Done
from flo.wire.messages.stream import Records, StreamId, StreamInfo, StreamInfoResult, StreamRead
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Refusal, Status

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Container

    from cluster.gate.request import ProtocolLimits
    from cluster.primitives.operation import Answer
    from cluster.protocols.handler import HandlerConnection
    from flo.wire.subscriptions import Subscribe, Unsubscribe

SUBSCRIPTIONS_MAX: Final = 256
_WAIT_MS: Final = 60_000
_AGAIN_S: Final = 0.25
"""Pause after a refused read, as during an election."""
_OWN_IDS: Final = 1 << 64
"""The ids of the reads begin above those that a client can give."""


class _Subscription:
    __slots__ = ("id", "is_held", "protocol_limits", "read", "read_id")

    def __init__(
        self, number: int, read: StreamRead, protocol_limits: ProtocolLimits, read_id: int
    ) -> None:
        self.id = number
        self.read = read
        """The next one."""
        self.protocol_limits = protocol_limits
        self.read_id = read_id
        self.is_held = False
        """Records are there, but the client would take them for the response to its request."""


class Subscriptions:
    """`message` wraps a frame for the client; `open_ids` has those of its unanswered requests."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        link: HandlerConnection,
        message: Callable[[bytes], bytes],
        open_ids: Container[int],
    ) -> None:
        self._loop = loop
        self._link = link
        self._message = message
        self._open_ids = open_ids
        self._by_id: dict[int, _Subscription] = {}
        self._made = 0

    def subscribe(self, request: ReceivedRequest, body: Subscribe) -> DirectReply | None:
        """Turns the request into one for the end of the stream, or refuses it."""
        refusal = None
        if body.id in self._by_id:
            refusal = out_of_range(f"subscription {body.id} already exists: choose another id")
        elif len(self._by_id) >= SUBSCRIPTIONS_MAX:
            refusal = out_of_range(
                f"a connection can have at most {SUBSCRIPTIONS_MAX} subscriptions"
            )
        if refusal is not None:
            return DirectReply(self._message(request.encode(refusal)))
        self._made += 1
        read = body.read._replace(wait_ms=_WAIT_MS, end=None)
        new = _Subscription(body.id, read, request.protocol_limits, _OWN_IDS + self._made)
        self._by_id[body.id] = new
        request.body = StreamInfo(read.namespace, read.stream)
        request.encode = partial(self._begin, new, request.encode)
        request.minds_room = True
        return None

    def unsubscribe(
        self, request: ReceivedRequest, body: Unsubscribe
    ) -> ReceivedRequest | DirectReply:
        ended = self._by_id.pop(body.id, None)
        answer = self._message(request.encode(Done()))
        if ended is None:
            return DirectReply(answer)
        cancel = CancelWait(ended.read_id)
        return ReceivedRequest(
            cancel, None, request.protocol_limits, lambda _: answer, in_order=False
        )

    def answered(self, request_id: int) -> None:
        """Called when no request with this id is open any more."""
        held = self._by_id.get(request_id)
        if held is not None and held.is_held:
            held.is_held = False
            self._read(held)

    def end(self) -> None:
        self._by_id.clear()

    def _begin(
        self, new: _Subscription, encode: Callable[[Answer], bytes], answer: Answer
    ) -> bytes:
        if type(answer) is Refusal:
            if self._by_id.get(new.id) is new:
                del self._by_id[new.id]
            return encode(answer)
        # The browser client also sends `tail` when it is given a start.
        start = new.read.start
        if start is None and new.read.tail:
            start = _after(cast(StreamInfoResult, answer).last)
        new.read = new.read._replace(start=start, tail=False)
        self._read(new)
        return encode(Done())

    def _read(self, each: _Subscription) -> None:
        if self._by_id.get(each.id) is each:
            self._link.push(
                ReceivedRequest(
                    each.read,
                    None,
                    each.protocol_limits,
                    partial(self._push, each),
                    in_order=False,
                    request_id=each.read_id,
                    minds_room=True,
                )
            )

    def _push(self, each: _Subscription, answer: Answer) -> bytes:
        if self._by_id.get(each.id) is not each:
            return b""
        # The connection may have presented another key since the read began.
        denied = self._link.caller.refuse(each.read)
        if denied is not None and denied.status is Status.UNAUTHORIZED:
            del self._by_id[each.id]
            return b""
        if denied is not None or type(answer) is Refusal:
            self._loop.call_later(_AGAIN_S, self._read, each)
            return b""
        records = cast(Records, answer).records
        if records and each.id in self._open_ids:
            each.is_held = True
            return b""
        frame = b""
        if records:
            frame = self._message(encode_answer(1, each.id, OP_OF_REQUEST[StreamRead], answer))
            if not self._link.has_capacity(len(frame)):
                self._loop.call_later(_AGAIN_S, self._read, each)
                return b""
            each.read = each.read._replace(start=_after(records[-1].id))
        self._read(each)
        return frame


def _after(last: StreamId) -> StreamId:
    timestamp_ms, sequence = next_id((last.timestamp_ms, last.sequence))
    return StreamId(timestamp_ms, sequence)
