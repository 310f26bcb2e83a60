"""Makes room for a worker's handlers in the pool of `asyncio.to_thread`.

An event loop's own pool has as many threads as processors plus four, and at most 32. asyncio has no
public way to read or resize it, and replacing it would override a pool that the program has set.
"""

import asyncio
import gc
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from weakref import WeakSet

_PREFIXES = ("asyncio", "uvloop")
_grown: WeakSet[ThreadPoolExecutor] = WeakSet()


@contextmanager
def more_threads(count: int) -> Iterator[None]:
    """Meanwhile the running loop's own pool may start so many more threads, when it needs them."""
    pool = _own_pool(asyncio.get_running_loop())
    if pool is None:
        yield
        return
    _grown.add(pool)
    pool._max_workers += count
    if sys.version_info < (3, 12):
        # After a backlog it counts more idle threads than it has, and so would start no others.
        while pool._idle_semaphore.acquire(blocking=False):
            pass
    try:
        yield
    finally:
        pool._max_workers -= count


def _own_pool(loop: asyncio.AbstractEventLoop) -> ThreadPoolExecutor | None:
    """None if the program has set a pool, or the loop is of an unknown kind."""
    is_uvloop = any(kind.__module__ == "uvloop.loop" for kind in type(loop).__mro__)
    if is_uvloop:  # Only the garbage collector sees its attribute.
        found = (it for it in gc.get_referents(loop) if isinstance(it, ThreadPoolExecutor))
        pool = next(found, None)
    elif hasattr(loop, "_default_executor"):
        pool = loop._default_executor
    else:
        return None
    if pool is None:
        loop.set_default_executor(pool := ThreadPoolExecutor(thread_name_prefix=_PREFIXES[0]))
    if pool in _grown or pool._thread_name_prefix in _PREFIXES:
        return pool
    # Earlier versions of uvloop give their pool no name.
    is_plain = is_uvloop and str(pool._thread_name_prefix).startswith("ThreadPoolExecutor-")
    return pool if is_plain and pool._max_workers == ThreadPoolExecutor()._max_workers else None
