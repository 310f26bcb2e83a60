"""Stands in for the cluster in `flo.testing.run`: runs in memory, and a time that skips waits."""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from time import time_ns
from typing import Any, NoReturn

from flo.exceptions import NotConnectedError, ValidationError
from flo.functions._runtime.determinism.checking import WouldWriteError
from flo.functions._runtime.determinism.matching import ReplayMismatch
from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.testing.unstable_arguments import replay_uncompared, warn_of
from flo.functions._runtime.user_code import lifespan
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store.argument_digests import ARGUMENTS_NOTE
from flo.functions._store.event_records import Event, encode_event, fits, value_in
from flo.functions._store.events import EventLog, Triggers
from flo.functions._store.gateway import Gateway, Target
from flo.functions._store.step_fingerprints import PAGE_NOTE
from flo.functions._store.step_ids import TIMEOUT
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import App, Function
from flo.wire.messages import run as wire
from flo.wire.messages.core import Body
from flo.wire.messages.engine_terms import decode_listen
from flo.wire.messages.run_memos import join_memo, split_memo
from flo.wire.messages.run_output import RunOutputAppend
from flo.wire.messages.run_sagas import COMPENSATES, ROLLBACK, SagaAbortState, encode_stop
from flo.wire.run_terms import (
    BLOCKED,
    RESTING,
    WAITS_MAX,
    NextRunAction,
    RunSizeClass,
    RunState,
    StepKind,
    StepStatus,
)

_LOOK_S, _RECEIVE = 0.001, StepKind.RECEIVE
_CONTINUATIONS_MAX = 1000
_BLOCKS_MAX = 10
"""Code outside of steps may fail a few times, and then work again."""


class InMemoryRun:
    """A run."""

    def __init__(self, function: Function[Any, Any], start: wire.RunStart, now_ms: int) -> None:
        self.function = function
        self.start = start
        self.created_ms = now_ms
        self.due_ms = now_ms + start.delay_ms
        self.state = RunState.DELAYED
        self.steps: list[wire.Step] = []
        self.open: list[int] = []
        self.pages: dict[tuple[bytes, bytes], wire.RunHistoryEntry] = {}
        """The notes with marks, by kind and place."""
        self.messages: list[tuple[bytes, bytes]] = []
        self.held: set[bytes] = set()
        self.passed = 0
        """So many messages came before the latest one that was delivered."""
        self.order = self.shown = self.failures = self.blocks = 0
        self.output = self.memo = b""
        self.continuations = 0
        self.chunks: list[bytes] = []
        self.attempt: FunctionRunAttempt | None = None
        self.watched: int | None = None
        """The order after which its task waits for news."""

    @property
    def is_busy(self) -> bool:
        if self.attempt is None or self.state is not RunState.HELD:
            return False
        return self.attempt.slot.is_taken or self.watched != self.order

    def task(self) -> wire.Task:
        return wire.Task._make([0] * len(wire.Task._fields))._replace(
            parent=b"",
            parent_function=b"",
            run=self.start.run,
            input=self.start.input,
            version=self.start.version,
            created_ms=self.created_ms,
            failures=self.failures,
            memo=self.memo,
            order=self.order,
            step_count=len(self.steps),
            steps=tuple(self.steps),
            key=self.start.idempotency_key,
            headers=self.start.headers,
            size_class=RunSizeClass.RAISED,
        )

    @property
    def mismatch(self) -> ReplayMismatch | None:
        """What its latest task has found."""
        replay = self.attempt and self.attempt._replay
        return replay.matcher.found if replay else None

    def continue_as_new(self, data: bytes, now_ms: int) -> None:
        self.continuations += 1
        self.start = self.start._replace(input=data, version=self.function.version)
        self.steps, self.open, self.pages, self.memo = [], [], {}, b""
        self.order = self.shown = self.failures = 0
        self.created_ms = max(now_ms, self.created_ms + 1)
        self.state, self.due_ms = RunState.DELAYED, now_ms

    def cancel(self, now_ms: int) -> None:
        """Begins the rollback of a run that its caller has left."""
        for number in list(self.open):
            self.end_step(number, StepStatus.CUT)
        stop = SagaAbortState(
            RunState.CANCELLED, True, b"no parent run is waiting for this child run any more"
        )
        first = wire.Step(
            ROLLBACK, b"rollback", StepKind.VALUE, 0, b"", b"", b"", 0, now_ms, now_ms
        )
        self.steps.append(first)
        self.end_step(len(self.steps) - 1, StepStatus.DONE, stop.error)
        self.memo, self.failures = join_memo(split_memo(self.memo)[0], encode_stop(stop)), 0
        self.state, self.due_ms = RunState.DELAYED, now_ms

    def offer(self, activity: bytes) -> None:
        """As the cluster does. `held` has the names that were awaited since the last rest."""
        self.held = set() if activity == RESTING else self.held
        waits = {self.steps[n].name: n for n in self.open[::-1] if self.steps[n].kind == _RECEIVE}
        names = [name for name, _ in self.messages]
        at = next((at for at, name in enumerate(names) if name in waits), None)
        if at is None:
            return
        if self.held.isdisjoint(names[:at]) and (at <= self.passed or names[at] not in self.held):
            self.held, self.passed = self.held | waits.keys(), at
            self.end_step(waits[names[at]], StepStatus.DONE, self.messages.pop(at)[1])

    def end_step(self, number: int, status: int, output: bytes = b"") -> None:
        self.order += 1
        self.steps[number] = self.steps[number]._replace(
            status=status, output=output, order=self.order
        )
        if number in self.open:
            self.open.remove(number)


