"""Calls that have no route for now: their partition has no leader, or the link to it no room."""

from typing import Final

from cluster.routing.calls import Call

_NONE: Final[list[Call]] = []


class Parked:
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

    def send_back(self, partition: int, now: float) -> None:
        """Refuses the calls that may succeed at another node."""
        for call in list(self.calls.get(partition, _NONE)):
            # A repeated dequeue would be another one, so its lost answer is waited for.
            if now > call.alone_until and not (call.waits and call.ambiguous):
                call.expire()
