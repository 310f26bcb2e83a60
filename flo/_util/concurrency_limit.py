"""Limits the number of running calls; others queue in order of arrival."""

import asyncio
from collections import deque


class ConcurrencyLimiter:
    """`free` slots can be held at once. Cheaper than a semaphore if no call has to wait.

    if not slots.take():
        await slots.wait()
    try: ...
    finally: slots.release()
    """

    __slots__ = ("_free", "_waiters")

    def __init__(self, free: int) -> None:
        self._free = free
        # A waiter that gives up removes itself.
        self._waiters: deque[asyncio.Future[None]] = deque()

    @property
    def free(self) -> int:
        """Number of free slots."""
        return self._free

    @property
    def waiting(self) -> int:
        """Number of waiting tasks."""
        return len(self._waiters)

    def take(self) -> bool:
        """Takes a slot if one is free."""
        if self._free:
            self._free -= 1
            return True
        return False

    async def wait(self) -> None:
        """Waits for a slot and takes it."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.cancelled():
                self._waiters.remove(waiter)
            else:
                # The slot was passed on in the same pass of the event loop.
                self.release()
            raise

    def release(self) -> None:
        """Returns a slot, or passes it to the task that has waited longest."""
        # A waiter cancelled in this pass is still in the queue until its task runs.
        for waiter in self._waiters:
            if not waiter.done():
                self._waiters.remove(waiter)
                waiter.set_result(None)
                return
        self._free += 1
