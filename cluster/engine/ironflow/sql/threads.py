"""Runs SQLite's work off the event loop, in a few threads at a time."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from cluster.engine.ironflow.sql.sandbox import Sandbox

_THREADS = 2

Out = TypeVar("Out")


class SqlThreadPool:
    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(_THREADS)

    async def run(
        self, work: Callable[[], Out], box: Sandbox | None = None, timeout_s: float | None = None
    ) -> Out:
        """Never ends before its thread: a cancellation or the timeout interrupts `box`, and waits.
        Raises TimeoutError."""
        async with self._turns, asyncio.timeout(timeout_s):
            future = asyncio.get_running_loop().run_in_executor(None, work)
            try:
                await asyncio.wait([future])
            except asyncio.CancelledError:
                if box is not None:
                    box.interrupt()
                while not future.done():
                    with suppress(asyncio.CancelledError):
                        await asyncio.wait([future])
                future.exception()  # Or asyncio would log it.
                raise
            return future.result()
