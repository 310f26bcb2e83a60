"""What clients may meet while nodes fail, and how long anybody waits for anything."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from flo import (
    ConnectionFailedError,
    OverloadedError,
    RequestTimeoutError,
    UnavailableError,
    UnexpectedEofError,
)

PATIENCE_S = 60.0
_POLL_S = 0.02

EXPECTED = (
    ConnectionFailedError,
    OverloadedError,
    RequestTimeoutError,
    UnavailableError,
    UnexpectedEofError,
)
"""What clients may meet while nodes fail."""


async def eventually(what: str, condition: Callable[[], Awaitable[bool]]) -> None:
    """Waits until `condition` holds; fails, saying what did not happen, after a minute."""
    until = time.monotonic() + PATIENCE_S
    while not await condition():
        assert time.monotonic() < until, f"timed out waiting for this condition: {what}"
        await asyncio.sleep(_POLL_S)
