"""Replays the open runs of an app against its code, without running a step or storing anything."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import ContextVar
from copy import copy
from typing import Any, NoReturn

from flo.exceptions import LeaseLostError, NotFoundError, ValidationError
from flo.functions._history.conversions import function_of
from flo.functions._runtime.determinism.matching import ReplayMismatch
from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.task.journal import TaskOutcome
from flo.functions._runtime.user_code import lifespan
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store.gateway import Gateway
from flo.functions._store.step_fingerprints import StepFingerprints
from flo.functions._store.values import text_of
from flo.functions.app import App, Function
from flo.functions.check_types import CheckedRun, CheckReport, Verdict
from flo.wire.messages import run as wire
from flo.wire.messages.core import Body
from flo.wire.messages.engine_terms import WORKFLOW
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.messages.run_memos import split_memo
from flo.wire.run_terms import ITEMS_MAX, NextRunAction, RunSizeClass, RunState, StepKind

REPLAY_S = 30.0
"""How long the replay of one run may take."""
_AT_ONCE = 16
_OPEN = (1 << RunState.COMPLETED) - 1

_is_checking = ContextVar("flo check", default=False)
# What a worker would log about a run is in the report.
for _name in ("flo.worker", "flo.worker.run"):
    logging.getLogger(_name).addFilter(lambda _: not _is_checking.get())


class WouldWriteError(Exception):
    """The replay has come to something new."""


class _ReadOnlyGateway(Gateway):
    def write(self, body: Body, slot: int) -> Awaitable[Any]:
        raise WouldWriteError


class _ReplayOnlyWorkerRuntime(WorkerRuntime):
    """Like a worker that stops, it replays what is stored and begins nothing."""

    uses_markers = False

    def __init__(self, gateway: Gateway) -> None:
        super().__init__(gateway, b"check", _AT_ONCE)
        self.stopping = True

    async def run_step(self, name: str, work: Callable[[], object]) -> NoReturn:
        raise WouldWriteError


async def replay_only(
    host: WorkerRuntime, function: Function[Any, Any], task: wire.Task
) -> tuple[TaskOutcome, ReplayMismatch | None]:
    """For a host that is stopping, and whose gateway raises WouldWriteError."""
    _is_checking.set(True)
    attempt = FunctionRunAttempt(host, function, task)
    attempt.enter()
    try:
        if not attempt.slot.is_taken:
            await attempt.slot.take()
        ending = await attempt._drive()
    except WouldWriteError:
        ending = TaskOutcome(NextRunAction.GO_ON)
    finally:
        attempt.slot.leave()
    return ending, None if attempt._replay is None else attempt._replay.matcher.found


class ReplayCheck:
    """`progress` gets the number of checked runs, and that of the open ones at the beginning."""

    def __init__(
        self, gateway: Gateway, app: App, progress: Callable[[int, int], object] | None
    ) -> None:
        self._gateway = _ReadOnlyGateway(gateway._caller, gateway.namespace)
        self._host = _ReplayOnlyWorkerRuntime(self._gateway)
        self._app = app
        self._progress = progress
        self._problems: list[CheckedRun] = []
        self._checked = self._unmarked = self._total = 0

    async def run(self) -> CheckReport:
        """Raises FloError."""
        async with lifespan.entered(self._app._lifespan) as self._host.state:
            return await self._run()

    async def _run(self) -> CheckReport:
        tasks: set[asyncio.Task[None]] = set()
        try:
            async for run in self._open_runs():
                tasks.add(asyncio.create_task(self._check(run)))
                if len(tasks) >= _AT_ONCE:
                    done, tasks = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                    await asyncio.gather(*done)
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._host.close()
        problems = sorted(self._problems, key=lambda each: (each.function, each.id))
        return CheckReport(self._checked, self._unmarked, problems)

    async def _open_runs(self) -> AsyncIterator[wire.RunSummary]:
        """Those of the app's functions, also of the ones that its code no longer has."""
        gateway, app, places = self._gateway, self._app, []
        for partition in range(gateway.partition_count):
            for each in await gateway.functions(partition):
                is_own = text_of(each.name) in app.functions or function_of([each]).app == app.name
                if is_own and (count := sum(each.counts[: RunState.COMPLETED])):
                    self._total += count
                    places.append((partition, each.name))
        for partition, name in places:
            body = wire.RunList(gateway.namespace, partition, name, _OPEN, 0, ITEMS_MAX)
            while True:
                try:
                    page = await gateway.ask(body, partition)
                except NotFoundError:  # It was deleted, and its last run has gone.
                    break
                for run in page.runs:
                    yield run
                if not page.cursor:
                    break
                body = body._replace(cursor=page.cursor)

    async def _check(self, run: wire.RunSummary) -> None:
        _is_checking.set(True)
        try:
            problem = await self._problem(run)
        except (NotFoundError, LeaseLostError):  # It has ended meanwhile.
            problem = None
        if problem is not None:
            self._problems.append(CheckedRun(format_id(run.run), text_of(run.function), *problem))
        self._checked += 1
        if self._progress is not None:
            self._progress(self._checked, max(self._checked, self._total))

    async def _problem(self, run: wire.RunSummary) -> tuple[Verdict, str] | None:
        function = self._app.functions.get(text_of(run.function))
        if function is None:
            return "blocks", "the app no longer has this function"
        if run.version > function.version:
            return (
                "blocks",
                f"the run needs version {run.version}, and the code has {function.version}",
            )
        task = await self._task(run.run)
        if task is None:
            return None
        try:
            function._arguments(task.input, of_workflow=bool(task.parent))
        except ValidationError as error:
            is_stored = task.step_count or await FunctionRunAttempt.had_fitting_code(
                self._gateway, run.run
            )
            return "blocks" if is_stored else "fails", str(error)
        if not task.step_count or not function._has_context:
            return None
        has_work = any(step.kind != StepKind.VALUE for step in task.steps)
        marks = StepFingerprints(split_memo(task.memo)[0])
        has_marks = marks.pages or any(map(marks.get, range(task.step_count)))
        self._unmarked += has_work and not has_marks
        limit = asyncio.timeout(REPLAY_S)
        try:
            async with limit:
                return await self._verdict(function, task)
        except TimeoutError:
            if not limit.expired():
                raise
            return "unknown", f"replaying the code outside of steps took longer than {REPLAY_S:g} s"

    async def _verdict(
        self, function: Function[Any, Any], task: wire.Task
    ) -> tuple[Verdict, str] | None:
        ending, mismatch = await replay_only(self._host, function, task)
        if ending.blocks:
            return "blocks", text_of(ending.output)
        if mismatch is None and not function._policy.blocks_mismatch:
            strict = copy(function)
            strict._policy = function._policy._replace(blocks_mismatch=True)
            _, mismatch = await replay_only(self._host, strict, task)
        return ("repeats", mismatch.text) if mismatch and mismatch.may_repeat else None

    async def _task(self, run: bytes) -> wire.Task | None:
        """The task that a worker would get now; None if the run has ended."""
        gateway = self._gateway
        body = wire.RunGet(gateway.namespace, run, 0, whole=True)
        found: wire.RunDetails = await gateway.ask(body, slot_of_id(run))
        summary = found.summary
        if summary is None or summary.state >= RunState.COMPLETED:
            return None
        return wire.Task(
            run=run,
            task=0,
            function=summary.function,
            input=found.input,
            version=summary.version,
            attempt=summary.attempt,
            failures=summary.failures,
            lease_ms=0,
            created_ms=summary.created_ms,
            parent=found.parent,
            parent_function=WORKFLOW if found.parent else b"",
            memo=found.memo,
            order=summary.order,
            step_count=summary.step_count,
            steps=tuple(await gateway.steps(run, found.steps, summary.step_count)),
            key=summary.key,
            headers=found.headers,
            scheduled_ms=found.scheduled_ms,
            size_class=RunSizeClass.RAISED,
        )
