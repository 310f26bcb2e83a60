"""Branches: the asyncio tasks of a durable function, named where they are made.

A step is found by branch, name and occurrence, so the timing of branches never changes its id.
"""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from enum import IntEnum
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from random import Random
    from types import FrameType

    from flo.exceptions import ValidationError
    from flo.functions._runtime.durable.effects import Effect

_ID_BYTES_MAX = 200
_MAKER_FRAMES = 8
"""How far up the stack the code is that has asked for a task."""

current: ContextVar["Branch | None"] = ContextVar("flo branch", default=None)
"""None outside of durable functions, and inside their steps."""


class BranchActivity(IntEnum):
    """What the branches do that are in no step or wait; the highest counts."""

    JOINED = 0
    """They wait for other branches."""
    FOREIGN = 1
    """One waits for something unknown, such as a socket or a semaphore."""
    THREAD = 2
    """One runs the code of a `def` function."""
    RUNNABLE = 3


class Branch:
    """One task."""

    def __init__(self, tree: "BranchTree", path: bytes, parent: "Branch | None" = None) -> None:
        self.tree = tree
        self.path = path
        self.task: asyncio.Future[Any] | None = None
        self.random: Random | None = None
        self.parent = parent
        self.effect: Effect | None = None
        """Its latest step or call, if that has an undo."""
        self.undo: bytes = parent.undo if parent else b""
        """The key of a `ctx.compensate` after which it has begun no step or call."""
        self.leading: str = parent.leading if parent else ""
        """The name of that undo, if it may belong to the next step or call."""
        self.lacks_undo = False
        """No undo was seen for its latest step or call."""
        self.joined: list[Effect] = []
        """The effects in other tasks that its next `ctx.compensate` seems to follow."""
        self.thread_frame: FrameType | None = None
        """Where the thread of a `def` function waits for the context."""
        self.in_thread = False
        self.uses_context = False
        self.is_shuffled = False
        """Another replay may give its path to a sibling."""
        self.is_cut_off = False
        """In a rollback it has met a refusal, so no earlier task has run its further code."""
        self.late_calls = 0
        """Its calls of the context after the end of the task."""
        self._counts: dict[bytes, int] = {}

    def drop_joined(self) -> None:
        """After the error of a task the code gets no results, unless a `gather` returns errors."""
        awaited = getattr(self.task, "_fut_waiter", None)
        if not hasattr(awaited, "_children") or getattr(awaited, "_exception", None):
            self.joined = []

    def next_id(self, name: bytes) -> bytes:
        count = self._counts[name] = self._counts.get(name, 0) + 1
        found = b"%b%b#%d" % (self.path, name, count)
        if len(found) > _ID_BYTES_MAX:
            return blake2b(found, digest_size=16).hexdigest().encode()
        return found


