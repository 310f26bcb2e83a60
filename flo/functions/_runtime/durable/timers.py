"""The timers that a durable function sets on the event loop, outside its steps.

A timeout of asyncio is durable if it is around work of the run. It then expires as a step, so each
replay sees that at the same point. Any other timer stays the loop's.
"""

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from math import ceil
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from flo.functions._runtime.durable.asyncio_internals import (
    awaited_by,
    is_event_loop,
    is_raised_by_asyncio,
    joined_by,
    module_of,
    timeout_user,
)
from flo.functions._runtime.durable.branches import Branch, current
from flo.functions._runtime.interruption.time_limits import TIMEOUT_ERROR
from flo.functions._store.step_fingerprints import PLAIN
from flo.functions._store.step_ids import RETRIED, TIMEOUT
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import WAITS_MAX, StepKind, StepStatus

if TYPE_CHECKING:
    from flo.functions._runtime.durable.replay import Replay
    from flo.functions._runtime.task.journal import JournalStepEntry

POLLS_MAX = 10
"""After so many expiries without a use of the context, a branch is taken for a polling loop."""
_POLL_S_MAX = 59.9
"""A longer timeout is durable even then."""
_CATCH_UP_S = 0.5
_EMPTY = Context()
_DONE = StepStatus.DONE.value


class Timeout:
    """Stands in for the loop's handle. It is *local* until it has a step.

    Timeouts around I/O differ between replays, and must not shift other ids. So those around
    a use of the context have their own numbers. The rest are numbered for each function that
    sets them; the durable function, `code`, may be renamed.
    """

    def __init__(
        self,
        replay: "Replay",
        code: object,
        branch: Branch,
        *,
        name: str,
        at_s: float,
        work: Callable[[], object],
    ) -> None:
        name = "" if name == getattr(code, "__name__", None) else name
        self._replay, self.branch, self._work, self.at_s = replay, branch, work, at_s
        self._ids = branch.twin()
        self.is_local = True
        self.is_due = self.is_durable = self.was_examined = self._has_work = False
        self.cuts: list[bool] = []
        """For each unfinished step that its expiry has cancelled, whether that declares an undo."""
        branch.timeouts += (self,)
        branch.tree.timeouts[self] = None
        branch.tree.size += 1  # Its branch now leaves the order of ends to the driver.
        branch.tree.has_forked = True
        self.arm(at_s)
        is_short = at_s - asyncio.get_running_loop().time() < _POLL_S_MAX
        self.is_poll = is_short and branch.polls >= POLLS_MAX
        if not self.is_poll:
            self._take_id(branch.next_id(b"%b:%b" % (TIMEOUT, name.encode())))
        replay.wake()

    def arm(self, at_s: float) -> None:
        loop, self.is_due = asyncio.get_running_loop(), False
        self._disarm = loop.call_at(at_s, self._come_due, context=Context()).cancel

    def note_work(self) -> None:
        if not self._has_work and self in self.branch.tree.timeouts:
            self._has_work = self.is_durable = True
            self.branch.polls, self.is_poll = 0, False
            self._take_id(self._ids.next_id(TIMEOUT))

    def _take_id(self, step_id: bytes) -> None:
        stored = self._replay.journal.stored
        if self.is_local:
            self._id, self.retries = step_id, 0
            while stored.pop(RETRIED + self._id, None):
                stored.pop(self._id, None)
                self.retries += 1
                self._id = b"%b.%d" % (step_id, self.retries)
            if entry := stored.pop(self._id, None):
                self._follow(entry)

    def retry(self) -> None:
        """Makes the next replay ignore its expiry, and wait for the code that it has cut off."""
        journal, output = self._replay.journal, TIMEOUT_ERROR + b"asyncio"
        new = NewStep(RETRIED + self._id, b"retry", StepKind.VALUE.value, _DONE, output)
        journal.give_turn(journal.add(new))
        if left := journal.timeouts.code_left:
            journal.timeouts.expired(left, lambda _: False)

    def _follow(self, entry: "JournalStepEntry") -> None:
        self._disarm()
        self.is_local = self.is_due = False
        self._disarm = self._replay.call_at_end(entry, self.expire, self.at_s)

    def cancel(self) -> None:
        branch = self.branch
        if self in branch.tree.timeouts:
            del branch.tree.timeouts[self]
            branch.timeouts = tuple(each for each in branch.timeouts if each is not self)
            branch.tree.size -= 1
            self._disarm()
            del self._disarm, self._work

    def expire(self) -> None:
        if self in self.branch.tree.timeouts:
            work = self._work
            self.cancel()
            self._replay.expired = None if self.is_local else self
            self.branch.tree.is_expiry_stored = not self.is_local
            self.branch.polls += not self.is_local
            work()

    def _come_due(self) -> None:
        if self.branch.tree.is_closed:
            self.expire()
        else:
            self.is_due = self._replay.has_due_timeouts = True
            self._replay.wake()

    def store(self) -> None:
        """As a sleep for the rest of its time, or as a value if that is over."""
        replay, left_s = self._replay, self.at_s - asyncio.get_running_loop().time()
        if replay.is_sealed or self.is_poll or not left_s * 1000 < TTL_MS_MAX:
            return
        with suppress(asyncio.CancelledError):  # The run has too many steps.
            if self.is_due:
                replay.ask(self._id, PLAIN)
                new = NewStep(self._id, TIMEOUT, StepKind.VALUE.value, _DONE)
                entry = replay.finish(new)
            else:
                new = NewStep(self._id, TIMEOUT, StepKind.SLEEP.value, StepStatus.OPEN.value)
                entry = replay.add(new._replace(ms=max(0, ceil(left_s * 1000))))
            self._follow(entry)