def _hears(step: wire.Step, event: Event) -> bool:
    if step.kind != StepKind.EVENT or not fits(step.name.decode(), event.name):
        return False
    _, path, value = decode_listen(step.output)
    return value_in(event, json.loads(event.data), path) == value


def _no_cluster() -> NoReturn:
    raise NotConnectedError("flo.testing.run has no cluster: use a node for this test")


def _stand_in(given: object) -> Callable[..., object]:
    async def answer(*_args: object, **_keywords: object) -> object:
        if isinstance(given, BaseException):
            raise given
        return given

    if isinstance(given, type) and issubclass(given, BaseException):
        return _stand_in(given())
    return given if callable(given) else answer


class _InMemoryWorkerRuntime(WorkerRuntime):
    uses_markers = False
    keeps_errors = True
    quiet_s = 0.0

    def __init__(self, gateway: Gateway, replaced: Mapping[str, object]) -> None:
        super().__init__(gateway, b"test", WAITS_MAX)
        self._replaced = replaced
        self.secrets: dict[str, str] = {}

    async def read_secrets(self, names: Sequence[str]) -> Mapping[str, str]:
        return self.secrets

    async def run_step(self, name: str, work: Callable[[], object]) -> object:
        if name in self._replaced and isinstance(work, partial):
            work = partial(_stand_in(self._replaced[name]), *work.args, **work.keywords)
        return await super().run_step(name, work)


class _NullEventLog(EventLog):
    """What a run emits goes to the test's outbox, and nowhere else."""

    async def end(self) -> bytes:
        return b""

    async def follow(self, slot: int) -> None:
        return

    async def keep_topics(self) -> None:
        return

    async def triggers(self) -> Triggers:
        return Triggers()

    async def arrival(self, event_id: bytes, after: bytes = b"") -> None:
        return


