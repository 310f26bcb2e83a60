"""Notices the calls of the async client that a plain handler never awaits.

No code of their coroutines runs, and a program's filters may hide Python's warning. So this wraps
the function that CPython calls to issue that warning.
"""

import asyncio
import sys
import warnings
from collections.abc import Callable
from functools import cache
from pathlib import Path
from threading import local
from typing import TYPE_CHECKING

from flo._worker.handler import NotAsyncError

if TYPE_CHECKING:
    from types import CoroutineType

_HOOK = "_warn_unawaited_coroutine"
_PACKAGE = f"{Path(__file__).parents[1]}/"
_of_thread = local()


def call_checked(handler: Callable[[], object]) -> object:
    """For a thread that runs only handlers. Raises NotAsyncError."""
    _install_hook()
    # Marks this thread's coroutines, since a garbage collection may free those of any thread.
    sys.set_coroutine_origin_tracking_depth(1)
    _of_thread.dropped = ""
    result = handler()
    if isinstance(result, list | tuple | set | dict):
        result = None  # Frees the coroutines in it.
    if name := _of_thread.dropped:
        raise NotAsyncError(
            f"calls {name} without await, which does nothing: use the blocking "
            "flo.sync.FloClient, or begin the handler with `async def` and await the call"
        )
    return result


@cache
def _install_hook() -> None:
    warn = vars(warnings).get(_HOOK)

    def note(work: "CoroutineType[object, object, object]") -> None:
        is_own = work.cr_code.co_filename.startswith(_PACKAGE)
        if is_own and work.cr_origin and asyncio._get_running_loop() is None:
            _of_thread.dropped = work.__qualname__
        if warn is not None:
            warn(work)

    setattr(warnings, _HOOK, note)
