"""Counts the memory of large work, whose size shows only while it runs; see `cluster/DESIGN.md`.

Such work shares `bytes_max`. One piece at a time may exceed that: the *oversize* one. It waits for
no memory, so it always ends, and the next one can begin.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.util.byte_budget import LARGE_BYTES, ByteBudget

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

SMALL_WORK_BYTES = 4 << 20
"""Work up to this size never waits."""
LARGE_ANSWER_BYTES: Final = 8 << 20
"""Only Redis data makes longer answers. While a client has one to read, its unread bytes count in
the node's budget for large items."""
_PRIORITY_S: Final = 0.1


class MemoryBudget:
    """One per node. Whoever has asked for a claim must `release` it, granted or not."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.unread = ByteBudget(bytes_max)
        """Answers that clients have not read."""
        self.sending = 0
        """Bytes of large messages that peers have not taken."""
        self.large_entries: list[object] = []
        """Replicas that are within a large entry. Only the first one continues."""
        self.spill_folder: Path | None = None
        """For replies that neither fit nor can be refused."""
        self.is_exhausted: Callable[[], bool] = lambda: False
        """Whether the process is about to exceed its real limit."""
        self.refused = 0
        self.claimed = 0
        self._claims: dict[object, int] = {}
        self._oversize: object = None
        self._reads: dict[object, None] = {}
        self._links: dict[object, Callable[[], None]] = {}
        """Both wait to become the oversize work, in this order of arrival."""
        self._writes_first_until = 0.0

    def claim_for_read(self, owner: object, nbytes: int, now: float) -> bool:
        """Sets the size of a read. If false, it must drop its work, and ask again later."""
        if self._grant(owner, nbytes):
            return True
        self._set(owner, 0)
        self._reads[owner] = None
        if self.large_entries or now < self._writes_first_until:
            return False
        has_drained = self.sending + self.unread.large_taken <= self.bytes_max // 2
        return has_drained and next(iter(self._reads)) is owner and self._promote(owner, nbytes)

    def claim_for_write(self, owner: object, nbytes: int, now: float) -> bool:
        """The same for scripts. Other writes wait for them, so they go before reads, and do not
        wait for slow readers."""
        if self._grant(owner, nbytes) or (not self.large_entries and self._promote(owner, nbytes)):
            self._writes_first_until = 0.0  # Others that wait set it again in their next turn.
            return True
        self._set(owner, 0)
        self._writes_first_until = now + _PRIORITY_S
        return False

    def claim_for_link(self, owner: object, nbytes: int, retry: Callable[[], None]) -> bool:
        """Sets the size of a message that is arriving. If false, the link keeps it, and pauses it
        until `retry`. It must not depend on `sending`, or two nodes could wait for each other."""
        if self._grant(owner, nbytes) or self._promote(owner, nbytes):
            return True
        self._set(owner, nbytes)
        self._links[owner] = retry
        return False

    def release(self, owner: object) -> None:
        self._admit(owner, 0)
        if owner is self._oversize:
            self._oversize = None
            for retry in list(self._links.values()):
                retry()

    def is_oversize(self, owner: object) -> bool:
        return owner is self._oversize

    def has_capacity_for_reply(self, nbytes: int) -> bool:
        """Whether the finished reply of a read may be kept until it is sent. One alone may."""
        if nbytes > LARGE_ANSWER_BYTES and not self.unread.has_large(nbytes):
            return False
        return nbytes <= LARGE_BYTES or not self.sending or self.sending + nbytes <= self.bytes_max

    def _grant(self, owner: object, nbytes: int) -> bool:
        claims = self._claims
        others = self.claimed - claims.get(owner, 0) - claims.get(self._oversize, 0)
        fits = nbytes <= SMALL_WORK_BYTES or others + nbytes <= self.bytes_max
        if fits or owner is self._oversize:
            self._admit(owner, nbytes)
            return True
        return False

    def _promote(self, owner: object, nbytes: int) -> bool:
        if self._oversize is not None:
            return False
        self._oversize = owner
        self._admit(owner, nbytes)
        return True

    def _admit(self, owner: object, nbytes: int) -> None:
        self._reads.pop(owner, None)
        self._links.pop(owner, None)
        self._set(owner, nbytes)

    def _set(self, owner: object, nbytes: int) -> None:
        self.claimed += nbytes - self._claims.pop(owner, 0)
        if nbytes:
            self._claims[owner] = nbytes
