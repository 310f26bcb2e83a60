"""How many bytes of earlier versions each key of a namespace may keep.

META has a row for the partition's default, if its cluster was founded at a level that knows any,
and one for each namespace that was given a bound. Where there is neither, a key keeps its last 64
versions of any size, as in the first releases.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING

from cluster.primitives.kv.retained_versions import RING, UNIT_BYTES
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

DEFAULT_BYTES = RING * UNIT_BYTES
"""The bound in new clusters: 64 KiB."""
NAMED_MAX = 1000
"""Namespaces with a bound of their own."""
COUNTED_BYTES_MAX = 4 << 20
"""How much of histories from before a bound one log entry reads, to count them."""

_HEAD = b"history"
_NAMED = _HEAD + b"\x00"
_DEFAULT = Struct("<QB")  # bytes, whether all versions here were counted from the beginning
_BYTES = Struct("<Q")


class HistoryLimits:
    """The bounds of one partition."""

    __slots__ = ("all_counted", "default", "named", "room")

    def __init__(self) -> None:
        self.default: int | None = None
        self.named: dict[bytes, int] = {}
        self.all_counted = False
        """Whether nothing was written here before there were bounds. A key without a count then has
        small versions only; elsewhere nobody knows."""
        self.room = COUNTED_BYTES_MAX
        """Bytes of earlier versions that the present entry may still read to count them."""

    def load(self, txn: ReadTransaction) -> None:
        """Reloads everything from the store. Raises `CorruptState`."""
        self.default, self.all_counted = None, False
        self.named = {}
        for key, row in txn.scan(Table.META, _HEAD):
            if not key.startswith(_HEAD):
                return
            body = unseal(Table.META, key, row)
            if key == _HEAD:
                nbytes, all_counted = _DEFAULT.unpack(body)
                self.default, self.all_counted = nbytes, all_counted > 0
            else:
                self.named[key[len(_NAMED) :]] = _BYTES.unpack(body)[0]

    def limit_of(self, full: bytes) -> int | None:
        """The bound for a full key; None: 64 versions of any size."""
        if self.named:
            return self.named.get(full[: full.index(0)], self.default)
        return self.default

    def found(self, txn: WriteTransaction, *, is_empty: bool) -> None:
        """Sets the default of a new cluster. `is_empty`: nothing was written before."""
        self.default, self.all_counted = DEFAULT_BYTES, is_empty
        txn.put(Table.META, _HEAD, seal(_HEAD, _DEFAULT.pack(DEFAULT_BYTES, is_empty)))

    def set(self, txn: WriteTransaction, namespace: bytes, nbytes: int) -> bool:
        """Sets the bound of a namespace; false if too many have one."""
        if namespace not in self.named and len(self.named) >= NAMED_MAX:
            return False
        self.named[namespace] = nbytes
        key = _NAMED + namespace
        txn.put(Table.META, key, seal(key, _BYTES.pack(nbytes)))
        return True
