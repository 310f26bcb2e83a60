"""How a fault makes sure that it has happened."""

import asyncio
import time
from collections.abc import Callable

PATIENCE_S = 30.0
_POLL_S = 0.02


class FaultHadNoEffect(Exception):
    """A fault did not happen as it should: the run proves nothing."""


async def within(limit_s: float, condition: Callable[[], bool]) -> bool:
    """Whether the condition comes true in this time."""
    deadline = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(_POLL_S)
    return True


async def until(what: str, condition: Callable[[], bool]) -> None:
    """Waits for something that a fault needs to be one."""
    if not await within(PATIENCE_S, condition):
        raise FaultHadNoEffect(f"timed out after {PATIENCE_S:g} s waiting until {what}")
