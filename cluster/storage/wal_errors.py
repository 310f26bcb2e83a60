"""Errors of the log other than `OSError`."""

from __future__ import annotations


class WalDamaged(Exception):
    """Synced bytes are missing or changed. Nothing was deleted or rewritten.

    `file` and `offset` give the first damaged place. The replica must not serve or vote.
    """

    def __init__(self, file: str, offset: int, reason: str) -> None:
        super().__init__(
            f"the log is damaged in {file} at byte {offset}: {reason}. Nothing was changed. Keep a "
            f"copy of the directory and let this replica be rebuilt from the others"
        )
        self.file = file
        self.offset = offset
        self.reason = reason

    def describe(self, folder: str) -> str:
        return f"{folder}/{self.file} is damaged at byte {self.offset}: {self.reason}"


class WalEndLost(WalDamaged):
    """The log is intact as far as it goes, but its end is missing."""


class WalFull(OSError):
    """The disk has no space for a WAL batch. Nothing is lost: the write may be retried."""


class WalFailed(Exception):
    """An earlier sync failed, so the content of the disk is unknown, and the log is unusable.

    Only a restart can continue, as it reads what is on disk.
    """

    def __init__(self) -> None:
        super().__init__("an earlier sync of the log failed: check the disk, then restart the node")
