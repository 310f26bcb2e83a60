"""Cursors of scans: the last key itself, or a reference to it if the key is too long for the
protocol. In v1 every key fits; v2 allows 64 bytes.
"""

from collections.abc import Callable
from struct import Struct

from cluster.gate.refusals import malformed
from cluster.routing.cursor_cache import NODE_BITS, CursorCache, ScanPosition
from flo.wire.kv.scan import AFTER_KEY
from flo.wire.status import Refusal

_NAME = b"n"
_NAMED = Struct("<HQ")
"""The issuer, and the rest of a kept cursor."""
_ALL_PARTITIONS = -1
_MALFORMED = malformed("the scan cursor is malformed: pass the previous page's cursor unchanged")
_EXPIRED = malformed("the scan cursor has expired: start the scan again")


class ScanCursors:
    """Makes and resolves the cursors of one node."""

    def __init__(self, kept: CursorCache) -> None:
        self._kept = kept

    def make(self, namespace: bytes, last_key: bytes, bytes_max: int) -> bytes:
        """A cursor of at most `bytes_max` bytes that continues after `last_key`."""
        if len(AFTER_KEY) + len(last_key) <= bytes_max:
            return AFTER_KEY + last_key
        cursor = self._kept.make(ScanPosition(namespace, _ALL_PARTITIONS, last_key))
        number, node_id = divmod(cursor, 1 << NODE_BITS)
        return _NAME + _NAMED.pack(node_id, number)

    def resolve(
        self,
        namespace: bytes,
        cursor: bytes,
        go_on: Callable[[bytes], None],
        refuse: Callable[[Refusal], None],
    ) -> None:
        """Calls one of the two, now or later: `go_on` with the key to continue after, b"" for the
        start."""
        if not cursor or cursor[:1] == AFTER_KEY:
            go_on(cursor[1:])
            return
        if cursor[:1] != _NAME or len(cursor) != 1 + _NAMED.size:
            refuse(_MALFORMED)
            return
        node_id, number = _NAMED.unpack_from(cursor, 1)
        # Nodes before level 19 gave larger numbers, which only they know.
        kept = (number << NODE_BITS | node_id) % (1 << 64)

        def look_up() -> None:
            place = self._kept.find(kept)
            if place is None or place[:2] != (namespace, _ALL_PARTITIONS):
                refuse(_EXPIRED)  # A scan returns no key twice, so it cannot begin again itself.
            else:
                go_on(place.after)

        if not self._kept.fetch(kept, look_up):
            look_up()
