"""Code that continues after its timeout: counts it, and keeps other attempts from running with
it."""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING

from flo._rpc.retry_loop import EAGER_PAUSES, insist
from flo.exceptions import FloError, NotConnectedError
from flo.functions._runtime.interruption import leftovers
from flo.functions._runtime.interruption.leftovers import Pending
from flo.functions._runtime.interruption.time_limits import TIMEOUT_ERROR, TimedOutAwait
from flo.functions._store import timeout_markers as markers
from flo.functions._store.values import text_of
from flo.wire.messages.run import Step, Task
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.messages.run_rules import RunSchedulingRules

if TYPE_CHECKING:
    from flo.functions._runtime.worker.host import WorkerRuntime

GRACE_S = 1.0
"""How long timed-out code may clean up, before it counts as hung."""
RETRY_MS = 1000
"""The pause of a run that has found timed-out code in its way."""
_UNWIND_S = 0.05
"""Code that gives way within this time needs no marker."""
_RENEWALS_PER_LEASE = 6
_LEASE_MS_DEFAULT = 10_000

_logger = logging.getLogger("flo.worker")
_keepers: set[asyncio.Task[None]] = set()
"""They outlive their worker, as the code does. The event loop holds tasks only weakly."""


class TimedOutCalls:
    """A worker's calls that still run `GRACE_S` after their timeout, or long after a cancel.
    `len` counts them."""

    def __init__(self) -> None:
        self.on_new: Callable[[], object] | None = None
        """Called in the event loop when their number has risen."""
        self.markers: set[bytes] = set()
        """This worker's own, which it obeys even if they have expired in an outage."""
        self._calls: set[Pending] = set()

    def __len__(self) -> int:
        return len(self._calls)

    def __iter__(self) -> Iterator[Pending]:
        return iter(self._calls)

    def add(self, calls: Collection[Pending]) -> bool:
        """Returns whether one of them is new, and still runs."""
        new = [call for call in calls if not call.done() and call not in self._calls]
        for call in new:
            self._calls.add(call)
            call.add_done_callback(self._calls.remove)
        if new and self.on_new is not None:
            self.on_new()
        return bool(new)


