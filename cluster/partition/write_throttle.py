"""Delays a leader's proposals while its state is pinned; `cluster.upkeep.pins` sets the rate."""

from typing import Final

_COPIES: Final = 3
"""A command's bytes are stored in the log, and in pages that may be half empty."""
_PAGE_BYTES: Final = 4096
_PAUSE_MAX_S: Final = 3
"""Even a very large command delays the next ones only so long, since leases need renewals."""


class WriteThrottle:
    """A token bucket of disk space. Commands wait in their queue while `balance` is negative."""

    __slots__ = ("balance", "is_on")

    def __init__(self) -> None:
        self.is_on = False
        self.balance = 0

    def charge(self, nbytes: int, commands: int) -> None:
        if self.is_on:
            self.balance -= _COPIES * nbytes + _PAGE_BYTES * commands

    def refill(self, rate: int, seconds: float) -> None:
        self.is_on = True
        self.balance = min(max(self.balance, -_PAUSE_MAX_S * rate) + int(rate * seconds), rate)

    def lift(self) -> None:
        self.is_on, self.balance = False, 0
