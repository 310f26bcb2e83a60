"""One task of a run on a worker: runs the function's code, and reports what comes next."""

import asyncio
import logging
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, TypeVar, cast

from flo._rpc.handler_scope import attempt_limit
from flo._rpc.retry_loop import insist
from flo._util.cancellation import FAILURES, is_interruption
from flo._worker.handler import retry_delay_ms
from flo._worker.postponing import SLOT_PAUSE_S, is_refusal, log_postponed, note_of, run_delay_ms
from flo.exceptions import (
    FloError,
    LeaseLostError,
    NotConnectedError,
    NotFoundError,
    ServerError,
    StepError,
    UpcastError,
    ValidationError,
)
from flo.functions import blocking
from flo.functions._history.calls import read_notes
from flo.functions._runtime.determinism.progress import is_work, without_wind_down
from flo.functions._runtime.determinism.renamed_tasks import RenamedTasks
from flo.functions._runtime.durable import operator_waits, refusals, rollback, saga, timers, trial
from flo.functions._runtime.durable.probe import Probe
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.durable.steps import StepOptions, backoff_ms, is_permanent
from flo.functions._runtime.durable.trial import Trial
from flo.functions._runtime.interruption.leftovers import Pending
from flo.functions._runtime.interruption.stopped_code import StoppedCode
from flo.functions._runtime.interruption.time_limits import ThreadCallTimeLimit, limited, overdue
from flo.functions._runtime.interruption.timed_out import GRACE_S, RETRY_MS
from flo.functions._runtime.task import stored_defaults
from flo.functions._runtime.task.crash_backoff import FAILURES_AT_ONCE, crash_delay_ms
from flo.functions._runtime.task.failure_handlers import start_handler
from flo.functions._runtime.task.journal import (
    GO_ON,
    Journal,
    JournalStepEntry,
    TaskOutcome,
    blocked,
)
from flo.functions._runtime.task.output_writer import OutputSource
from flo.functions._runtime.task.progress_writer import ProgressWriter
from flo.functions._runtime.task.received_events import find_trigger
from flo.functions._runtime.user_code import tracebacks
from flo.functions._runtime.user_code.middleware import with_middleware
from flo.functions._runtime.user_code.scope import RunningAttempt, TaskScope, running
from flo.functions._runtime.user_code.telemetry import observe
from flo.functions._runtime.worker.host import ConcurrencySlot, WorkerRuntime
from flo.functions._runtime.worker.run_cache import LONG_MAPS_MAX
from flo.functions._store.defaults import may_vary
from flo.functions._store.event_records import is_of_event
from flo.functions._store.gateway import Gateway, verify_input
from flo.functions._store.step_ids import ROLLBACK
from flo.functions._store.value_limits import has_standard_limits
from flo.functions._store.values import describe, text_of
from flo.functions.app import Function
from flo.functions.context import Context
from flo.functions.secret_types import Secrets
from flo.wire.messages.engine_terms import WORKFLOW
from flo.wire.messages.run import FunctionList, RunGet, RunHistoryEntry, Step, Task
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.phrases import ENDPOINT, INPUT_OF
from flo.wire.run_terms import NextRunAction, RunSizeClass, RunState, StepKind
from flo.wire.status import Reason
from flo.wire.tuples import build

_CLEANUP_S = 5.0
"""How long a task waits for the `finally` blocks of a function that it has closed."""
_SEALED_MS = 30_000
"""How long the code of a saga gets to register its undos again, once its rollback has begun."""
_NOT_UPGRADED = (Reason.UNKNOWN_OP.name, Reason.MALFORMED.name, Reason.OUT_OF_RANGE.name)
_CANNOT_CONTINUE = "ctx.continue_as_new needs a cluster at level 15: finish the upgrade to 0.13.0"
_UPGRADE_LOOK_MS = 5000
_MEASURED_STEPS = 1000
"""The size of a longer history is noted in case a map takes its run into the cache."""
_LARGE = RunSizeClass.LARGE.value
_FAILURES = (NextRunAction.AGAIN, NextRunAction.FAIL)
_SUCCESSES = (NextRunAction.COMPLETE, NextRunAction.CONTINUE)
_RELEASED = TaskOutcome(NextRunAction.RELEASE)
_AFTER_TIMED_OUT_CODE = TaskOutcome(NextRunAction.RELEASE, amount=RETRY_MS)

