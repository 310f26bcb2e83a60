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


class HolderRegistry:
    """The keepers of one client."""

    def __init__(self) -> None:
        self._keepers: set[LeaseHolder] = set()

    def add(self, keeper: LeaseHolder) -> None:
        self._keepers.add(keeper)

    def discard(self, keeper: LeaseHolder) -> None:
        self._keepers.discard(keeper)

    def release(self, where: tuple[bytes, ...], keys: Iterable[object]) -> None:
        """Tells the keepers of a queue or group what the program has reported itself."""
        for keeper in self._keepers:
            if keeper.where == where:
                keeper.release(keys)

    async def give_back(self) -> None:
        """Returns everything that nobody has begun; for a client that is about to close."""
        if not self._keepers:
            return
        try:
            async with asyncio.timeout(CLOSE_S):
                await asyncio.gather(*(keeper.give_back() for keeper in self._keepers))
        except (FloError, TimeoutError):
            return  # It comes back when its lease ends.
