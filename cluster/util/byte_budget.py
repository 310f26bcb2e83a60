"""A byte budget that several users share."""

from typing import Final

LARGE_BYTES: Final = 9 << 18
"""More than the largest value of Flo's own protocols with its names. A longer request is counted
apart from the others, and crosses links and enters the log in parts."""


class ByteBudget:
    """Counts bytes in use against a limit. Users must return what they take."""

    __slots__ = ("bytes_max", "large_taken", "taken")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.taken = 0
        self.large_taken = 0
        """Large items have a second budget of the same size, or a few would shut all others out."""

    def has(self, nbytes: int) -> bool:
        """Whether this many more bytes fit."""
        return self.taken + nbytes <= self.bytes_max

    def has_large(self, nbytes: int) -> bool:
        """The same for a large item. One alone always fits."""
        return not self.large_taken or self.large_taken + nbytes <= self.bytes_max

    def take(self, nbytes: int) -> None:
        """Counts the bytes even beyond the limit, for data that can no longer be refused."""
        self.taken += nbytes

    def give(self, nbytes: int) -> None:
        self.taken -= nbytes
