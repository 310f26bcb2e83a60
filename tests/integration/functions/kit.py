import asyncio
from collections.abc import Callable
from contextlib import aclosing, asynccontextmanager

import pytest

from flo import Run, RunDetails, RunFailedError
from tests.support.waiting import until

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


@asynccontextmanager
async def serving(client, app):
    """Yields the worker's host; then stops it, which timed-out code must not delay."""
    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    await until(lambda: worker._worker_loop)
    try:
        yield worker._worker_loop._host
    finally:
        worker.stop()
        await asyncio.wait_for(working, PATIENCE_S)
