"""Branches: the asyncio tasks of a durable function, named where they are made.

A step is found by branch, name and occurrence, so the timing of branches never changes its id.
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine, Iterable
from contextvars import Context, ContextVar, copy_context
from enum import IntEnum
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, cast
from zlib import crc32

from flo.functions._runtime.determinism.renamed_tasks import Origin, RenamedTasks
from flo.functions._runtime.durable.asyncio_internals import (
    awaited_by,
    has_failed,
    is_in_as_completed,
    joined_by,
    parts_of,
)
from flo.functions._runtime.durable.reachability import exposed_among

if TYPE_CHECKING:
    from random import Random
    from types import FrameType

    from flo.exceptions import ValidationError
    from flo.functions._runtime.durable.effects import Effect
    from flo.functions._runtime.durable.timers import Timeout

_ID_BYTES_MAX = 200
_ROOT = Origin(b"", b"", None, 0)

current: ContextVar["Branch | None"] = ContextVar("flo branch", default=None)
"""None outside of durable functions, and inside their steps."""


class BranchActivity(IntEnum):
    """What the branches do that are in no step or wait; the highest counts."""

    JOINED = 0
    """They wait for other branches."""
    FOREIGN = 1
    """One waits for something unknown, such as a socket or an event."""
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
        self.is_unwinding = False
        """That thread has an exception in flight, or the code that has made the task had one."""
        self.in_thread = False
        self.uses_context = False
        self.is_shuffled = False
        """Another replay may give its path to a sibling."""
        self.is_cut_off = False
        """In a rollback it has met a refusal, so no earlier task has run its further code."""
        self.late_calls = 0
        """Its calls of the context after the end of the task."""
        self.timeouts: tuple[Timeout, ...] = parent.timeouts if parent else ()
        """Those that it is within, or was made within."""
        self.polls = 0
        """Its durable timeouts that have expired since it last used the context."""
        self.has_timeout = False
        """It has set one since its latest stored step. That may have expired only earlier."""
        self.origin = _ROOT
        self._counts: dict[bytes, int] = {}

    def twin(self) -> "Branch":
        """Makes the ids that this branch would make now, whatever alias it takes later."""
        other = Branch(self.tree, self.path)
        other._counts = self._counts
        return other

    def enter(self, name: bytes, parent: "Branch", *, is_timeout: bool) -> None:
        """Takes the path of a task with this name, or its alias."""
        tree, path = self.tree, parent.path
        if tree.renamed is not None:
            self.path = tree.renamed.path_for(name, path, is_timeout=is_timeout)
            self.origin = Origin(name, self.path, parent.origin, tree.shown, is_timeout)
            self._counts, self.random = (
                (parent._counts, parent.random) if self.path == path else ({}, None)
            )

    def enter_timeout(self, user: str) -> Callable[[], None]:
        """Returns what leaves it. `user` is the function that sets it."""
        origin, path, counts, random = self.origin, self.path, self._counts, self.random
        self.enter(self.next_id(b"@timeout:%b()" % user.encode()) + b"/", self, is_timeout=True)
        inner = self.origin

        def leave() -> None:
            if self.origin is inner:
                self.random = self.random if self.path == path else random
                self.origin, self.path, self._counts = origin, path, counts

        return leave

    def drop_joined(self) -> None:
        """After the error of a task the code gets no results, unless a `gather` returns errors."""
        awaited = awaited_by(self.task)
        if parts_of(awaited) is None or has_failed(awaited):
            self.joined = []

    def next_id(self, name: bytes) -> bytes:
        count = self._counts[name] = self._counts.get(name, 0) + 1
        found = b"%b%b#%d" % (self.path, name, count)
        if len(found) > _ID_BYTES_MAX:
            return blake2b(found, digest_size=16).hexdigest().encode()
        return found


class BranchTree:
    """The living branches of one replay. `on_end` is called when one has ended."""

    def __init__(self, run: bytes, on_end: Callable[[], None]) -> None:
        self.run = run
        self._on_end: Callable[[], None] | None = on_end
        self.branches: dict[asyncio.Future[Any], Branch] = {}
        self.size = 0
        """This also counts timeouts, and a task that starts eagerly before `branches` has it."""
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
        self.new_timeout: Callable[..., Timeout] | None = None
        """Of a run whose timeouts are durable."""
        self.renamed: RenamedTasks | None = None
        self.shown = 0
        """The turn of the latest end that the code has seen."""
        self.timeouts: dict[Timeout, None] = {}
        self.is_expiry_stored = False
        """The latest timeout that has expired was durable."""
        self.timers: dict[object, asyncio.Handle] = {}
        """The other timers of the branches."""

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
        self._on_end = self.refuse = self.new_timeout = None
        tasks = [task for task, branch in self.branches.items() if branch.uses_context]
        for task in tasks:
            task.cancel()
        return tasks

    def ended(self, task: asyncio.Future[Any]) -> None:
        branch = self.branches.pop(task)
        branch.task = branch.effect = None
        if (parent := branch.parent) and parent.joined and has_failed(task):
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
        return {each.path: self._is_foreign(each) for each in self.branches.values()}

    def follows_timeout(self, new_ids: Iterable[bytes]) -> bool:
        """Whether the code may want one of these steps only since a timeout has not expired."""
        paths = tuple(each.path for each in self.branches.values() if each.has_timeout)
        return any(each.startswith(paths) for each in new_ids)

    def awaited(self) -> dict[asyncio.Future[Any], Any]:
        """The future that each living task waits for, or None."""
        return {task: awaited_by(task) for task in self.branches}

    def prune_timers(self) -> None:
        while self.timers and next(reversed(self.timers.values())).cancelled():
            self.timers.popitem()

    def has_timers(self, *, polls: bool = True) -> bool:
        """Those that no step can stand for."""
        self.prune_timers()
        return bool(self.timers) or (polls and self.is_polling)

    @property
    def is_polling(self) -> bool:
        return any(each.is_poll for each in self.timeouts)

    def exposed(
        self, holders: Iterable[object], opaque: tuple[type, ...]
    ) -> tuple[list[Branch], int]:
        unknown = list(filter(self._is_foreign, self.branches.values()))
        targets = {
            each: id(awaited_by(each.task))
            for each in unknown
            if not (each.in_thread or awaited_by(each.task) in (None, each.task))
        }
        code = [each.get_coro() for each in self.branches if isinstance(each, asyncio.Task)]
        owners = [*self.branches, *code, *self.timeouts, *holders]
        found, cost = exposed_among(targets.values(), owners, (Branch, BranchTree, *opaque))
        return [each for each in unknown if each not in targets or targets[each] in found], cost

    def adopt_all(self) -> None:
        """For a run without exposed branches: nothing but `close` could end its tasks."""
        for each in self.branches.values():
            each.uses_context = True

    def _is_foreign(self, branch: Branch) -> bool:
        if branch not in self.loose:
            return branch in self._foreign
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
        awaited = awaited_by(branch.task)
        if awaited is None or awaited.done():
            return BranchActivity.RUNNABLE
        if branch.in_thread:
            return BranchActivity.THREAD
        joins = awaited is not branch.task and (self._is_own(awaited) or self._joins(branch))
        # A gather becomes a join when its foreign parts are done.
        if self.has_forked and (joins or parts_of(awaited) is None):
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

    def _joins(self, branch: Branch) -> bool:
        joined = joined_by(branch.task)
        return joined is not None and all(map(self._is_own, joined))

    def _is_own(self, future: asyncio.Future[Any]) -> bool:
        gathered = parts_of(future)
        if gathered is None:
            return future.done() or future in self.branches
        return all(map(self._is_own, gathered))


class _BranchTask(asyncio.Task[Any]):
    """Its hash comes from its path, so a set of tasks has the same order in each replay."""

    def __init__(self, branch: Branch, work: Coroutine[Any, Any, Any], **options: Any) -> None:
        self._hash = crc32(branch.tree.run + branch.path)
        super().__init__(work, **options)

    def __hash__(self) -> int:
        return self._hash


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
        branch.enter(path, parent, is_timeout=False)
        branch.is_unwinding = parent.is_unwinding or sys.exception() is not None
        branch.is_shuffled = parent.is_shuffled or is_in_as_completed()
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
    if (branch := current.get()) is not None and branch.path and not branch.tree.is_closed:
        return _BranchTask(branch, work, loop=loop, **options)
    return asyncio.Task(work, loop=loop, **cast(Any, options))
