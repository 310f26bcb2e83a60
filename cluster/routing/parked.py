"""Calls that have no route for now: their partition has no leader, or the link to it no
capacity."""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.routing.calls import Call

_NONE: Final[list[Call]] = []
_LOST_ANSWER_S: Final = 3.0
"""How long a blocking call waits for a lost response. Unless the client has sent a session, only
this node can get that. What it has leased comes back when the lease ends. What it has consumed
would not, so such a call waits for all of its time."""


class ParkedCalls:
    """By partition, oldest first. A call that ends stays until its partition's next `take`."""

    __slots__ = ("calls",)

    def __init__(self) -> None:
        self.calls: dict[int, list[Call]] = {}
        """Only partitions with calls, so that a tick costs nothing without any."""

    def add(self, call: Call) -> None:
        self.calls.setdefault(call.partition, []).append(call)

    def count(self, partition: int) -> int:
        return len(self.calls.get(partition, _NONE))

    def take(self, partition: int, most: int) -> list[Call]:
        """Removes the oldest calls that have not ended."""
        calls = [call for call in self.calls.pop(partition, _NONE) if not call.finished]
        if len(calls) > most:
            self.calls[partition] = calls[most:]
        return calls[:most]

    def send_back(self, partition: int, now: float, consumes: Callable[[Call], bool]) -> None:
        """Refuses the calls that may succeed at another node."""
        for call in list(self.calls.get(partition, _NONE)):
            if not (call.waits and call.ambiguous):
                if now > call.alone_until:
                    call.expire()
            elif call.may_wait_elsewhere and now > call.lost_at + _LOST_ANSWER_S:
                if call.node_session is not None and consumes(call):
                    call.lost_at = inf
                else:
                    call.expire()
