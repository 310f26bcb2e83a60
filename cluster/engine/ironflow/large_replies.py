"""Lets only a few calls at a time build a large reply. The others wait while theirs is small."""

import asyncio
from contextvars import ContextVar

from cluster.engine.ironflow.calls import ApiError

LARGE_REPLIES_MAX = 2
SMALL_BYTES = 2 << 20
WAIT_S = 10.0


class LargeReplyPermit:
    """That of the call in the present task. `permits` is shared by all calls."""

    def __init__(self, permits: asyncio.Semaphore) -> None:
        self._permits = permits
        self._is_held = False
        _CURRENT.set(self)

    async def acquire(self) -> None:
        if self._is_held:
            return
        try:
            async with asyncio.timeout(WAIT_S):
                self._is_held = await self._permits.acquire()
        except TimeoutError:
            message = (
                "too many large responses are in progress: try again later, or ask for less data"
            )
            raise ApiError("resource_exhausted", message) from None

    def release(self) -> None:
        if self._is_held:
            self._is_held = False
            self._permits.release()


_CURRENT: ContextVar[LargeReplyPermit] = ContextVar("reply permit")


async def reply_grows_to(nbytes: int) -> None:
    """Returns when the present call may continue to build its reply. Raises ApiError."""
    if nbytes > SMALL_BYTES and (permit := _CURRENT.get(None)) is not None:
        await permit.acquire()