class TaskTimeouts:
    """The timeouts of one task. `rules` is None if attempts may overlap with timed-out code."""

    __slots__ = ("_calls", "_cut", "_host", "_marked", "_rules", "_task", "began_at", "is_hung")

    def __init__(
        self, host: "WorkerRuntime", task: Task, rules: RunSchedulingRules | None = None
    ) -> None:
        self._host = host
        self._task = task
        self._rules = rules if host.uses_markers else None
        self._calls: Sequence[Pending] = ()
        self._cut: Sequence[Pending] = ()
        self._marked: Sequence[asyncio.Event] = ()
        self.began_at = monotonic()
        self.is_hung = False
        """The task awaits code that has ignored its timeout."""

    @property
    def has_expired(self) -> bool:
        return bool(self._calls)

    @property
    def goes_on(self) -> bool:
        """Whether timed-out code of the task still runs."""
        return not all(call.done() for call in self._calls)

    @property
    def code_left(self) -> list[Pending]:
        """What still runs although it has timed out or was cut off."""
        return [call for call in (*self._calls, *self._cut) if not call.done()]

    def add_cut_code(self, calls: Collection[Pending]) -> None:
        self._cut = [*(call for call in self._cut if not call.done()), *calls]

    async def mark_code_left(self, *, for_rollbacks: bool, for_key: bool) -> None:
        """Comes before the task's last report."""
        if self._host.uses_markers and (calls := self.code_left):
            if for_rollbacks:
                await self._keep_marker(markers.scope_of_cut(self._task.run), calls).wait()
            if for_key and self.keeps_place and self._cut:
                await self._keep_marker(self.scope, calls).wait()

    @property
    def scope(self) -> bytes:
        """The prefix of its markers; empty if it makes none."""
        return b"" if self._rules is None else markers.scope_of(self._task, self._rules)

    @property
    def keeps_place(self) -> bool:
        """Whether its code keeps a concurrency slot in the cluster after a cancel."""
        return self._rules is not None and self._rules.concurrency > 0

    @property
    def forbids_work(self) -> bool:
        """Whether the task must begin nothing new, as its timed-out code still runs."""
        return bool(self._marked) and self.goes_on

    def may_be_marked(self, *, has_timeout: bool, steps: Sequence[Step] | None = None) -> bool:
        """Whether `is_marked` is worth its request. A job has no `steps`."""
        if self._rules is None:
            return False
        if self._rules.concurrency:
            return has_timeout or steps is not None
        if has_timeout:
            return self._task.attempt > 1 or bool(steps)
        return any(step.output.startswith(TIMEOUT_ERROR) for step in steps or ())

    async def is_marked(self) -> bool:
        """Whether any worker runs timed-out code of this run or its key. Raises FloError."""
        assert self._rules is not None, "`may_be_marked` must be called before `is_marked`"
        host, scope = self._host, markers.scope_of(self._task, self._rules)
        if any(marker.startswith(scope) for marker in host.timed_out.markers):
            return True
        return await insist(partial(markers.exist, host.gateway, slot_of_id(self._task.run), scope))

    async def wait_for_markers(self) -> None:
        """Comes before the report after which another attempt could begin."""
        for marked in self._marked:
            await marked.wait()

    def expired(self, calls: Collection[Pending], covers: Callable[[Context], bool]) -> None:
        """Follows the code of a time limit that has just expired."""
        loop = asyncio.get_running_loop()
        if self._rules is not None:
            code = [it for each in calls for it in getattr(each, "work", (each,))]
            programs = leftovers.programs_of(code, monotonic() - self.began_at)
            calls = [*calls, *programs, *leftovers.threads_of(covers)]
        self._calls = [*(call for call in self._calls if not call.done()), *calls]
        # In an empty context, they keep nothing of the task alive and are no branch of it.
        loop.call_later(GRACE_S, self._count, calls, context=Context())
        if self._rules is not None and calls:
            marked = self._keep_marker(self.scope, calls)
            self._marked = [*(each for each in self._marked if not each.is_set()), marked]

    def _keep_marker(self, scope: bytes, calls: Collection[Pending]) -> asyncio.Event:
        marked = asyncio.Event()
        work = self._mark(markers.new_marker(scope), calls, marked)
        renewer = Context().run(asyncio.create_task, work, name="flo timed-out code")
        _keepers.add(renewer)
        renewer.add_done_callback(_keepers.remove)
        return marked

    def _count(self, calls: Collection[Pending]) -> None:
        for call in calls:
            if isinstance(call, TimedOutAwait) and not call.done():
                self.is_hung = True
                call.add_done_callback(self._unwound)
        if self._host.timed_out.add(calls):
            waits = "" if self._rules is None else "; further attempts wait for it"
            _logger.warning("%s is still running after its timeout%s", self, waits)

    def _unwound(self, _: object) -> None:
        self.is_hung = False

    def __str__(self) -> str:
        return f"run {format_id(self._task.run)} of {text_of(self._task.function)!r}"

    async def _mark(self, marker: bytes, calls: Collection[Pending], marked: asyncio.Event) -> None:
        """Keeps a marker in the cluster until the calls have returned, or the client is closed."""
        gateway, slot = self._host.gateway, slot_of_id(self._task.run)
        ttl_ms, own = self._task.lease_ms or _LEASE_MS_DEFAULT, self._host.timed_out.markers
        put = partial(markers.put, gateway, slot, marker, ttl_ms)
        pause_s = _UNWIND_S
        try:
            while (await asyncio.wait(calls, timeout=pause_s))[1]:
                own.add(marker)
                pause_s = ttl_ms / 1000 / _RENEWALS_PER_LEASE
                try:
                    await insist(put, pauses=EAGER_PAUSES)
                except NotConnectedError:
                    return
                except FloError as error:
                    _logger.warning(
                        "could not notify other workers that %s is still running after its "
                        "timeout: %s",
                        self,
                        error,
                    )
                marked.set()
            if marker in own:
                with suppress(FloError):  # Then it expires.
                    await markers.delete(gateway, slot, marker)
        finally:
            own.discard(marker)
            marked.set()
