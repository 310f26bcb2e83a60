"""Whether a partition refuses writes, as `flo cluster freeze` has ordered."""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.levels import EXCUSED_LEASES
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction, WriteTransaction

FREEZE: Final = 0xF0B3
FREEZE_KEY: Final = b"freeze"
_ROW: Final = Struct("<Q?")  # serial, is_on
_TIME_BYTES: Final = 8


class WriteFreeze:
    __slots__ = ("ended_ms", "is_on", "serial")

    def __init__(self) -> None:
        self.is_on = False
        self.serial = 0
        """The serial number of the last freeze or unfreeze command that took effect. Commands only
        raise it."""
        self.ended_ms = 0
        """When the last freeze ended; always 0 below `EXCUSED_LEASES`."""

    def load(self, txn: ReadTransaction) -> None:
        """Loads the freeze flag and its serial number from the store. Raises `CorruptState`."""
        row = txn.get(Table.META, FREEZE_KEY)
        body = bytes(_ROW.size) if row is None else unseal(Table.META, FREEZE_KEY, row)
        self.serial, self.is_on = _ROW.unpack_from(body)
        self.ended_ms = int.from_bytes(body[_ROW.size :], "little")

    def excuses(self, level: int, since_ms: int) -> bool:
        """Whether a lease that expires costs no attempt, because its holder may have been refused
        since `since_ms`."""
        return level >= EXCUSED_LEASES and (self.is_on or max(0, since_ms) < self.ended_ms)

    def order(self, txn: WriteTransaction, serial: int, *, is_on: bool, now_ms: int) -> Result:
        """Applies a command that blocks or unblocks client writes to the partition, unless its
        serial number is stale. The result has the current serial number, and whether writes are now
        blocked."""
        if serial > self.serial:
            if self.is_on and not is_on:
                self.ended_ms = now_ms
            self.serial, self.is_on = serial, is_on
            ended = self.ended_ms.to_bytes(_TIME_BYTES, "little") if self.ended_ms else b""
            txn.put(Table.META, FREEZE_KEY, seal(FREEZE_KEY, _ROW.pack(serial, is_on) + ended))
        return 0, self.serial, int(self.is_on)
