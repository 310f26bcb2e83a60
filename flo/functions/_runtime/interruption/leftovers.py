"""Finds what `async def` code leaves running when it is interrupted: programs, and the threads of
`asyncio.to_thread`.

Both are read from the stacks at that moment, so code that is never interrupted pays nothing.
"""

import asyncio
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextvars import Context
from functools import partial
from types import CoroutineType, FrameType
from typing import Any, TypeAlias, cast

from flo._util.process_tree import age_s
from flo.functions._runtime.durable.asyncio_internals import awaited_by, parts_of

Pending: TypeAlias = asyncio.Future[Any]
"""Done when a piece of a program's code has returned."""
Program: TypeAlias = "asyncio.subprocess.Process | subprocess.Popen[Any]"

_POLL_S = 0.025
_TICK_S = 0.02
"""More than the error of a process's age."""


def programs_of(work: Iterable[object], since_s: float) -> list[Pending]:
    """The programs in the local variables of these coroutines and futures, and of those that they
    await. One that is older than `since_s` seconds is not theirs."""
    found: dict[int, Program] = {}
    for value in _reachable(work):
        if isinstance(value, asyncio.subprocess.Process | subprocess.Popen) and _runs(value):
            found[value.pid] = value
    own = [each for pid, each in found.items() if (age_s(pid) or 0) <= since_s + _TICK_S]
    return [_poll(partial(_runs, each)) for each in own]


def threads_of(owns: Callable[[Context], bool]) -> list[Pending]:
    """The calls of `asyncio.to_thread` that run in such a context."""
    found: list[Pending] = []
    for top in sys._current_frames().values():
        item = _work_item(top)
        # Python 3.14 keeps the callable in a tuple.
        call = getattr(item, "fn", None) or getattr(item, "task", (None,))[0]
        context = getattr(getattr(call, "func", None), "__self__", None)
        future = getattr(item, "future", None)
        if isinstance(context, Context) and isinstance(future, Future) and owns(context):
            found.append(_poll(future.running))
    return found


def _work_item(frame: FrameType | None) -> object:
    """What a thread of a `ThreadPoolExecutor` is working on."""
    while frame is not None:
        is_of_pool = frame.f_globals.get("__name__") == "concurrent.futures.thread"
        if is_of_pool and frame.f_code.co_qualname == "_WorkItem.run":
            return frame.f_locals.get("self")
        frame = frame.f_back
    return None


def _reachable(work: Iterable[object]) -> Iterator[object]:
    """Looks only at the types of the program's values, as a lazy proxy may run code otherwise."""
    left, seen = list(work), dict[int, object]()
    while left:
        value = left.pop()
        if id(value) in seen:
            continue
        seen[id(value)], kind = value, type(value)
        if issubclass(kind, asyncio.subprocess.Process | subprocess.Popen):
            yield value
        elif issubclass(kind, asyncio.Future | asyncio.TaskGroup):
            left += parts_of(value) or ()
            if isinstance(value, asyncio.Task):
                left += (value.get_coro(), awaited_by(value))
        elif kind is CoroutineType:
            left += _inside(cast("CoroutineType[Any, Any, Any]", value))


def _inside(coroutine: "CoroutineType[Any, Any, Any]") -> list[object]:
    frame = coroutine.cr_frame
    return [] if frame is None else [coroutine.cr_await, *frame.f_locals.values()]


def _runs(program: Program) -> bool:
    return (program.poll() if isinstance(program, subprocess.Popen) else program.returncode) is None


def _poll(runs: Callable[[], bool]) -> Pending:
    loop = asyncio.get_running_loop()
    ended: Pending = loop.create_future()

    def look() -> None:
        if runs():
            loop.call_later(_POLL_S, look, context=Context())
        else:
            ended.set_result(None)

    look()
    return ended
