"""The first ready messages of a queue, kept decoded, so that most dequeues need no scan.

It is only a cache of rows, and may be dropped at any time.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from operator import attrgetter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.primitives.queue.messages import Message

LOADED: Final = 32
"""Messages that one scan loads at least. Each takes about 180 bytes."""
_KEPT_MAX: Final = 2 * LOADED

_key_of: Final = attrgetter("key")


class ReadyMessageCache:
    """The beginning of a queue in order of delivery.

    It must be told of all changes to the rows of QUEUE_READY.
    """

    __slots__ = ("_is_whole", "end", "first")

    def __init__(self) -> None:
        self.first: list[Message] = []
        self.end = b""
        """`first` has all messages with a lower key. The next scan begins here, so it does not pass
        the deleted rows of those that were delivered."""
        self._is_whole = False  # true if the queue has no others

    def lacks(self, count: int) -> int:
        """How many messages to load from `end` on, so that it has the first `count`."""
        if count <= len(self.first) or self._is_whole:
            return 0
        return max(count - len(self.first), LOADED)

    def extend(self, loaded: list[Message], *, is_whole: bool) -> None:
        """Adds the messages from `end` on; `is_whole` if no others follow."""
        self.first.extend(loaded)
        self._is_whole = is_whole
        if loaded:
            self.end = loaded[-1].key + b"\x00"

    def added(self, ready: Message) -> None:
        """Notes a new ready message."""
        if not self._is_whole and ready.key >= self.end:
            return
        first = self.first
        if not first or first[-1].key < ready.key:
            first.append(ready)
        else:
            insort(first, ready, key=_key_of)
        if len(first) > _KEPT_MAX:
            self.end = first[LOADED].key
            del first[LOADED:]
            self._is_whole = False

    def removed(self, ready: Message) -> None:
        """Removes a message that is no longer ready."""
        first = self.first
        if first and first[0] is ready:
            first.pop(0)
            return
        at = bisect_left(first, ready.key, key=_key_of)
        if at < len(first) and first[at].key == ready.key:
            del first[at]

    def cleared(self) -> None:
        """Empties the cache after a purge."""
        self.first = []
        self._is_whole = True
