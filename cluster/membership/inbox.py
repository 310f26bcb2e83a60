"""Limits the messages of peers that one pass of the event loop handles.

One poll can bring thousands of forwarded calls and answers from each peer. Handled at once, they
would delay the tick, and with it the node heartbeats, by a time that grows with the number of
nodes.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.raft.types import NodeId

PASS_MESSAGES: Final = 2048
"""Of all peers; they take about 15 ms."""
WAITING_MAX: Final = 32_768
"""Of one peer: four times the calls and answers that its default limits allow. The excess is
handled at once, which slows down the reading of its connection."""
_PORTION: Final = 128


class PeerMessageQueue:
    """Each peer's messages keep their order, so waiting here is like a delay in the network."""

    def __init__(
        self,
        handle: Callable[[NodeId, list[object]], None],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        self._handle = handle
        self._call_soon = call_soon
        self._room = PASS_MESSAGES
        self._waiting: dict[NodeId, deque[list[object]]] = {}
        """The first peer has the next turn."""
        self._is_scheduled = False

    def add(self, node: NodeId, messages: list[list[object]]) -> None:
        """Handles them now if this pass has capacity, else in later ones."""
        handle = self._handle
        if len(messages) <= self._room and node not in self._waiting:
            self._room -= len(messages)
            for message in messages:
                handle(node, message)
            return
        queue = self._waiting.setdefault(node, deque())
        queue.extend(messages)
        self._schedule()
        while len(queue) > WAITING_MAX:
            handle(node, queue.popleft())

    def forget(self, node: NodeId) -> None:
        """Drops what has come over a lost link: a response must not leave over the next one."""
        queue = self._waiting.pop(node, None)
        if queue is not None:
            queue.clear()

    def tick(self) -> None:
        """Renews the capacity, so that a node without a backlog never postpones a message."""
        if not self._is_scheduled:
            self._room = PASS_MESSAGES

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._next_pass)

    def _next_pass(self) -> None:
        self._is_scheduled = False
        self._room = PASS_MESSAGES
        try:
            while self._waiting and self._room:
                self._run_portion(next(iter(self._waiting)))
        finally:
            if self._waiting:
                self._schedule()

    def _run_portion(self, node: NodeId) -> None:
        handle, queue = self._handle, self._waiting.pop(node)
        self._waiting[node] = queue
        end = max(0, self._room - _PORTION)
        while queue and self._room > end:
            self._room -= 1
            handle(node, queue.popleft())
        if not queue:
            self.forget(node)
