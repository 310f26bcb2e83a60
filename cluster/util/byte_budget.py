"""A byte budget that several users share."""


class Room:
    """Counts bytes in use against a limit. Users must return what they take."""

    __slots__ = ("bytes_max", "taken")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.taken = 0

    def has(self, nbytes: int) -> bool:
        """Whether this many more bytes fit."""
        return self.taken + nbytes <= self.bytes_max

    def take(self, nbytes: int) -> None:
        """Counts the bytes even beyond the limit, for data that can no longer be refused."""
        self.taken += nbytes

    def give(self, nbytes: int) -> None:
        self.taken -= nbytes
