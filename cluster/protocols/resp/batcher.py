"""Joins the single commands that different clients send before the node's next turn.

They share a call, a place in the node's session and a stored result, as those of a pipeline do.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.gate.refusals import CLIENT_LEFT
from cluster.gate.request import ClientRequest
from cluster.peers.packing import array_header
from cluster.primitives.redis.running import joined_header
from cluster.protocols.resp.in_flight import InFlightRequests, PendingRequest, RequestBatch
from cluster.routing.calls import Call
from flo.wire.messages.redis import ATOMIC, RedisRead, RedisReplies, RedisWrite
from flo.wire.status import Ran, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.admission import AdmissionControl
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest

JOINED_MAX: Final = 128
JOINED_BYTES_MAX: Final = 2048
"""Of each command."""
_ONE: Final = 0x91
"""The first byte of a msgpack array with one item."""
_new_tuple: Final = tuple.__new__

_Kind: TypeAlias = tuple[bool, bytes, int, int]
"""Whether it writes, namespace, partition, flags."""


class CommandBatcher:
    """Runs the requests of RESP handlers. Implements `RequestRunner`."""

    def __init__(
        self,
        router: RequestRunner,
        call_soon: Callable[[Callable[[], None]], object],
        in_flight: InFlightRequests,
    ) -> None:
        self._router = router
        self._call_soon = call_soon
        self._in_flight = in_flight
        self._groups: dict[_Kind, RequestBatch] = {}

    @property
    def admission(self) -> AdmissionControl:
        return self._router.admission

    def count_waiting(self) -> int:
        """The commands that further ones could still join."""
        return sum([len(group.asks) for group in self._groups.values()])

    def run(self, client_request: ClientRequest, done: DoneCallback) -> BlockingRequest | None:
        body: Any = client_request.body  # A cast would be a call.
        writes = type(body) is RedisWrite
        if not (writes or type(body) is RedisRead) or client_request.context is not None:
            if not isinstance(client_request, PendingRequest):
                return self._router.run(client_request, done)
            self._run_alone(client_request, done)
            return None
        flags: int = body[2]
        packed: bytes = body[3]
        if flags & ATOMIC or packed[0] != _ONE or len(packed) > JOINED_BYTES_MAX:
            self._run_alone(client_request, done)
            return None
        kind: _Kind = (writes, body[0], body[1], flags)
        group = self._groups.get(kind)
        if group is None:
            if not self._groups:
                self._call_soon(self._send_all)
            self._groups[kind] = RequestBatch(self._in_flight, client_request, done)
            return None
        group.asks.append(client_request)
        group.callbacks.append(done)
        if len(group.asks) == JOINED_MAX:
            self._send(kind, self._groups.pop(kind))
        return None

    def _send_all(self) -> None:
        groups, self._groups = self._groups, {}
        for kind, group in groups.items():
            self._send(kind, group)

    def _send(self, kind: _Kind, group: RequestBatch) -> None:
        if len(group.asks) == 1:
            self._start(group, group.asks[0])
            return
        parts = [array_header(len(group.asks)) if kind[0] else joined_header(len(group.asks))]
        for client_request in group.asks:
            single: Any = client_request.body
            packed: bytes = single[3]
            parts.append(packed[1:])
        fields = (kind[1], kind[2], kind[3], b"".join(parts))
        body = RedisWrite(*fields) if kind[0] else RedisRead(*fields)
        self._start(group, ClientRequest(body, None, group.asks[0].protocol_limits))

    def _start(self, group: RequestBatch, client_request: ClientRequest) -> None:
        call: object = self._router.run(client_request, partial(self._answer, group))
        if isinstance(call, Call) and not call.finished:
            self._in_flight.add(group, call)

    def _answer(self, group: RequestBatch, answer: Answer) -> None:
        self._in_flight.remove(group)
        if len(group.asks) == 1:
            group.callbacks[0](answer)
            return
        replies = answer.replies if isinstance(answer, RedisReplies) else None
        if group.is_withdrawn and isinstance(answer, Refusal) and answer.ran == Ran.NO:
            replies = ()  # The other clients still wait.
        for place, done in enumerate(group.callbacks):
            if replies is None:
                done(answer)
            elif place < len(replies):
                done(_new_tuple(RedisReplies, (replies[place : place + 1],)))
            else:
                # Put off behind a large command. Joined again, it could meet the next one.
                self._call_soon(partial(self._run_alone, group.asks[place], done))

    def _run_alone(self, client_request: ClientRequest, done: DoneCallback) -> None:
        if isinstance(client_request, PendingRequest) and client_request.is_abandoned:
            done(CLIENT_LEFT)
        else:
            self._start(RequestBatch(self._in_flight, client_request, done), client_request)
