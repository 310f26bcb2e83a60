"""The store of a replica whose state cannot be opened, until a peer's copy replaces it."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING

from cluster.levels import encode_level, release_of
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.machine import LEVEL_KEY
from cluster.state.store import ReadTransaction, Table

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

    from cluster.state.store import WriteTransaction


class PlaceholderStore(ReadTransaction):
    """A read-only stand-in for a store that is too damaged to open, until a peer's copy replaces
    it. It holds only the format version (feature level), so its replica must stay stopped."""

    def __init__(self, level: int, damage: str) -> None:
        self.damage = damage
        self._level_row = seal(LEVEL_KEY, encode_level(level, release_of(level)))

    def read(self) -> AbstractContextManager[ReadTransaction]:
        return nullcontext(self)

    def write(self) -> AbstractContextManager[WriteTransaction]:
        raise CorruptState(self.damage)

    def close(self) -> None:
        """Does nothing: the placeholder has no files."""

    def get(self, table: Table, key: bytes) -> bytes | None:
        return self._level_row if table == Table.META and key == LEVEL_KEY else None

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(())

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(())
