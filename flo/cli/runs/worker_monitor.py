"""Keeps the supervisor informed from inside a process of `flo worker`, and obeys its orders."""

import asyncio
import logging
import sys
from collections.abc import Callable
from math import inf
from threading import Thread
from time import monotonic
from typing import cast

from flo._util.system import resident_or_peak_bytes
from flo.cli.runs.worker_options import WorkerOptions
from flo.cli.runs.worker_state import (
    OVERDUE_AFTER_S,
    TICK_S,
    AppRegistrationInfo,
    ExitCause,
    SharedMemoryField,
    SupervisorCommand,
    WorkerSharedMemory,
)
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.interruption.stopped_code import StoppedCode
from flo.functions._runtime.interruption.timed_out import GRACE_S, TaskTimeouts
from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.presence import LocalWorkerRegistration
from flo.functions.app import App

_logger = logging.getLogger("flo.worker")


def run_in(thread: Thread) -> bytes | None:
    """The run whose job or branch another thread is executing; None in a task that a job or a step
    has made itself."""
    frame = sys._current_frames().get(thread.ident or 0)
    while frame is not None:
        if frame.f_globals.get("__name__", "").startswith("flo.functions."):
            for value in list(frame.f_locals.values()):
                # One that is being constructed has no task yet.
                if issubclass(type(value), FunctionRunAttempt | Replay) and hasattr(value, "task"):
                    return cast(bytes, value.task.run)
        frame = frame.f_back
    return None


class ProcessMonitor:
    """A task costs it three writes to the shared memory, and no message."""

    def __init__(
        self, state: WorkerSharedMemory, options: WorkerOptions, app: App, stop: Callable[[], None]
    ) -> None:
        self._state = state
        self._options = options
        self._app = app
        self._stop = stop
        self._host: WorkerRuntime | None = None
        self._rows: dict[FunctionRunAttempt, tuple[int, float]] = {}
        """The place in the table, and the end of the timeout."""
        self._outliving: dict[TaskTimeouts | StoppedCode, int] = {}
        """The rows of timed-out or cancelled code whose task has ended."""
        self._hung_since: dict[object, float] = {}
        self._has_timed_out = False
        self._runs_left = options.max_runs or inf
        self._has_served = False
        self._is_leaving = False
        self.is_stopped = False
        """By a signal or the supervisor, and not to be replaced by a fresh process."""

    @property
    def has_timed_out(self) -> bool:
        """Whether timed-out code may run, also in a thread that the code has started itself."""
        return self._has_timed_out or bool(self._hung_since or self._rows)

    @property
    def has_running_code(self) -> bool:
        return bool(self._hung_since or self._rows) or any(it.goes_on for it in self._outliving)

    def attach(self, host: WorkerRuntime) -> None:
        self._host = host
        host.stalls.on_step = self._note_progress
        ends_programs = any(it._policy.waits_for_timed_out for it in self._app.functions.values())
        self._state.fields[SharedMemoryField.ENDS_PROGRAMS] = ends_programs

    def hold(self, attempt: FunctionRunAttempt) -> None:
        now, scope, overdue_at = monotonic(), b"", inf
        if timeout_ms := attempt._function._settings.task_ms:
            scope, overdue_at = attempt.timeouts.scope, now + timeout_ms / 1000
        self._rows[attempt] = self._state.add(attempt.task, now, scope, overdue_at), overdue_at

    def begin(self, attempt: FunctionRunAttempt) -> None:
        self._note_progress()
        self._runs_left -= 1
        # A stopping worker begins no step, so a durable function would never advance.
        if self._runs_left <= 0 and not attempt._function._has_context:
            self.leave(ExitCause.RUNS)

    def forget(self, attempt: FunctionRunAttempt) -> None:
        self._state.remove(self._rows.pop(attempt)[0])
        self._has_served = True
        if (timeouts := attempt.timeouts).has_expired:
            self._has_timed_out, now = True, monotonic()
            if timeouts.goes_on:
                self._outliving[timeouts] = self._state.add(attempt.task, now, timeouts.scope, now)
        if (stopped := attempt.stopped) is not None and stopped.goes_on:
            row = attempt.task, monotonic(), b"", stopped.overdue_at
            self._outliving[stopped] = self._state.add(*row, is_cancelled=True)
        if self._runs_left <= 0:
            self.leave(ExitCause.RUNS)

    async def stay_listed(self, presence: LocalWorkerRegistration) -> None:
        assert self._host is not None, "the worker has not been started"
        options, functions = self._options, self._app.functions.values()
        concurrency = options.concurrency * options.processes
        registration = presence.registration._replace(max_concurrency=concurrency)
        partitions = {it for each in functions for it in self._host.gateway.partitions_of(each)}
        names = tuple(each._encoded_name for each in functions)
        self._state.publish(AppRegistrationInfo(registration, names, tuple(sorted(partitions))))
        while not self._state.fields[SharedMemoryField.IS_LISTED]:  # noqa: ASYNC110
            await asyncio.sleep(TICK_S / 4)
        presence.listed.set()

    def leave(self, cause: ExitCause) -> None:
        """Takes nothing more, and ends after the work that has begun."""
        if cause is ExitCause.SIGNAL and not self.is_stopped:
            self.is_stopped = True
            _logger.info(
                "stopping after the work in progress; send a second signal to stop immediately"
            )
        if not self._is_leaving:
            self._is_leaving = True
            self._state.fields[SharedMemoryField.LEAVES] = cause
            self._stop()

    async def run(self) -> None:
        """Until it is cancelled."""
        fields, most = self._state.fields, self._options.max_memory
        while True:
            fields[SharedMemoryField.HEARTBEAT] += 1
            if (host := self._host) is not None:
                fields[SharedMemoryField.LOAD] = min(host.claimed, host.concurrency)
                self._follow_timeouts(host)
            if order := fields[SharedMemoryField.ORDER]:
                self.is_stopped |= order == SupervisorCommand.DRAIN
                self.leave(ExitCause.SIGNAL if order == SupervisorCommand.STOP else ExitCause.ORDER)
            # A limit below the app's own size must not keep it from working.
            if most and self._has_served and (resident_or_peak_bytes() or 0) > most:
                self.leave(ExitCause.MEMORY)
            await asyncio.sleep(TICK_S)

    def _note_progress(self) -> None:
        self._state.fields[SharedMemoryField.PROGRESS] += 1

    def _follow_timeouts(self, host: WorkerRuntime) -> None:
        now = monotonic()
        for ended in [each for each in self._outliving if not each.goes_on]:
            self._state.remove(self._outliving.pop(ended))
        self._hung_since = {each: self._hung_since.get(each, now) for each in host.timed_out}
        if now - min(self._hung_since.values(), default=now) >= OVERDUE_AFTER_S - GRACE_S:
            stopped = (each for each in self._outliving if isinstance(each, StoppedCode))
            is_cancelled = any(each.overdue_at <= now for each in stopped)
            self.leave(ExitCause.CANCEL if is_cancelled else ExitCause.TIMEOUT)
        # A task that is past its timeout only because the cluster is slow does not hang.
        for attempt, (at, overdue_at) in self._rows.items():
            if overdue_at <= now and attempt.is_reporting:
                self._state.excuse(at)