def _around_io(replay: "Replay") -> set[Timeout]:
    """Those in which a branch awaits something outside, or a library's task that does."""
    exposed = replay.exposed()
    tasks = {each.task for each in exposed if not each.uses_context}
    for task, branch in replay.tree.branches.items() if tasks else ():
        if branch.timeouts and tasks & {awaited_by(task), *(joined_by(task) or ())}:
            exposed.append(branch)
    return {timeout for each in exposed for timeout in each.timeouts}


def _examine(replay: "Replay", timeouts: list[Timeout]) -> None:
    """Makes those durable that wait only for other branches."""
    users = {each for each in replay.tree.branches.values() if each.uses_context}
    unsure = [it for it in timeouts if not (it.is_durable or it.is_poll or users <= {it.branch})]
    around_io = _around_io(replay) if unsure else ()
    for each in unsure:
        each.is_durable, each.was_examined = each not in around_io, True


def expire_due(replay: "Replay") -> None:
    """Needs the branches at rest. A replay that is behind stores no expiry, as the run had none."""
    replay.has_due_timeouts = False
    due = sorted((each for each in replay.tree.timeouts if each.is_due), key=lambda it: it.at_s)
    _examine(replay, due)
    is_behind = replay.matcher.is_behind
    around_io = _around_io(replay) if is_behind else ()
    for each in due:
        if replay.tree.is_closed or not each.is_durable or each in around_io:
            each.expire()
        elif is_behind:
            each.arm(asyncio.get_running_loop().time() + _CATCH_UP_S)
        else:
            each.store()


def store_open(replay: "Replay", *, is_suspending: bool) -> None:
    """The earliest first. They leave the code half of the waits that it could still open."""
    timeouts = replay.tree.timeouts
    local = sorted((each for each in timeouts if each.is_local), key=lambda it: it.at_s)
    stored = len(timeouts) - len(local)
    room = ceil((WAITS_MAX - replay.open_waits + stored) / 2) - stored
    if not is_suspending:
        _examine(replay, [each for each in local if not each.was_examined and replay.may_search])
        local = [each for each in local if each.is_durable]
    for each in local[: max(0, room)]:
        each.store()


def is_stored_expiry(replay: "Replay", error: BaseException) -> bool:
    """Whether it comes from a durable timeout, which each replay would meet again."""
    if isinstance(error, BaseExceptionGroup):
        return any(is_stored_expiry(replay, each) for each in error.exceptions)
    return isinstance(error, TimeoutError) and (
        bool(replay.expired) or (replay.tree.is_expiry_stored and is_raised_by_asyncio(error))
    )


def install(loop: Any) -> None:
    """Routes the timers of branches through this module, as the task factory does their tasks."""
    if not hasattr(loop, "_flo_timers"):
        with suppress(AttributeError):  # A loop without attributes keeps all its timers.
            loop._flo_timers = True
            loop.call_at = _routed(loop.call_at, float)
            loop.call_later = _routed(loop.call_later, loop.time)


def _routed(schedule: Callable[..., Any], origin_s: Callable[[], float]) -> Callable[..., object]:
    def route(*args: Any, **options: Any) -> object:
        branch = current.get()
        # The worker gives its own timers an empty context.
        is_of_run = branch and len(args) > 1 and options.get("context") != _EMPTY
        if branch is None or not is_of_run or branch.tree.is_closed:
            return schedule(*args, **options)
        seconds, callback, *values = args
        frame, tree, work = sys._getframe(1), branch.tree, partial(callback, *values)
        user = timeout_user(frame)
        if is_event_loop(frame) or module_of(user or frame).startswith("flo."):
            return schedule(*args, **options)
        is_named = not branch.is_shuffled and branch.task in (None, asyncio.current_task())
        branch.has_timeout |= bool(user) or module_of(frame) != "asyncio.tasks"
        name = user.f_code.co_name if user and is_named else None
        leave: Callable[[], None] | None = None

        def run() -> None:
            tree.timers.pop(work, None)
            if leave is not None:
                leave()
            work()

        handle: Timeout | asyncio.Handle
        if name and tree.new_timeout:
            handle = tree.new_timeout(branch, name=name, at_s=origin_s() + seconds, work=run)
        else:
            tree.prune_timers()
            handle = tree.timers[work] = schedule(seconds, run, **options)
        if name is None or tree.renamed is None:
            return handle
        leave = branch.enter_timeout(name)
        return SimpleNamespace(cancel=lambda: (leave(), handle.cancel()))

    return route