class InMemoryGateway(Gateway):
    """Serves the worker's own code, so that a function is replayed as it is in a cluster."""

    def __init__(self, replaced: Mapping[str, object], posts: list[Any]) -> None:
        super().__init__(_no_cluster, b"default")
        self._replaced = replaced
        self.calls: dict[str, object] = {}
        """What replaces functions only, also those that a run starts."""
        self.state: object = None
        """What replaces the value of the app's lifespan."""
        self.replays_again = False
        """Whether an ended run is replayed for the steps that no replay has compared."""
        self._noted: dict[Function[Any, Any], ReplayMismatch] = {}
        """The first mismatch of each function."""
        self._started: list[InMemoryRun] = []
        self._posts = posts
        self._host = _InMemoryWorkerRuntime(self, replaced)
        self.secrets = self._host.secrets
        self._now_ms = time_ns() // 1_000_000
        self._functions: dict[str, Function[Any, Any]] = {}
        self._runs: dict[bytes, InMemoryRun] = {}
        self.events = _NullEventLog(self)
        self.coming: list[Event] = []
        """Each is emitted once, when a run waits for it."""

    @property
    def partition_count(self) -> int:
        return 1

    @property
    def tracer(self) -> None:
        return None

    def now_ms(self) -> int:
        return self._now_ms

    async def ensure(self, target: Target, start: wire.RunStart) -> None:
        if isinstance(target, Function):
            self._functions[target.name] = target

    def add(self, function: Function[Any, Any], start: wire.RunStart) -> InMemoryRun:
        return self._runs.setdefault(start.run, InMemoryRun(function, start, self._now_ms))

    async def play(self, main: InMemoryRun) -> None:
        """Returns when this run has ended, and the stand-ins that it has started. Then the
        runs that their callers have left are rolled back."""
        opener = main.function._lifespan if self.state is None else partial(nullcontext, self.state)
        try:
            async with lifespan.entered(opener) as self._host.state:
                await self._play(main)
                for run in self._started:
                    await self._play(run)
                for run in list(self._runs.values()):
                    if run.state < RunState.COMPLETED and split_memo(run.memo)[1] == COMPENSATES:
                        run.cancel(self._now_ms)
                        await self._play(run)
                await self._warn_of_arguments()
        finally:
            self._host.close()

    async def _warn_of_arguments(self) -> None:
        self._host.stopping = True
        for run in self._runs.values():
            function, policy = run.function, run.function._policy
            found = self._noted.get(function) or run.mismatch
            is_checked = self.replays_again and policy.blocks_mismatch and policy.compare_arguments
            if found is None and is_checked and run.attempt is not None:
                compared, notes = run.attempt.task.step_count, run.pages.values()
                found = await replay_uncompared(self._host, function, run.task(), notes, compared)
            if found is not None:
                self._noted[function] = found
        for function, mismatch in self._noted.items():
            warn_of(function, mismatch)

    async def _play(self, main: InMemoryRun) -> None:
        tasks: set[asyncio.Task[None]] = set()
        try:
            while main.state < RunState.COMPLETED:
                runs = self._needed_by(main)
                self._emit(runs)
                taken = {self._take(run) for run in runs if self._is_ready(run)}
                tasks |= taken
                if not taken and not any(run.is_busy for run in runs):
                    self._skip_time(runs)
                    continue
                done, tasks = await asyncio.wait(tasks, timeout=_LOOK_S)
                for task in done:
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def ask(self, body: Body, slot: int, wait_ms: int = 0) -> wire.RunDetails:
        if not isinstance(body, wire.RunGet) or body.run not in self._runs:
            _no_cluster()
        run = self._runs[body.run]
        run.watched, notes = body.seen, tuple(run.pages.values())
        while body.seen == run.order:  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_S)
        blank = wire.RunSummary._make([0] * len(wire.RunSummary._fields))
        summary = blank._replace(change=run.order, order=run.order, priority=run.start.priority)
        summary = summary._replace(state=run.state, messages=len(run.messages))
        steps, summary = tuple(run.steps[body.first_step :]), summary._replace(run=body.run)
        summary = summary._replace(taken_ms=0 if run.attempt is None else run.created_ms)
        return wire.RunDetails(summary, steps, run.output, input=run.start.input, notes=notes)

    async def start(self, target: Target, body: wire.RunStart) -> wire.RunStarted:
        """Of an `on_failure` handler, which like a started run does not really run."""
        self._posts.append(body)
        return wire.RunStarted(existed=False)

    async def write(self, body: Body, slot: int) -> wire.RunReportResult:
        if self._host.stopping:
            raise WouldWriteError
        if isinstance(body, RunOutputAppend):
            self._runs[body.run].chunks += body.chunks
            return wire.RunReportResult(RunState.HELD)
        if not isinstance(body, wire.RunTaskReport):
            _no_cluster()
        run = self._runs[body.run]
        for number in sorted(set(body.abandoned), reverse=True):
            step = run.steps[number]
            if step.kind == StepKind.RECEIVE and step.status == StepStatus.DONE:
                run.messages.insert(0, (step.name, step.output))
            elif step.order:
                continue
            run.end_step(number, StepStatus.ABANDONED)
        for new in body.steps:
            until_ms = 0 if new.ms is None else self._now_ms + new.ms
            run.open.append(len(run.steps))
            run.steps.append(wire.Step(*new[:5], new.child, b"", 0, self._now_ms, until_ms))
            if new.status != StepStatus.OPEN or body.next == NextRunAction.WAIT:
                run.failures = run.blocks = 0
            if new.status != StepStatus.OPEN:
                run.end_step(run.open[-1], new.status, new.output)
            elif new.name == TIMEOUT and new.ms:  # Real time counts too, as a step may hang.
                loop = asyncio.get_running_loop()
                loop.call_later(new.ms / 1000, self._expire, run, run.steps[-1])
        called = {each.child for each in body.steps}
        for post in body.posts:
            if isinstance(post, wire.RunStart) and post.run in called:
                self.add(self._function(post.function.decode()), post)
                continue
            self._posts.append(post)
            if isinstance(post, wire.RunStart) and post.function.decode() in self.calls:
                self._started.append(self.add(self._function(post.function.decode()), post))
            if isinstance(post, wire.RunSendSignal) and post.run in self._runs:
                self._runs[post.run].messages.append((post.name, post.data))
        self._go_on(run, body)
        return wire.RunReportResult(run.state)

    def _expire(self, run: InMemoryRun, timeout: wire.Step) -> None:
        if timeout in run.steps:
            self._now_ms = max(self._now_ms, timeout.ended_ms)

    def _go_on(self, run: InMemoryRun, report: wire.RunTaskReport) -> None:
        settings = run.function._settings
        run.output = report.output
        marks = [it for it in report.notes if it.kind in (PAGE_NOTE, ARGUMENTS_NOTE)]
        run.pages |= {(it.kind, it.detail.split()[0]): it for it in marks}
        if report.memo is not None:
            run.memo = report.memo
        if report.next == NextRunAction.CONTINUE:
            run.continue_as_new(report.output, self._now_ms)
        elif report.next == NextRunAction.WAIT:
            run.state = RunState.WAITING
        elif report.next == NextRunAction.COMPLETE:
            run.state = RunState.COMPLETED
        elif report.next == NextRunAction.RELEASE:
            run.blocks += report.outcome == BLOCKED
            run.state, run.due_ms = RunState.DELAYED, self._now_ms
        elif report.next == NextRunAction.AGAIN and run.failures + 1 < settings.attempts:
            pause_ms = min(settings.backoff_first_ms << run.failures, settings.backoff_max_ms)
            run.state, run.due_ms = RunState.DELAYED, self._now_ms + (report.amount or pause_ms)
            run.failures += 1
        elif report.next != NextRunAction.GO_ON:
            run.state = RunState.FAILED
        elif report.output:
            run.offer(report.output)

    def _function(self, name: str) -> Function[Any, Any]:
        real = self._functions.get(name)
        replaced = self.calls if name in self.calls else self._replaced
        if name not in replaced:
            if real is None:
                raise ValidationError(
                    f"the function {name!r} is called by name, so the test cannot run it: pass "
                    "its result in calls="
                )
            return real
        code = _stand_in(replaced[name])

        def call(value: object = None) -> object:
            return code() if real is not None and real._parameter is None else code(value)

        fake: Function[Any, Any] = App().function(name=name)(call)
        fake._input = fake._result = UNKNOWN
        if real is not None:
            fake._input, fake._result, fake._settings = real._input, real._result, real._settings
        return fake

    def _needed_by(self, main: InMemoryRun) -> list[InMemoryRun]:
        """The run, and the unfinished ones that it waits for. Others count as cancelled."""
        found = [main]
        for run in found:
            for number in run.open:
                child = self._runs.get(run.steps[number].child)
                if child is not None and child.state < RunState.COMPLETED and child not in found:
                    found.append(child)
        return found

    def _emit(self, runs: list[InMemoryRun]) -> None:
        """Emits the coming events that a wait matches, in their order."""
        for event in list(self.coming):
            heard = [(run, n) for run in runs for n in run.open if _hears(run.steps[n], event)]
            for run, number in heard:
                run.end_step(number, StepStatus.DONE, encode_event(event))
            if heard:
                self.coming.remove(event)

    def _is_ready(self, run: InMemoryRun) -> bool:
        """Ends the waits that can end, and says whether the run needs a task."""
        if run.state is RunState.WAITING and run.order == run.shown:
            run.offer(RESTING)
        for number in list(run.open):
            step = run.steps[number]
            child = self._runs.get(step.child)
            if step.kind == StepKind.RECEIVE and step.name in dict(run.messages):
                continue
            if child is not None and child.state >= RunState.COMPLETED:
                status = StepStatus.DONE if child.state is RunState.COMPLETED else StepStatus.FAILED
                run.end_step(number, status, child.output)
            elif 0 < step.ended_ms <= self._now_ms:
                run.end_step(number, StepStatus.ELAPSED, step.output)
        if run.state is RunState.WAITING:
            return run.order > run.shown
        return run.state is RunState.DELAYED and run.due_ms <= self._now_ms

    def _skip_time(self, runs: list[InMemoryRun]) -> None:
        waits = [run.steps[number] for run in runs for number in run.open]
        times = [step.ended_ms for step in waits if step.ended_ms]
        times += [run.due_ms for run in runs if run.state is RunState.DELAYED]
        if not times:
            options = {StepKind.RECEIVE.value: "messages=", StepKind.EVENT.value: "events="}
            names = sorted({text_of(step.name) for step in waits if step.kind in options})
            given = " or ".join(sorted({options[s.kind] for s in waits if s.kind in options}))
            raise ValidationError(f"the run would wait forever for {names}: pass {given}")
        self._now_ms = min(times)

    def _take(self, run: InMemoryRun) -> asyncio.Task[None]:
        if run.continuations > _CONTINUATIONS_MAX:
            raise ValidationError(
                f"the run has continued as new more than {_CONTINUATIONS_MAX} times: pass an "
                "input or a message that lets it end"
            )
        if run.blocks >= _BLOCKS_MAX:
            error = None if run.attempt is None else run.attempt.error
            raise ValidationError(f"the run would be blocked: {text_of(run.output)}") from error
        if (mismatch := run.mismatch) is not None:
            self._noted.setdefault(run.function, mismatch)
        run.state, run.shown, run.watched = RunState.HELD, run.order, None
        run.attempt = FunctionRunAttempt(self._host, run.function, run.task())
        return asyncio.create_task(run.attempt.run())
