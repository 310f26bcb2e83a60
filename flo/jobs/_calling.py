"""Lets the same coroutines serve asynchronous and blocking callers.

Outside of an event loop, the coroutines here block instead of suspending, so `blocking` runs them
in one step. A `def` handler then stays in its caller's thread, and in its database transaction.
"""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from contextvars import ContextVar, copy_context
from typing import Any, TypeVar, cast

from flo._rpc.loop_guard import may_block
from flo.exceptions import WrongLoopError

_T = TypeVar("_T")

CALLING_LOOP: ContextVar[asyncio.AbstractEventLoop | None] = ContextVar("loop", default=None)
"""In a thread that works for an event loop: that loop, where asynchronous clients can be used."""


def in_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def blocking(work: Coroutine[Any, Any, _T]) -> _T:
    loop = asyncio._get_running_loop()
    try:
        if not may_block():
            raise WrongLoopError(
                "a blocking call would stop the event loop of this thread: leave out `.sync`, and"
                " await the call"
            )
        asyncio._set_running_loop(None)  # The work must not wait for that of a notebook.
        work.send(None)
    except StopIteration as end:
        return cast(_T, end.value)
    finally:
        asyncio._set_running_loop(loop)
        work.close()
    raise AssertionError("a coroutine was suspended without an event loop")


async def resolved(value: Awaitable[_T] | _T) -> _T:
    """Awaits the value if need be."""
    if not inspect.isawaitable(value):
        return value
    if in_loop():
        return cast(_T, await value)
    work: Coroutine[Any, Any, _T] = resolved(value)
    loop = CALLING_LOOP.get()
    if loop is None:
        return asyncio.run(work)
    return asyncio.run_coroutine_threadsafe(work, loop).result()


async def call(code: Callable[[], object], threads: Executor | None) -> Any:
    """The result of a function of either kind; a `def` function never blocks the event loop."""
    if inspect.iscoroutinefunction(code) or not in_loop():
        return await resolved(code())
    loop = asyncio.get_running_loop()

    def in_thread() -> object:
        CALLING_LOOP.set(loop)
        try:
            return code()
        except StopIteration as error:  # A future refuses it, and would never be done.
            raise RuntimeError("the function raised StopIteration") from error

    return await resolved(await loop.run_in_executor(threads, copy_context().run, in_thread))


async def pause(seconds: float) -> None:
    await resolved((asyncio.sleep if in_loop() else time.sleep)(seconds))