_R = TypeVar("_R", bound=Replay)

_logger = logging.getLogger("flo.worker")


class FunctionRunAttempt:
    """Claims a concurrency slot when it is made."""

    def __init__(self, host: WorkerRuntime, function: Function[Any, Any], task: Task) -> None:
        self._host = host
        self._function = function
        self._journal = Journal(host, task, function._policy, function._rules)
        self.timeouts = self._journal.timeouts
        self._replay: Replay | None = None
        self._ahead: list[JournalStepEntry] | None = None
        """What the run had stored beyond the point at which the code has failed."""
        self._missed: JournalStepEntry | None = None
        """One of those that a wind-down of the saga cannot have begun."""
        self._origin: FunctionRunAttempt | None = None
        """The earlier task that has begun the code of a cached run, and still drives it."""
        self._limit: ThreadCallTimeLimit | None = None
        self._is_cached = False
        """The last report has left the run in the cache."""
        self._scope = TaskScope(host, function, task)
        self._output = None if function._has_context else OutputSource(b"")
        self.task = task
        self.slot = ConcurrencySlot(host)
        self.is_reporting = False
        self.stopped: StoppedCode | None = None
        self._is_stop_noted = False
        self.error: BaseException | None = None

    def __str__(self) -> str:
        return f"run {format_id(self.task.run)} of {self._function.name!r}"

    async def run(self) -> None:
        """Needs the concurrency slot, and leaves it before the last report."""
        outer = running.get()
        self.enter()
        self._scope.progress = progress = ProgressWriter(self._journal)
        try:
            self._scope.observation = observe(self._host.gateway.tracer, self.task.headers)
            if self.task.failures > FAILURES_AT_ONCE and await self._delay_after_crash():
                return
            if self.task.size_class == _LARGE and not self.task.input and self._origin is None:
                await self._fetch_input()
            if is_of_event(self.task.run) and self._origin is None:
                await self._find_trigger()
            if self._function._has_context:
                ending = await (self._drive() if self._origin is None else self._drive_cached())
            elif self._may_meet_timed_out_code() and await self.timeouts.is_marked():
                ending = _AFTER_TIMED_OUT_CODE
            else:
                ending = await self._call()
            if self._output is not None:
                self._output.close(is_done=ending.next is NextRunAction.COMPLETE)
            if self.timeouts.has_expired or self._replay is not None:
                ending = await self._after_code(ending)
            if ending.next in _FAILURES:
                await self._keep_traceback(ending)
            if progress.is_used:
                await progress.drain()
            if ending.next is NextRunAction.CONTINUE:
                await self._continue(ending)
            elif self._journal.postponement and ending == _RELEASED:
                self._journal.notes += (self._journal.postponement,)
                await self._postpone()
            else:
                await (self._suspend if ending.next is NextRunAction.WAIT else self._report)(ending)
            if (handler := self._function._on_failure) is not None and self._is_final(ending):
                with suppress(FloError):  # A search finds the run later.
                    await start_handler(self._host.gateway, handler, self.task.run)
            if self._replay is not None and (self._replay.has_received or self.task.step_count):
                await self._warn_of_unread(ending, has_received=self._replay.has_received)
        except FloError as error:
            await self._give_up(error)
        finally:
            running.set(outer)
            try:
                if self._replay is not None and not self._is_cached:
                    await self._clean_up(self._replay)
            finally:
                self._scope.close(keeps_replay=self._is_cached)
                if not self._host.keeps_errors:
                    self.error = None

    async def _fetch_input(self) -> None:
        """A take leaves a large one out."""
        gateway, run = self._host.gateway, self.task.run
        body = RunGet(gateway.namespace, run, whole=True)
        found = await insist(partial(gateway.ask, body, slot_of_id(run)))
        self.task = self.task._replace(input=found.input)
        self._journal.nbytes += len(found.input)

    async def _find_trigger(self) -> None:
        self._scope.trigger = await find_trigger(self._host.gateway, self._function, self.task)

    async def adopt(self, earlier: "FunctionRunAttempt") -> bool:
        """Takes over the code of a cached run from the task that has suspended it. Returns false if
        that code might not do what a replay does."""
        task, journal, replay = self.task, earlier._journal, earlier._replay
        news = task.resumption
        if replay is None or not earlier._is_cached or not news or news.task != earlier.task.task:
            return False
        if task.failures or not journal.fits(task) or not await self._is_same_outside(replay):
            return False
        if replay.has_stirred:
            return False
        journal.resume(task, self.timeouts)
        ended = zip(news.numbers, news.steps, strict=True)
        journal.note_ends(each for each in ended if each[1].order <= task.order)
        replay.resume(task, self.slot, must_read=not news.is_whole)
        self._journal, self._replay, self._scope = journal, replay, earlier._scope
        self._origin = origin = earlier._origin or earlier
        origin.task, origin.slot, origin.timeouts = task, self.slot, self.timeouts
        return True

    async def _is_same_outside(self, replay: Replay) -> bool:
        """Whether the code has the present secrets, and no timed-out code is in its way."""
        try:
            if self._may_meet_timed_out_code(()) and await self.timeouts.is_marked():
                return False
            if names := self._function._secrets:
                values = await insist(partial(self._host.read_secrets, names))
                return dict(replay.secrets) == dict(Secrets(names, values))
        except FloError:  # The replay meets it again.
            return False
        return True

    async def _drive_cached(self) -> TaskOutcome:
        origin, replay = self._origin, self._replay
        assert origin is not None, "the task has not adopted a cached run"
        assert replay is not None, "the task has not adopted a cached run"
        try:
            return await origin._drive_code(replay, is_resumed=True)
        finally:
            self.error, origin.error = origin.error, None

    async def _suspend(self, ending: TaskOutcome) -> None:
        cache, replay = self._host.cache, self._replay
        if replay is not None and replay.is_resting and cache is not None:
            if not (self._host.stopping or self.timeouts.has_expired):
                nbytes = len(self.task.input) + self._journal.nbytes
                cache.put(self, nbytes, self._function._policy.cached_runs or LONG_MAPS_MAX)
                await self._report(ending._replace(cache=cache.name))
                self._is_cached = True
                return
            replay.close()
        await self._report(ending)

    async def close_code(self) -> None:
        """For a run that leaves the cache after its task."""
        if self._is_cached and self._replay is not None:
            self._is_cached = False
            try:
                await self._clean_up(self._replay)
            finally:
                self._scope.close()

    async def _clean_up(self, replay: Replay) -> None:
        if replay.is_resting:
            replay.close()
        alive = [each for each in replay.cancelled if not each.done()]
        replay.cancelled.clear()
        replay.undos.clear()
        self._journal.effects.clear()
        if alive:
            await asyncio.wait(alive, timeout=GRACE_S if self.timeouts.has_expired else _CLEANUP_S)

    def _log_failure(self, error: BaseException) -> None:
        if self._scope.observation is not None:
            self._scope.observation.fail(error)
        _logger.error("%s failed", self, exc_info=error)

    async def _keep_traceback(self, ending: TaskOutcome) -> None:
        """A rollback keeps that of the failure which has begun it."""
        journal, error = self._journal, self.error
        if journal.rollback is not None:
            return
        if error is None or describe(error) != ending.output:
            # An empty one hides that of an earlier failure.
            journal.traceback = b"" if self.task.failures or journal.count else None
            return
        first = error
        while isinstance(first, BaseExceptionGroup):
            first = first.exceptions[0]
        if isinstance(first, StepError) and (of_step := await self._traceback_of(first.step)):
            journal.traceback = tracebacks.after_step(of_step, first)
        else:
            journal.traceback = tracebacks.format_error(error)

    async def _traceback_of(self, step: str) -> bytes | None:
        """A step that has failed in this task, or in an earlier one."""
        if step in self._scope.failed_steps or not self.task.step_count:
            return self._scope.failed_steps.get(step)
        return tracebacks.of_step_in(await self._notes(), step)

    def enter(self) -> None:
        """Makes this the current run of the calling task."""
        attempts = self._function._settings.attempts
        if not self.task.size_class:
            has_standard_limits.set(True)
        self._scope.handler.open()
        attempt_limit.set(attempts)
        fields = (self._scope, None, self.task.failures + 1, attempts, b"", None, self._output)
        running.set(build(RunningAttempt, fields))

    def note_stop(self, working: Pending, *, is_lost: bool = True) -> None:
        """The task has lost its run, and `working`, which serves it, is about to end its code."""
        self._scope.is_cancelled = True
        if not self._is_stop_noted and (
            self.timeouts.keeps_place or (self._may_be_undone and is_lost)
        ):
            self._is_stop_noted = True
            branches = {} if self._replay is None else self._replay.tree.branches
            tasks = [working, *(task for task, each in branches.items() if each.uses_context)]
            tasks += () if self._replay is None else self._replay.shielded
            stopped = StoppedCode(self._scope, self.task, self.timeouts, tasks)
            self.stopped = stopped if self.timeouts.keeps_place else None

    @property
    def _may_be_undone(self) -> bool:
        """Whether a rollback may wait for its code: its own, or its caller's."""
        return bool(
            self.task.parent
            or self._journal.is_guarded
            or self._journal.stop
            or self._journal.effects
        )

    def _note_refusal(self, error: FloError) -> None:
        is_lost = isinstance(error, LeaseLostError | NotFoundError)
        if (is_lost or error.code == Reason.STALE_REPORT.name) and (it := asyncio.current_task()):
            self.note_stop(it)

    def _may_meet_timed_out_code(self, steps: Sequence[Step] | None = None) -> bool:
        has_timeout = bool(self._function._settings.task_ms)
        return self.timeouts.may_be_marked(has_timeout=has_timeout, steps=steps)

    async def _after_code(self, ending: TaskOutcome) -> TaskOutcome:
        await self.timeouts.wait_for_markers()
        is_last = ending.next in _SUCCESSES or self._is_final(ending)
        await self.timeouts.mark_code_left(for_rollbacks=self._may_be_undone, for_key=is_last)
        if ending.next is NextRunAction.CONTINUE and self.timeouts.forbids_work:
            return _AFTER_TIMED_OUT_CODE  # The next round would have no step that tells of it.
        return ending

    def _report(self, ending: TaskOutcome) -> Awaitable[None]:
        self.slot.leave()
        self.is_reporting = True
        return self._journal.report(ending)

    async def _postpone(self) -> None:
        """The pause follows the report, as it must not count towards the function's timeout."""
        self.is_reporting = True
        delay_ms = run_delay_ms(self._host.gateway.now_ms() - self.task.created_ms)
        await self._journal.report(_RELEASED._replace(amount=delay_ms))
        await asyncio.sleep(SLOT_PAUSE_S)
        self.slot.leave()

    async def _delay_after_crash(self) -> bool:
        """Returns whether it has given the run back for the rest of its backoff."""
        function = self._function
        if not function._policy.delays_after_crashes:
            return False
        if ms := await crash_delay_ms(self._host.gateway, self.task, function._settings):
            await self._report(TaskOutcome(NextRunAction.RELEASE, amount=ms))
        return bool(ms)

    async def _continue(self, ending: TaskOutcome) -> None:
        """A cluster that is not upgraded yet refuses this. So the steps are stored first, and the
        run waits."""
        if (trigger := self._scope.trigger) and self._function._input.annotation is not bytes:
            ending = ending._replace(output=trigger.next_input(ending.output))
        if self._journal.has_news:
            await self._journal.report(GO_ON)
        if self._journal.has_writes and (delay_ms := await self._journal.wait_for_writes()):
            ending = _RELEASED._replace(amount=delay_ms)
        elif self._function._policy.early_events:
            self._journal.notes += await self._journal.early.hand_on()
        try:
            await self._report(ending)
        except FloError as error:
            if error.code not in _NOT_UPGRADED:
                raise
            _logger.warning("%s waits: %s", self, _CANNOT_CONTINUE)
            await self._report(TaskOutcome(NextRunAction.RELEASE, amount=_UPGRADE_LOOK_MS))

    async def _warn_of_unread(self, ending: TaskOutcome, *, has_received: bool) -> None:
        checks, name = self._host.unread_checks, self.task.function
        if has_received:
            checks.expect(name)
        if (ending.next is NextRunAction.COMPLETE or self._is_final(ending)) and checks.admits(
            name
        ):
            with suppress(FloError):
                summary = (await self._journal.read()).summary
                if summary is not None and summary.messages and summary.state >= RunState.COMPLETED:
                    checks.expect(name)
                    _logger.warning("%s has ended with unread messages: %d", self, summary.messages)

    async def _give_up(self, error: FloError) -> None:
        _logger.warning("%s: %s", self, error)
        is_over = isinstance(error, LeaseLostError | NotConnectedError)
        if is_over or error.code == Reason.STALE_REPORT.name or error.outcome == "unknown":
            self._note_refusal(error)
            return
        # Every later task would make the same report.
        self._journal.discard()
        ending = TaskOutcome(NextRunAction.FAIL, describe(error))
        if self._journal.needs_rollback and self._replay is not None and not self._replay.is_sealed:
            saga.begin(self._journal, self._journal.rollback or ending.output)
            ending = TaskOutcome(NextRunAction.RELEASE)
        try:
            await self._report(ending)
        except FloError as second:
            _logger.debug("%s has ended already: %s", self, second)
            self._note_refusal(second)

    async def _call(self) -> TaskOutcome:
        function, trigger = self._function, self._scope.trigger
        arguments = None
        try:
            data = self.task.input if trigger is None else trigger.input()
            if may_vary(function._input):
                arguments = await self._settled_arguments(data)
            else:
                of_workflow = self.task.parent_function.startswith(WORKFLOW)
                arguments = function._arguments(data, of_workflow=of_workflow)
            result = await self._begin(arguments)
            return TaskOutcome(NextRunAction.COMPLETE, self._encoded(result))
        except FAILURES as error:
            if self._replay is not None:
                self._replay.check_open()
            elif is_interruption(error):
                raise
            if is_refusal(error) and (arguments is None or function._settings.attempts != 1):
                log_postponed(self, error)
                self._journal.postponement = note_of(error)
                return _RELEASED
            self.error = error
            if arguments is None and isinstance(error, UpcastError):
                return blocked(str(error))
            if arguments is None and isinstance(error, ValidationError):
                return await self._refuse_input(error)
            if arguments is None and isinstance(error, FloError):
                raise  # Of a request, and not of the code.
            ending = self._ending_after(error)
            self._ahead = [] if self._replay is None else self._replay.ahead()
            if self._replay is not None and self._journal.undos and not self._is_final(ending):
                self._ahead = without_wind_down(self._ahead, self._replay.tree.paths())
            is_real = self._journal.rollback is None and not isinstance(self._replay, Trial)
            if is_real and not self._is_known_as_blocked():
                self._log_failure(error)
            return ending

    def _ending_after(self, error: BaseException) -> TaskOutcome:
        is_late = self._replay is not None and timers.is_stored_expiry(self._replay, error)
        if is_late and not is_permanent(error) and (retry := self._retry_timeout(error)):
            return retry
        if is_late or is_permanent(error):
            return TaskOutcome(NextRunAction.FAIL, describe(error))
        asked_ms = retry_delay_ms(error, self._host.gateway.now_ms())
        return TaskOutcome(NextRunAction.AGAIN, describe(error), asked_ms)

    def _retry_timeout(self, error: BaseException) -> TaskOutcome | None:
        """A timeout that has cut off steps without an undo begins again. Its steps reset the run's
        count of failures, so it counts for itself."""
        replay, settings = self._replay, self._function._settings
        if replay is None or replay.failure or not (timeout := replay.expired):
            return None
        if not timeout.cuts or any(timeout.cuts) or self._journal.count >= self._journal.steps_max:
            return None
        timeout.retry()
        if failures := (timeout.retries + 1) % settings.attempts:
            ms = settings.backoff_first_ms, settings.backoff_max_ms
            pause_ms = backoff_ms(*ms, failures, self.task.run)
            return TaskOutcome(NextRunAction.AGAIN, describe(error), pause_ms)
        return None

    async def _settled_arguments(self, data: bytes) -> tuple[object, ...]:
        """With the defaults of earlier tasks. A job stores new ones before its code runs."""
        journal, is_job = self._journal, self._replay is None
        if is_job and self.task.step_count:
            await stored_defaults.load_for_job(journal, self._host.gateway, self.task)
        arguments = stored_defaults.arguments_of(journal, self._function, data)
        if is_job and journal.has_news:
            await journal.report(GO_ON)
        return arguments

    def _is_known_as_blocked(self) -> bool:
        return self._host.blocks.has(self.task.run, self._journal.count)

    async def _refuse_input(self, error: ValidationError) -> TaskOutcome:
        journal = self._journal
        if journal.stored or await self.had_fitting_code(self._host.gateway, self.task.run):
            return blocked(
                f"the code cannot read the run's input, which an earlier version accepted: {error}"
            )
        self._log_failure(error)
        is_left = self._function._policy.leaves_input
        return TaskOutcome(NextRunAction.AGAIN if is_left else NextRunAction.FAIL, describe(error))

    @staticmethod
    async def had_fitting_code(gateway: Gateway, run: bytes) -> bool:
        """Whether an earlier round has made the input, or an attempt has come further than it."""
        read = partial(gateway.ask, RunGet(gateway.namespace, run, whole=True), slot_of_id(run))
        before = (f"ValidationError: {INPUT_OF} ".encode(), f"{ENDPOINT} ".encode())
        notes = (await insist(read)).notes
        return any(
            each.kind == b"continued"
            or (each.kind == b"failed" and not each.detail.startswith(before))
            for each in notes
        )

    def _misfit(self, replay: Replay, ending: TaskOutcome) -> str | None:
        """Why the run must not end like this: the code has not come as far as the run had."""
        progress = self._journal.progress
        if progress is None or ending.next in (NextRunAction.WAIT, NextRunAction.RELEASE):
            return None
        if reason := replay.doubted():
            return reason
        if ending.next in (NextRunAction.COMPLETE, NextRunAction.CONTINUE):
            return None
        ahead = replay.ahead() if self._ahead is None else self._ahead
        left = self._missed or progress.first_unasked(ahead, replay.tree.lagging)
        if left is None:
            return None
        return (
            f"the code fails before it replays the stored step {left.number} "
            f"({text_of(left.step.id)}): {text_of(ending.output)}"
        )

    def _encoded(self, result: object) -> bytes:
        codec, what = self._function._result, f"the result of {self._function.name}"
        try:
            return refusals.encoded(self._journal, codec, result, what)
        except ValidationError as error:
            if self._replay is not None and self._journal.is_strict:
                refusals.reject(self._replay, error)
            raise

    def _begin(self, arguments: tuple[object, ...]) -> Awaitable[object]:
        function, replay = self._function, self._replay
        code, settings = function._code, function._settings
        if replay is None:
            work = with_middleware(partial(code, *arguments), is_async=function._is_async)
            begun = work() if function._is_async else self._host.run_blocking(work)
            ms = settings.task_ms
            return limited(begun, ms, self.timeouts.expired) if ms else begun
        pauses_ms = settings.backoff_first_ms, settings.backoff_max_ms
        context = Context(replay, StepOptions(settings.attempts, pauses_ms))
        if function._is_async:
            return cast(Awaitable[object], code(context, *arguments))
        return blocking.in_thread(replay, partial(code, blocking.Context(context), *arguments))

    async def _drive(self) -> TaskOutcome:
        task, journal = self.task, self._journal
        steps: Sequence[Step] = ()
        if task.step_count:
            if journal.marks.pages:
                journal.marks.restore(await self._notes())
            read = partial(self._host.gateway.steps, task.run, task.steps, task.step_count)
            journal.load(steps := await insist(read))
        if self._function._policy.cached_runs or task.step_count > _MEASURED_STEPS:
            journal.nbytes += sum(len(step.id) + len(step.output) for step in steps)
        if self._may_meet_timed_out_code(steps) and await self.timeouts.is_marked():
            began_ms = max((it.ended_ms for it in steps if it.id == ROLLBACK), default=0)
            is_bounded = journal.rollback is not None and journal.compensates_on_cancel
            if not is_bounded or self._host.gateway.now_ms() - began_ms < rollback.WAIT_MS:
                return _AFTER_TIMED_OUT_CODE
        self._scope.salts = journal.salts
        replay = self._replay = self._scope.replay = Replay(
            self._host, task, self._journal, self.slot, self._function._policy
        )
        # Code that stays would keep the number of its attempt.
        has_cache = self._host.cache is not None and bool(task.size_class)  # From level 20 on.
        replay.is_cacheable = has_cache and not task.failures
        replay.encode_input = self._function._encode_input
        replay.trigger, replay.upcasters = self._scope.trigger, self._function._upcasters
        if journal.stop is not None and not journal.stop.has_begun and journal.rollback is None:
            saga.begin(journal, journal.stop.error)  # An import has ended the task of this run.
            return TaskOutcome(NextRunAction.RELEASE)
        if journal.stored and (waiting := operator_waits.outcome_of_refusal(journal, task.run)):
            return waiting
        if journal.rollback is not None:
            replay.failure, replay.is_sealed = (
                TaskOutcome(NextRunAction.FAIL, journal.rollback),
                True,
            )
        self._prepare_tree(replay)
        if replay.tree.renamed is not None:
            replay.matcher.watch(replay.tree.renamed)
        if journal.is_strict:
            replay.verify_input = partial(verify_input, self._function)
            replay.tree.refuse = partial(refusals.reject_soon, replay, asyncio.get_running_loop())
        return await self._drive_code(replay, is_resumed=False)

    def _prepare_tree(self, replay: Replay) -> None:
        if replay.journal.stored:
            replay.tree.renamed = RenamedTasks(replay.journal)
        if replay.policy.has_durable_timeouts and not self.task.step_count:
            self._journal.marks.make_timeouts_durable()
        if self._journal.marks.has_durable_timeouts:
            replay.tree.new_timeout = partial(timers.Timeout, replay, self._function._code)

    async def _drive_code(self, replay: Replay, *, is_resumed: bool) -> TaskOutcome:
        journal = self._journal
        if self._scope.progress is not None:
            self._scope.progress.replay = replay
        replay.run_trial = partial(self._handles, replay)
        ending = await self._replay_code(replay, is_resumed=is_resumed)
        if replay.running:
            limit_ms = self._function._settings.task_ms
            left_s = (
                max(0, self.timeouts.began_at + limit_ms / 1000 - monotonic()) if limit_ms else None
            )
            await replay.await_cut_code(0 if ending.next in _SUCCESSES else left_s)
        if replay.refusal is not None:
            self.error = replay.refusal
            self._log_failure(replay.refusal)
            return ending
        if journal.is_stopped:
            return TaskOutcome(NextRunAction.RELEASE)  # The cluster begins the rollback.
        has_failed = replay.failure is not None and ending.next not in (
            NextRunAction.WAIT,
            NextRunAction.RELEASE,
        )
        if replay.failure and has_failed:
            ending = replay.failure
        if not replay.is_sealed and (reason := self._misfit(replay, ending)):
            journal.keep_only_work()
            return blocked(reason)
        is_last = has_failed or ending.next is NextRunAction.COMPLETE or self._is_final(ending)
        while journal.receiving and is_last and not replay.is_sealed:
            journal.abandon(journal.receiving.pop())  # Its message counts as unread.
        if not has_failed and (not journal.needs_rollback or not await self._would_end(ending)):
            return ending
        is_saga = journal.needs_rollback or replay.is_sealed
        return await self._roll_back(replay, ending) if is_saga else ending

    def _notes(self) -> Awaitable[list[RunHistoryEntry]]:
        return insist(partial(read_notes, self._host.gateway, self.task.run))

    async def _would_end(self, ending: TaskOutcome) -> bool:
        """`_is_final`, also by the stored definition: another worker's may have fewer attempts."""
        if ending.next is NextRunAction.AGAIN and not self._is_final(ending):
            gateway, name = self._host.gateway, self.task.function
            body = FunctionList(gateway.namespace, slot_of_id(self.task.run), name, limit=1)
            with suppress(FloError):
                for each in (await gateway.ask(body, body.slot)).functions:
                    if each.name == name:
                        return self._is_final(ending, each.settings.attempts)
        return self._is_final(ending)

    def _is_final(self, ending: TaskOutcome, attempts: int | None = None) -> bool:
        """Whether the run would fail by this ending."""
        if ending.next is not NextRunAction.AGAIN:
            return ending.next is NextRunAction.FAIL
        failures = 0 if self._journal.has_advanced else self.task.failures
        return failures + 1 >= (attempts or self._function._settings.attempts)

    async def _roll_back(self, replay: Replay, failure: TaskOutcome) -> TaskOutcome:
        journal, settings = self._journal, self._function._settings
        if journal.rollback is None:
            await self._keep_traceback(failure)
            saga.begin(journal, failure.output)
        undoing = rollback.Rollback(self._host, self.task, journal, self.slot, replay.policy)
        undoing.undos = replay.undos
        try:
            return await undoing.run(settings.task_ms or None, partial(self._probe, replay))
        finally:
            replay.cancelled += undoing.cancelled

    async def _probe(
        self, replay: Replay, steps: Sequence[Step], results: dict[bytes, object]
    ) -> Probe:
        other, probe = self._second_replay(Probe, replay, steps, max(it.order for it in steps))
        other._scope = self._scope
        probe.prepare(results)
        try:
            await other._replay_code(probe, is_resumed=False)
        finally:
            probe.probe = other.error = None
            replay.cancelled += probe.cancelled
        return probe

    async def _handles(self, replay: Replay, entry: JournalStepEntry) -> bool | None:
        read = partial(self._host.gateway.steps, self.task.run, (), self._journal.count)
        limit_ms = _SEALED_MS + round(1000 * (monotonic() - self.timeouts.began_at))
        steps, number = await insist(read), entry.number or 0

        async def run(answer: object, substitute: Exception | None) -> trial.Outcome:
            other, second = self._second_replay(Trial, replay, steps, steps[number].order)
            other._scope.replay, other._scope.trigger = second, self._scope.trigger
            second.prepare(replay, number, answer, substitute)
            outer = running.get()
            try:
                other.enter()
                await other._replay_code(second, is_resumed=False, sealed_ms=limit_ms)
                return second.outcome(other.error)
            finally:
                self._scope.handler.open()
                running.set(outer)
                other.error = second.error = None
                await other._clean_up(second)
                other._scope.close()

        return await trial.is_handled(run)

    def _second_replay(
        self, kind: type[_R], replay: Replay, steps: Sequence[Step], order: int
    ) -> "tuple[FunctionRunAttempt, _R]":
        """It shows the ends up to `order`."""
        task = self.task._replace(memo=b"", order=order, step_count=len(steps))
        other = FunctionRunAttempt(self._host, self._function, task)
        other.slot.leave()
        other._journal.load(steps)
        second = other._replay = kind(self._host, task, other._journal, self.slot, replay.policy)
        second.encode_input, second.trigger = replay.encode_input, replay.trigger
        second.upcasters = replay.upcasters
        self._prepare_tree(second)
        return other, second

    async def _replay_code(
        self, replay: Replay, *, is_resumed: bool, sealed_ms: int = _SEALED_MS
    ) -> TaskOutcome:
        limit_ms = self._function._settings.task_ms
        if replay.is_sealed:
            limit_ms = min(limit_ms or sealed_ms, sealed_ms)
        if (names := self._function._secrets) and not is_resumed:
            try:
                values = await insist(partial(self._host.read_secrets, names))
            except ServerError as error:
                _logger.error("%s cannot read its secrets: %s", self, error)
                self._ahead = []
                return TaskOutcome(NextRunAction.AGAIN, describe(error))
            replay.secrets = Secrets(names, values)
        root = None if is_resumed else self._play(replay)
        if not limit_ms:
            return await replay.drive(root)
        self._journal.deadline_s = asyncio.get_running_loop().time() + limit_ms / 1000
        late = TaskOutcome(NextRunAction.AGAIN, describe(overdue(limit_ms)))

        def interrupt() -> list[Pending]:
            if replay.leave_if_awake():
                return []
            replay.interrupt(late)
            branches = replay.tree.branches.items()
            return [*(task for task, branch in branches if branch.uses_context), *replay.shielded]

        if (limit := self._limit) is None:
            limit = ThreadCallTimeLimit(limit_ms, interrupt, self.timeouts.expired)
        else:
            limit.start(limit_ms, interrupt, self.timeouts.expired)
        with limit:
            ending = await replay.drive(root)
        if replay.is_resting:
            limit.stop()
            self._limit = limit
        return ending

    async def _play(self, replay: Replay) -> None:
        try:
            ending = await self._call()
        except BaseException as error:
            if not replay.tree.is_closed:
                replay.end(TaskOutcome(NextRunAction.AGAIN, describe(error)))
            raise
        if replay.is_sealed:
            return
        is_early = ending.next is NextRunAction.COMPLETE and replay.matcher.is_behind
        if is_early and not replay.tree.is_closed and replay.block_if_behind(has_ended=True):
            return
        if self._is_final(ending) and (self._journal.needs_rollback or saga.may_register(replay)):
            if (progress := self._journal.progress) is not None:
                begun = filter(is_work, self._ahead or ())
                self._missed = progress.first_unasked(begun, replay.tree.lagging)
            if self._missed is None:
                replay.failure = ending  # Other branches finish what they have begun.
                return
        if ending.next is NextRunAction.COMPLETE and not replay.tree.is_closed:
            replay.warn_of_unawaited(is_noted=True)
            left = (each.step for each in self._journal.stored.values())
            if unasked := [text_of(step.id) for step in left if step.kind != StepKind.TRY]:
                message = "%s did not replay %d of its stored steps, such as %r"
                _logger.warning(message, self, len(unasked), unasked[0])
        replay.end(ending)
