"""The calls that this node relays between two peers whose own link is cut.

A relay only passes messages on. Retries, deadlines and sessions stay with the call's origin.
"""

from collections.abc import Callable
from typing import NamedTuple, cast

from cluster.raft.types import NodeId
from cluster.routing import messages
from cluster.routing.routes import RelayRoutes


class _RelayedCall(NamedTuple):
    origin: NodeId
    origin_id: int
    target: NodeId
    partition: int
    is_read: bool
    blocks: bool


class CallRelay:
    """A call stays here until it is answered or cancelled, or one of its links is lost. So the
    limits of the origins bound the number."""

    def __init__(
        self, routes: RelayRoutes, send: messages.Send, has_capacity: Callable[[NodeId], bool]
    ) -> None:
        self._routes = routes
        self._send = send
        self._has_capacity = has_capacity
        self._last_id = 0
        self._calls: dict[int, _RelayedCall] = {}
        self._ids: dict[tuple[NodeId, int], int] = {}
        """The keys of `_calls`, by the origin and its id of the call."""

    def __len__(self) -> int:
        return len(self._calls)

    def pass_call(self, origin: NodeId, target: NodeId, call: list[object]) -> None:
        """`call` is a well-formed FORWARD message."""
        partition, origin_id, mode = cast(list[int], call[1:4])
        is_read = mode in (messages.READ, messages.STALE)
        blocks = mode in (messages.WAIT, messages.WAIT_AGAIN)
        passed = _RelayedCall(origin, origin_id, target, partition, is_read, blocks)
        token = self._routes.tokens.get(origin)
        if token is not None and target in self._routes.offered and self._has_capacity(target):
            self._last_id -= 1
            onward: list[object] = [messages.FORWARD, partition, self._last_id, *call[3:]]
            if self._send(target, [messages.RELAYED, token, origin_id, onward]):
                self._calls[self._last_id] = passed
                self._ids[origin, origin_id] = self._last_id
                return
        self._reply(passed, messages.NOT_LEADER, 0)

    def pass_reply(self, target: NodeId, call_id: int, kind: object, content: object) -> None:
        passed = self._calls.get(call_id)
        if passed is None or passed.target != target:
            return
        if kind != messages.ARGUMENTS:
            self._remove(call_id)
        if passed.is_read and not self._has_capacity(passed.origin):
            self._reply(passed, messages.UNKNOWN, 0)  # The origin asks again a little later.
        else:
            self._reply(passed, kind, content)

    def pass_end(self, origin: NodeId, origin_id: int, kind: object) -> None:
        """Passes a FORWARD_STOP or FORWARD_CANCEL on, unless the call was answered meanwhile."""
        call_id = self._ids.get((origin, origin_id))
        if call_id is not None:
            is_over = kind == messages.FORWARD_CANCEL
            passed = self._remove(call_id) if is_over else self._calls[call_id]
            self._send(passed.target, [kind, passed.partition, call_id])

    def peer_lost(self, node: NodeId) -> None:
        """Tells the other end of each call what it would conclude from a lost link of its own."""
        for call_id, passed in list(self._calls.items()):
            if passed.origin == node:
                self.pass_end(node, passed.origin_id, messages.FORWARD_CANCEL)
            elif passed.target == node:
                self.pass_reply(node, call_id, messages.UNKNOWN, 0)

    def origin_silent(self, origin: NodeId) -> None:
        """Ends its blocked calls: the target hears only this node, and would go on serving them."""
        for passed in list(self._calls.values()):
            if passed.origin == origin and passed.blocks:
                self.pass_end(origin, passed.origin_id, messages.FORWARD_CANCEL)
                self._reply(passed, messages.UNKNOWN, 0)

    def _remove(self, call_id: int) -> _RelayedCall:
        passed = self._calls.pop(call_id)
        self._ids.pop((passed.origin, passed.origin_id), None)
        return passed

    def _reply(self, passed: _RelayedCall, kind: object, content: object) -> None:
        head: list[object] = [messages.FORWARD_REPLY, passed.partition, passed.origin_id]
        self._send(passed.origin, [*head, kind, content])
