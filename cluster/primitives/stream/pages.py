"""How many records fit in a response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.primitives.stream.rows import Id, RecordRow

_COUNT_BYTES: Final = 4
_OVERHEAD_BYTES: Final = 34
"""Bytes of a record in a response, beside its headers, payload and the name of its stream."""


class PageBudget:
    """The space in one response: for as many records as fit, but at least one.

    The size of a record is that of its headers and payload.
    """

    __slots__ = ("_is_empty", "_left", "_max_bytes", "_overhead")

    def __init__(self, name: bytes, max_bytes: int, page_bytes: int) -> None:
        self._overhead = _OVERHEAD_BYTES + len(name)
        self._max_bytes = max_bytes - _COUNT_BYTES
        self._left = min(max_bytes, page_bytes) - _COUNT_BYTES
        self._is_empty = True

    def fits(self, size: int) -> bool:
        """Whether a record fits in a response to this client at all."""
        return self._overhead + size <= self._max_bytes

    def take(self, size: int) -> bool:
        """Takes the space for a record; false when it does not fit."""
        self._left -= self._overhead + size
        if self._left < 0 and not self._is_empty:
            return False
        self._is_empty = False
        return True

    def take_all(self, count: int, size: int) -> bool:
        """Takes the space for `count` records of this total size, or none if it is too little."""
        left = self._left - count * self._overhead - size
        if left < 0:
            return False
        self._left, self._is_empty = left, False
        return True

    def refusal(self, of: Id, size: int) -> bytes | None:
        """The error message if a record does not fit at all; else None."""
        if self.fits(size):
            return None
        return (
            f"record {of[0]}-{of[1]} has {size} bytes, more than an answer to this client holds"
            f" ({self._max_bytes}): read it with a client of protocol version 1"
        ).encode()


class RecordPage(PageBudget):
    """The records of one response."""

    __slots__ = ("rows",)

    def __init__(self, name: bytes, max_bytes: int, page_bytes: int) -> None:
        super().__init__(name, max_bytes, page_bytes)
        self.rows: list[RecordRow] = []

    def add(self, row: RecordRow) -> bool:
        """Adds a record; false when it does not fit."""
        if not self.take(len(row.headers) + len(row.payload)):
            return False
        self.rows.append(row)
        return True

    @property
    def refused(self) -> bytes | None:
        """The error message when not even the first record fits; else None."""
        if not self.rows:
            return None
        first = self.rows[0]
        return self.refusal(first.id, len(first.headers) + len(first.payload))
