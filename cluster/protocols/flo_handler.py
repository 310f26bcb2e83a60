"""Flo's own protocol, in both revisions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.gate.refusals import TOO_LONG_FOR_V2
from cluster.gate.request import ProtocolLimits
from cluster.protocols.connection import ClientIdentity
from cluster.protocols.handler import DirectReply, ReceivedRequest
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire import connection as wire
from flo.wire.dialects import of_settings
from flo.wire.limits import (
    V2_ANSWER_BYTES_MAX,
    V2_CURSOR_BYTES_MAX,
    V2_VALUE_BYTES_MAX,
    VALUE_BYTES_MAX_DEFAULT,
)
from flo.wire.messages.action import ActionInvoke, ActionTaskPoll
from flo.wire.registry import OPS
from flo.wire.run_terms import DATA_BYTES_MAX, LARGE_DATA_BYTES_MAX
from flo.wire.runs.action_ops import PLAIN_AWAIT, PLAIN_INVOKE

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.config.node import Limits
    from cluster.primitives.operation import Answer
    from flo.wire.codec.op import Op
    from flo.wire.status import Refusal

V1 = ProtocolLimits()
V2 = ProtocolLimits(
    answer_bytes_max=V2_ANSWER_BYTES_MAX,
    value_bytes_max=V2_VALUE_BYTES_MAX,
    cursor_bytes_max=V2_CURSOR_BYTES_MAX,
    splits_answers=True,
)


class _ResponseEncoder:
    """Encodes the response to one request."""

    __slots__ = ("detailed", "extended", "op", "request_id", "revision")

    def __init__(
        self, revision: int, request_id: int, op: Op, extended: bool, detailed: bool
    ) -> None:
        self.revision = revision
        self.request_id = request_id
        self.op = op
        self.extended = extended
        self.detailed = detailed

    def __call__(self, answer: Answer) -> bytes:
        frame = wire.encode_answer(
            self.revision,
            self.request_id,
            self.op,
            answer,
            extended=self.extended,
            detailed=self.detailed,
        )
        if self.revision == 2 and len(frame) > LARGE_BYTES and self.op.kind != "write":
            return self(TOO_LONG_FOR_V2)  # Such a client would end its connection.
        return frame


class FloHandler:
    """Implements `ProtocolHandler`."""

    __slots__ = ("_codec", "_is_plain", "_library", "_v1", "_v2", "frame_bytes_max")

    def __init__(
        self,
        limits: Limits,
        *,
        v1_append: str = "raw",
        v1_assignment: str = "caller",
        dialect: dict[int, Op] | None = None,
        name: str = "flo",
        ops: dict[int, Op] = OPS,
    ) -> None:
        """The operations of a `dialect` replace those that the two settings select. `name` and
        `ops` differ where the frames travel inside another protocol."""
        self._library: str | None = None
        self._is_plain = False
        """Whether an invocation has shown flo-js, which reads assignments without a caller."""
        longer = max(0, limits.value_bytes_max - VALUE_BYTES_MAX_DEFAULT)
        self._v1 = V1._replace(protocol=name)
        self._v2 = V2._replace(answer_bytes_max=V2_ANSWER_BYTES_MAX + longer, protocol=name)
        self.frame_bytes_max = wire.REQUEST_BYTES_MAX_DEFAULT + longer
        self._codec = wire.ServerConnection(
            max_frame_bytes=self.frame_bytes_max,
            max_value_bytes=limits.value_bytes_max,
            ops=ops,
            variants=of_settings(v1_append, v1_assignment) if dialect is None else dialect,
        )

    @property
    def buffered_bytes(self) -> int:
        return self._codec.buffered_bytes

    @property
    def is_v1_sdk(self) -> bool:
        """Whether the first request was one to which a dialect applies."""
        return self._library == "Flo SDK, protocol v1"

    def allow_large_requests(self, limits: Limits, is_allowed: Callable[[], bool]) -> None:
        """An imported row of a Redis hash has two values of the size that Redis clients may write.
        A start, a report or an imported part of a run has one of the size that runs may have."""
        of_runs = LARGE_DATA_BYTES_MAX - DATA_BYTES_MAX
        more = max(2 * (limits.redis_value_bytes_max - limits.value_bytes_max), of_runs)
        self._codec.large_import_bytes = lambda: more if is_allowed() else 0
        self._codec.large_run_bytes = lambda: of_runs if is_allowed() else 0

    def receive(self, data: bytes) -> list[ReceivedRequest | DirectReply]:
        items: list[ReceivedRequest | DirectReply] = []
        for item in self._codec.receive(data):
            if isinstance(item, wire.Rejected):
                items.append(
                    DirectReply(item.encode(), item.refusal.message if item.close else None)
                )
                continue
            revision, request_id, op, body, context = item
            # Official SDKs rely on the order of responses. Our own client matches them by their
            # ids, so one partition without a leader does not hold up its other calls.
            extended = context is not None
            detailed = context is not None and context.detailed
            if self._library is None:
                self._library = "flo" if extended else f"Flo SDK, protocol v{revision}"
            if revision == 1 and not extended:
                if isinstance(body, ActionInvoke) and body.is_plain:
                    op, self._is_plain = PLAIN_INVOKE, True
                elif self._is_plain and isinstance(body, ActionTaskPoll):
                    op = PLAIN_AWAIT
            encode = _ResponseEncoder(revision, request_id, op, extended, detailed)
            protocol_limits = self._v1 if revision == 1 else self._v2
            received = ReceivedRequest(
                body, context, protocol_limits, encode
            )  # Keywords would take a dictionary.
            received.in_order, received.request_id = not extended, request_id
            items.append(received)
        return items

    def refuse(self, refusal: Refusal) -> bytes:
        # Both revisions understand a response of the second without a request id.
        return wire.Rejected(2, 0, refusal, close=True).encode()

    def introduce(self) -> ClientIdentity:
        return ClientIdentity(self._v1.protocol, self._library)
