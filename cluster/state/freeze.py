"""Whether a partition refuses writes, as `flo cluster freeze` has ordered."""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction, WriteTransaction

FREEZE: Final = 0xF0B3
FREEZE_KEY: Final = b"freeze"
_ROW: Final = Struct("<Q?")  # serial, is_on


class WriteFreeze:
    __slots__ = ("is_on", "serial")

    def __init__(self) -> None:
        self.is_on = False
        self.serial = 0
        """The serial number of the last freeze or unfreeze command that took effect. Commands only
        raise it."""

    def load(self, txn: ReadTransaction) -> None:
        """Loads the freeze flag and its serial number from the store. Raises `CorruptState`."""
        row = txn.get(Table.META, FREEZE_KEY)
        body = bytes(_ROW.size) if row is None else unseal(Table.META, FREEZE_KEY, row)
        self.serial, self.is_on = _ROW.unpack(body)

    def order(self, txn: WriteTransaction, serial: int, *, is_on: bool) -> Result:
        """Applies a command that blocks or unblocks client writes to the partition, unless its
        serial number is stale. The result has the current serial number, and whether writes are now
        blocked."""
        if serial > self.serial:
            self.serial, self.is_on = serial, is_on
            txn.put(Table.META, FREEZE_KEY, seal(FREEZE_KEY, _ROW.pack(serial, is_on)))
        return 0, self.serial, int(self.is_on)