class BranchTree:
    """The living branches of one replay. `on_end` is called when one has ended."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        self._on_end: Callable[[], None] | None = on_end
        self.branches: dict[asyncio.Future[Any], Branch] = {}
        self.size = 0
        """This counts a task that starts eagerly before `branches` has it."""
        self.loose: set[Branch] = set()
        """Those that are in no step or wait, and do not rest."""
        self._resting: set[Branch] = set()
        """They need no look until the future that they await is done."""
        self._foreign: set[Branch] = set()
        """The resting ones that wait for something unknown."""
        self.lagging: set[bytes] = set()
        """Their paths, and those of branches that were cancelled in such a wait."""
        self._has_stirred = False
        self.has_forked = False
        self.is_closed = False
        self.refuse: Callable[[ValidationError], None] | None = None
        """Of a strict run: ends it, from any thread."""

    def plant(self, work: Coroutine[Any, Any, Any]) -> asyncio.Future[Any]:
        """Starts the root."""
        loop = asyncio.get_running_loop()
        installed: Any = loop.get_task_factory()
        factory = (
            installed
            if isinstance(installed, _BranchTaskFactory)
            else _BranchTaskFactory(installed)
        )
        loop.set_task_factory(cast(Any, factory))
        root = Branch(self, b"")
        root.uses_context = True
        return factory.grow(root, loop, work, {})

    def close(self) -> list[asyncio.Future[Any]]:
        """Cancels the function's tasks, and returns them. One that has never used the context may
        belong to a library, so it is left to its maker."""
        self.is_closed = True
        self._on_end = self.refuse = None
        tasks = [task for task, branch in self.branches.items() if branch.uses_context]
        for task in tasks:
            task.cancel()
        return tasks

    def ended(self, task: asyncio.Future[Any]) -> None:
        branch = self.branches.pop(task)
        branch.task = branch.effect = None
        if (parent := branch.parent) and parent.joined and getattr(task, "_exception", None):
            task.get_loop().call_soon(parent.drop_joined)  # After the task's other callbacks.
        self.hold(branch)
        self.size -= 1
        if self._on_end is not None:
            self._on_end()

    def hold(self, branch: Branch) -> None:
        """Leaves a branch out of `activity`, until it is put into `loose` again."""
        self.loose.discard(branch)
        self._resting.discard(branch)
        self._foreign.discard(branch)

    def paths(self) -> dict[bytes, bool]:
        """Those of the living branches, and whether each waits for something unknown."""
        return {
            each.path: each in self._foreign or (each in self.loose and self._is_foreign(each))
            for each in self.branches.values()
        }

    def awaited(self) -> dict[asyncio.Future[Any], Any]:
        """The future that each living task waits for, or None."""
        return {task: getattr(task, "_fut_waiter", None) for task in self.branches}

    def _is_foreign(self, branch: Branch) -> bool:
        return self._activity_of(branch) is not BranchActivity.JOINED

    def activity(self) -> BranchActivity:
        if self._has_stirred:
            self._has_stirred = False
            return BranchActivity.RUNNABLE
        least = BranchActivity.FOREIGN if self._foreign else BranchActivity.JOINED
        if not self.loose:
            return least
        return max([least, *map(self._activity_of, list(self.loose))])

    def _activity_of(self, branch: Branch) -> BranchActivity:
        # asyncio has no public way to ask what a task waits for. Without this attribute, runs with
        # several branches stay awake.
        awaited: Any = getattr(branch.task, "_fut_waiter", branch.task)
        if awaited is None or awaited.done():
            return BranchActivity.RUNNABLE
        if branch.in_thread:
            return BranchActivity.THREAD
        joins = awaited is not branch.task and (self._is_own(awaited) or _is_joining(branch.task))
        # A gather becomes a join when its foreign parts are done.
        if self.has_forked and (joins or not hasattr(awaited, "_children")):
            self.loose.remove(branch)
            self._resting.add(branch)
            if not joins:
                self._foreign.add(branch)
                self.lagging.add(branch.path)
            awaited.add_done_callback(partial(self._stir, branch))
        return BranchActivity.JOINED if joins else BranchActivity.FOREIGN

    def _stir(self, branch: Branch, awaited: asyncio.Future[Any]) -> None:
        """Runs just after the branch has gone on, perhaps into a step or wait."""
        self._has_stirred = True
        if not awaited.cancelled():
            self.lagging.discard(branch.path)
        if branch in self._resting:
            self.hold(branch)
            self.loose.add(branch)

    def _is_own(self, future: asyncio.Future[Any]) -> bool:
        gathered = getattr(future, "_children", None)
        if gathered is None:
            return future.done() or future in self.branches
        return all(map(self._is_own, gathered))


def _is_joining(task: object) -> bool:
    """Whether a task is in `wait` or `as_completed`, or at the end of a task group."""
    inner: object = cast("asyncio.Task[Any]", task).get_coro()
    while (frame := getattr(inner, "cr_frame", None)) is not None:
        module = frame.f_globals.get("__name__")
        if module == "asyncio.taskgroups":
            return True
        inner = cast(Any, inner).cr_await
        if module == "asyncio.tasks" and frame.f_code.co_name in ("_wait", "_wait_for_one"):
            return True
    return False


def _is_in_as_completed() -> bool:
    """That function makes tasks in the order of a set, which depends on addresses in memory."""
    frame = inspect.currentframe()
    for _ in range(_MAKER_FRAMES):
        if frame is None:
            break
        if frame.f_code.co_qualname.startswith(("as_completed", "_AsCompletedIterator")):
            return frame.f_globals.get("__name__") == "asyncio.tasks"
        frame = frame.f_back
    return False


class _BranchTaskFactory:
    """A task factory that makes a branch of each task of a branch. The program's own factory, if
    there is one, still makes the tasks."""

    def __init__(self, inner: Callable[..., asyncio.Future[Any]] | None) -> None:
        self._inner: Callable[..., asyncio.Future[Any]] = inner or _new_task

    def __call__(
        self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Any], **options: object
    ) -> asyncio.Future[Any]:
        parent = current.get()
        # A later factory of the program may call this one, and is itself wrapped by a newer one.
        if parent is None or parent.tree.is_closed or self._is_superseded(loop):
            return self._inner(loop, work, **options)
        parent.tree.has_forked = True
        path = parent.next_id(getattr(work, "__name__", "task").encode() + b"()") + b"/"
        branch = Branch(parent.tree, path, parent)
        branch.is_shuffled = parent.is_shuffled or _is_in_as_completed()
        return self.grow(branch, loop, work, options)

    def grow(
        self,
        branch: Branch,
        loop: asyncio.AbstractEventLoop,
        work: Coroutine[Any, Any, Any],
        options: dict[str, object],
    ) -> asyncio.Future[Any]:
        tree = branch.tree
        given = options.get("context")
        context = given.copy() if isinstance(given, Context) else copy_context()
        context.run(current.set, branch)
        if given is not None:
            options["context"] = context.copy()
        tree.size += 1
        tree.loose.add(branch)
        try:
            task = branch.task = context.run(self._inner, loop, work, **options)
        except BaseException:
            tree.size -= 1
            tree.loose.discard(branch)
            raise
        tree.branches[task] = branch
        task.add_done_callback(tree.ended)
        return task

    def _is_superseded(self, loop: asyncio.AbstractEventLoop) -> bool:
        installed: object = loop.get_task_factory()
        return installed is not self and isinstance(installed, _BranchTaskFactory)


def _new_task(
    loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Any], **options: object
) -> asyncio.Future[Any]:
    return asyncio.Task(work, loop=loop, **cast(Any, options))
