import asyncio
from collections.abc import Callable
from contextlib import aclosing

import pytest

from flo import Run, RunDetails, RunFailedError

PATIENCE_S = 30


async def seen(run: Run, holds: Callable[[RunDetails], object]) -> RunDetails:
    async with asyncio.timeout(PATIENCE_S), aclosing(run.follow()) as changes:
        async for details in changes:
            if holds(details):
                return details
    raise AssertionError(f"the run has ended: {details}")


async def in_state(run: Run, state: str) -> RunDetails:
    return await seen(run, lambda details: details.status.state == state)


async def error_of(run: Run) -> str:
    with pytest.raises(RunFailedError) as raised:
        await run.result(PATIENCE_S)
    return raised.value.error
