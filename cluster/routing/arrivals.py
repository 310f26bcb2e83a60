"""Keeps the attempts of another node in their order, although they come over several links.

Sessions make a retry harmless only if no earlier attempt runs after it. A dequeue that found
nothing is not remembered, so its late copy would take a message for a caller who has gone. One link
keeps the order by itself; a call that was held up in a cut link, or is still blocked here, does
not.
"""

from collections.abc import Callable
from typing import Final

from cluster.raft.types import NodeId

_ORIGINS_MAX: Final = 4096
"""Each start of a peer makes another origin. The oldest are forgotten."""


class _LatestAttempt:
    __slots__ = ("call_id", "link")

    def __init__(self) -> None:
        self.call_id = 0
        self.link: NodeId = 0


class CallAttemptOrderTracker:
    """An origin is a process, known by its token; it numbers its attempts upwards. `on_moved` gets
    an origin and a link when the origin's calls begin to come over that link."""

    def __init__(self, on_moved: Callable[[int, NodeId], None]) -> None:
        self._on_moved = on_moved
        self._latest: dict[int, _LatestAttempt] = {}

    def admit(self, origin: int, call_id: int, link: NodeId) -> bool:
        """False if a later attempt of the origin has overtaken this one."""
        latest = self._latest.get(origin)
        if latest is None:
            if len(self._latest) >= _ORIGINS_MAX:
                del self._latest[next(iter(self._latest))]
            latest = self._latest[origin] = _LatestAttempt()
        if call_id < latest.call_id:
            return False
        latest.call_id = call_id
        if link != latest.link:
            latest.link = link
            self._on_moved(origin, link)
        return True
