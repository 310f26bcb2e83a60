"""Enters an app's lifespan, which may be an async or a blocking context manager."""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager

from flo.exceptions import ValidationError
from flo.functions._runtime.user_code.scope import NOT_ENTERED


@asynccontextmanager
async def entered(lifespan: Callable[[], object] | None) -> AsyncIterator[object]:
    """Yields its value. It is left without an exception, so its cleanup needs no `finally`."""
    if lifespan is None:
        yield NOT_ENTERED
        return
    loop = asyncio.get_running_loop()
    manager = lifespan()
    if isinstance(manager, AbstractAsyncContextManager):
        state = await manager.__aenter__()
        try:
            yield state
        finally:
            await manager.__aexit__(None, None, None)
    elif isinstance(manager, AbstractContextManager):
        # One thread for both ends, as some resources must be closed where they were opened.
        thread = ThreadPoolExecutor(1, "flo lifespan")
        opening = thread.submit(manager.__enter__)

        def close() -> None:
            if opening.exception() is None:
                manager.__exit__(None, None, None)

        try:
            yield await asyncio.shield(asyncio.wrap_future(opening))
        finally:
            closing = loop.run_in_executor(thread, close)
            thread.shutdown(wait=False)
            await asyncio.shield(closing)
    else:
        raise ValidationError(
            f"the lifespan has returned {manager!r:.80}: return a context manager, such as with"
            " @contextlib.asynccontextmanager"
        )
