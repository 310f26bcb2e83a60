"""What a client keeps leased for its program, over all loops and workers."""

import asyncio
from collections.abc import Iterable
from typing import Protocol

from flo.exceptions import FloError

CLOSE_S = 2.0
"""How long closing a client may wait until everything is given back."""


class LeaseHolder(Protocol):
    """A loop or a worker that renews leases."""

    @property
    def where(self) -> tuple[bytes, ...]:
        """Queue or group of its deliveries."""
        ...

    def release(self, keys: Iterable[object]) -> None:
        """Stops renewing these: the program itself has said what becomes of them."""
        ...

    async def give_back(self) -> None:
        """Returns what the program has not begun to work on."""
        ...


class LeaseHolderRegistry:
    """The lease holders of one client."""

    def __init__(self) -> None:
        self._holders: set[LeaseHolder] = set()

    def __len__(self) -> int:
        return len(self._holders)

    def add(self, holder: LeaseHolder) -> None:
        self._holders.add(holder)

    def discard(self, holder: LeaseHolder) -> None:
        self._holders.discard(holder)

    def release(self, where: tuple[bytes, ...], keys: Iterable[object]) -> None:
        """Tells the lease holders of a queue or group what the program has reported itself."""
        for holder in self._holders:
            if holder.where == where:
                holder.release(keys)

    async def give_back(self) -> None:
        """Returns everything that nobody has begun; for a client that is about to close."""
        if not self._holders:
            return
        try:
            async with asyncio.timeout(CLOSE_S):
                await asyncio.gather(*(holder.give_back() for holder in self._holders))
        except (FloError, TimeoutError):
            return  # It comes back when its lease ends.
