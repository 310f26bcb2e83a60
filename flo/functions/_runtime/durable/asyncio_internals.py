"""All that the runtime reads of asyncio's private state and of its frames."""

import asyncio
import inspect
from collections.abc import Collection, Iterator, Sequence
from traceback import walk_tb
from types import FrameType
from typing import Any

_OF_TIMEOUTS = ("asyncio.timeouts", "asyncio.tasks")
_MAKER_FRAMES = 8
"""How far up the stack the code is that has asked for a task."""


def awaited_by(task: asyncio.Future[Any] | None) -> asyncio.Future[Any] | None:
    """None if the task can run. The task itself if asyncio does not tell: its run stays awake."""
    return getattr(task, "_fut_waiter", task)


def parts_of(group: object) -> Sequence[asyncio.Future[Any]] | None:
    """The futures of a `gather`, or the tasks of a task group."""
    return getattr(group, "_tasks" if isinstance(group, asyncio.TaskGroup) else "_children", None)


def has_failed(future: object) -> bool:
    """Unlike `exception`, this leaves the warning about an error that nobody retrieves."""
    return getattr(future, "_exception", None) is not None


def is_unretrieved(future: object) -> bool:
    """Whether it has failed, and no code has looked at its error."""
    return bool(getattr(future, "_log_traceback", False))


def frames_of(task: object) -> Iterator[FrameType]:
    """Of a suspended task, from the outside in."""
    inner: object = getattr(task, "get_coro", lambda: None)()
    while isinstance(frame := getattr(inner, "cr_frame", None), FrameType):
        yield frame
        inner = getattr(inner, "cr_await", None)


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def joined_by(task: object) -> Collection[asyncio.Future[Any]] | None:
    """The futures of the `wait` that a task is in. Empty at the end of a task group."""
    for frame in frames_of(task):
        if (module := module_of(frame)) == "asyncio.taskgroups":
            return ()
        if module == "asyncio.tasks" and frame.f_code.co_name == "_wait":
            return frame.f_locals.get("fs")
    return None


def is_in_as_completed() -> bool:
    """That function makes tasks in the order of a set, which depends on addresses in memory."""
    frame = inspect.currentframe()
    for _ in range(_MAKER_FRAMES):
        if frame is None:
            break
        if frame.f_code.co_qualname.startswith(("as_completed", "_AsCompletedIterator")):
            return module_of(frame) == "asyncio.tasks"
        frame = frame.f_back
    return False


def timeout_user(frame: FrameType) -> FrameType | None:
    """For a frame that sets a timer: the caller of `timeout`, `wait_for`, `wait` or `as_completed`.
    None if it is another timer. A task that consists of such a call is its own caller."""
    if module_of(frame) not in _OF_TIMEOUTS:
        return None
    if frame.f_code.co_name == "sleep":
        return None
    outermost = next(frames_of(asyncio.current_task()), None)
    while frame is not outermost and frame.f_back and module_of(frame).startswith("asyncio."):
        frame = frame.f_back
    return frame


def is_raised_by_asyncio(error: TimeoutError) -> bool:
    modules = [module_of(frame) for frame, _ in walk_tb(error.__traceback__)]
    return bool(modules) and modules[-1] in _OF_TIMEOUTS


def is_event_loop(frame: FrameType) -> bool:
    """Its `call_later` calls `call_at`."""
    return module_of(frame) == "asyncio.base_events"
