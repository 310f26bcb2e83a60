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
from typing import TYPE_CHECKING, Any

from flo.functions._runtime.durable.asyncio_internals import is_event_loop, module_of, timeout_user
from flo.functions._runtime.durable.branches import Branch, current
from flo.functions._store.step_fingerprints import PLAIN
from flo.functions._store.step_ids import TIMEOUT
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import WAITS_MAX, StepKind, StepStatus

if TYPE_CHECKING:
    from flo.functions._runtime.durable.replay import Replay


class Timeout:
    """Stands in for the loop's handle. It is *local* until it has a step.

    It is named after the function that sets it, so that the timeouts of libraries, which differ
    between replays, do not shift its number. The durable function, `code`, may be renamed.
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
        self._replay, self._branch, self._work, self.at_s = replay, branch, work, at_s
        self._id = branch.next_id(b"%b:%b" % (TIMEOUT, name.encode()))
        self._was_examined = False
        self.is_due = False
        self.is_around_work = False
        branch.timeouts += (self,)
        branch.tree.timeouts[self] = None
        branch.tree.size += 1  # Its branch now leaves the order of ends to the driver.
        branch.tree.has_forked = True
        entry = replay.journal.stored.pop(self._id, None)
        self.is_local = entry is None
        if entry is None:
            loop = asyncio.get_running_loop()
            self._disarm = loop.call_at(at_s, self._come_due, context=Context()).cancel
            replay.wake()
        else:
            self._disarm = replay.call_at_end(entry, self.expire)

    def cancel(self) -> None:
        branch = self._branch
        if self in branch.tree.timeouts:
            del branch.tree.timeouts[self]
            branch.timeouts = tuple(each for each in branch.timeouts if each is not self)
            branch.tree.size -= 1
            self._disarm()
            del self._disarm, self._work

    def expire(self) -> None:
        if self in self._branch.tree.timeouts:
            work = self._work
            self.cancel()
            self._replay.has_timed_out = not self.is_local
            work()

    def _come_due(self) -> None:
        if self._branch.tree.is_closed:
            self.expire()
        else:
            self.is_due = self._replay.has_due_timeouts = True
            self._replay.wake()

    def is_durable(self) -> bool:
        """Whether the code within it has used the context, or waits only for other branches."""
        if not self.is_around_work and (self.is_due or not self._was_examined):
            self._was_examined, branches = True, self._branch.tree.branches.values()
            if any(each.uses_context and each is not self._branch for each in branches):
                within = (each for each in branches if self in each.timeouts)
                self.is_around_work = self._replay.is_isolated(within)
        return self.is_around_work

    def store(self) -> None:
        """As a sleep for the rest of its time, or as a value if that is over."""
        replay, left_s = self._replay, self.at_s - asyncio.get_running_loop().time()
        if replay.is_sealed or not left_s * 1000 < TTL_MS_MAX:
            return
        with suppress(asyncio.CancelledError):  # The run has too many steps.
            if self.is_due:
                replay.ask(self._id, PLAIN)
                new = NewStep(self._id, TIMEOUT, StepKind.VALUE.value, StepStatus.DONE.value)
                entry = replay.finish(new)
            else:
                new = NewStep(self._id, TIMEOUT, StepKind.SLEEP.value, StepStatus.OPEN.value)
                entry = replay.add(new._replace(ms=max(0, ceil(left_s * 1000))))
            self._disarm()
            self.is_local = self.is_due = False
            self._disarm = replay.call_at_end(entry, self.expire)


def expire_due(replay: "Replay") -> None:
    """Needs the branches at rest."""
    replay.has_due_timeouts = False
    due = sorted((each for each in replay.tree.timeouts if each.is_due), key=lambda it: it.at_s)
    durable = [not replay.tree.is_closed and each.is_durable() for each in due]
    for each, is_durable in zip(due, durable, strict=True):
        (each.store if is_durable else each.expire)()


def store_open(replay: "Replay", *, is_suspending: bool) -> None:
    """The earliest first. They leave the code half of the waits that it could still open."""
    timeouts = replay.tree.timeouts
    local = sorted((each for each in timeouts if each.is_local), key=lambda it: it.at_s)
    stored = len(timeouts) - len(local)
    room = (WAITS_MAX - replay.open_waits + stored) // 2 - stored
    for each in local[: max(0, room)]:
        if is_suspending or each.is_durable():
            each.store()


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
        if branch is None or branch.tree.is_closed or not args[1:]:
            return schedule(*args, **options)
        frame, tree, work = sys._getframe(1), branch.tree, partial(*args[1:])
        user = timeout_user(frame)
        if is_event_loop(frame) or module_of(user or frame).startswith("flo."):
            return schedule(*args, **options)
        is_named = not branch.is_shuffled and branch.task in (None, asyncio.current_task())
        if user is not None and tree.new_timeout is not None and is_named:
            return tree.new_timeout(
                branch, name=user.f_code.co_name, at_s=origin_s() + args[0], work=work
            )

        def run() -> None:
            tree.timers.pop(work, None)
            work()

        tree.has_timers()
        handle = tree.timers[work] = schedule(args[0], run, **options)
        return handle

    return route
