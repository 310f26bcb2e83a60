"""Cursors of scans: the last key itself, or a reference to it if the key is too long for the
protocol.

In v1 every key fits, so any node can continue the scan. v2 allows 64 bytes: longer keys are kept on
this node, limited in number and time, and the cursor names the node.
"""

from collections import OrderedDict
from random import Random
from struct import Struct

from cluster.raft.types import NodeId
from cluster.util.clock import Clock

_KEY = b"k"
_NAME = b"n"
_NAMED = Struct("<HQ")

KEPT_MAX = 10_000
KEPT_S = 300.0
_FIRST_BITS = 63


class CursorError(ValueError):
    """This node cannot continue the cursor; the message says why and what to do."""


class ScanCursors:
    """Makes and resolves the cursors of one node."""

    def __init__(self, node_id: NodeId, clock: Clock, rng: Random) -> None:
        self._node_id = node_id
        self._clock = clock
        self._kept: OrderedDict[int, tuple[float, bytes, bytes]] = OrderedDict()
        # If numbers started over after a restart, an old cursor could match a new one of another
        # scan.
        self._next = rng.getrandbits(_FIRST_BITS)

    def make(self, namespace: bytes, last_key: bytes, bytes_max: int) -> bytes:
        """A cursor of at most `bytes_max` bytes that continues after `last_key`."""
        if len(_KEY) + len(last_key) <= bytes_max:
            return _KEY + last_key
        now = self._clock.monotonic()
        while self._kept and (len(self._kept) >= KEPT_MAX or self._oldest() < now - KEPT_S):
            self._kept.popitem(last=False)
        self._next += 1
        self._kept[self._next] = (now, last_key, namespace)
        return _NAME + _NAMED.pack(self._node_id, self._next)

    def resolve(self, namespace: bytes, cursor: bytes) -> bytes:
        """The key to continue after, b"" for the start. Raises CursorError."""
        if not cursor:
            return b""
        if cursor[:1] == _KEY:
            return cursor[1:]
        if cursor[:1] != _NAME or len(cursor) != 1 + _NAMED.size:
            raise CursorError("the scan cursor is malformed: pass it on as it was given")
        node_id, number = _NAMED.unpack_from(cursor, 1)
        if node_id != self._node_id:
            raise CursorError(
                f"the scan cursor is kept at node {node_id}, this is node {self._node_id}:"
                " ask that node, or start the scan again"
            )
        kept = self._kept.get(number)
        if kept is None or kept[2] != namespace:
            raise CursorError("the scan cursor has expired: start the scan again")
        return kept[1]

    def _oldest(self) -> float:
        return next(iter(self._kept.values()))[0]
