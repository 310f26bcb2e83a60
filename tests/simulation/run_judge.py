"""Checks what the clients of runs were told against each other, and against the runs at rest."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING

from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import (
    UNDELIVERED,
    NextRunAction,
    RunControlAction,
    RunState,
    StepKind,
    StepStatus,
)
from tests.simulation.run_facts import Posted, judge_posts, require, stories_of
from tests.simulation.run_leases import LogTimes, judge_leases
from tests.simulation.run_ledger import BRIEF, FUNCTIONS, NEVER, UNDEFINED

if TYPE_CHECKING:
    from tests.simulation.run_facts import Found, Story
    from tests.simulation.run_ledger import Ledger

_ENDS: dict[int, RunState] = {
    NextRunAction.COMPLETE: RunState.COMPLETED,
    NextRunAction.FAIL: RunState.FAILED,
}
_CLOSE_MS = 100


def judge_runs(ledger: Ledger, found: Found) -> Counter[str]:
    """Returns how often each case was met. Raises Violation."""
    carriers = judge_posts(ledger, found)
    met = Counter(f"posts of {type(each.body).__name__}" for each in carriers)
    posted: set[object] = {each.body for each in carriers}
    stories = stories_of(ledger, found, carriers)
    times = [LogTimes(ledger.world.committed[each]) for each in ledger.partitions]
    for run, story in stories.items():
        judge_leases(story, times[slot_of_id(run)], met)
        if story.function == BRIEF:
            met["id came back"] += len({each.task.created_ms for each in story.tasks}) > 1
        elif story.details is None:
            _check_absent(story)
        else:
            _RunJudge(story, stories, met).check(posted)
    return met


def _check_absent(story: Story) -> None:
    require(not story.tasks, "a run that was taken is gone", *story.tasks)
    for call, _ in story.of(wire.RunStart):
        is_due = isinstance(call, Posted) and story.function != UNDEFINED
        require(call.accepted == NEVER and not is_due, "a run that was started is gone", call)


class _RunJudge:
    """Checks one run that exists at the end."""

    def __init__(self, story: Story, stories: dict[bytes, Story], met: Counter[str]) -> None:
        assert story.details is not None
        assert story.details.summary is not None
        self._story, self._stories, self._met = story, stories, met
        self._details, self._summary = story.details, story.details.summary
        self._steps = story.details.steps
        marks = {body.steps[0].id: body for _, body in story.of(wire.RunTaskReport) if body.steps}
        self._reports = [marks[step.id] for step in self._steps if step.id in marks]
        """Those with numbers that were accepted, in the order of the log."""
        self._asked = [step for report in self._reports for step in report.steps]
        self._retries = len(story.orders(RunControlAction.RETRY))
        orders = [body for _, body in story.of(wire.RunControl)]
        self._patched = {each.step for each in orders if each.order == RunControlAction.PATCH}
        self._abandoned = {number for report in self._reports for number in report.abandoned}

    def check(self, posted: set[object]) -> None:
        """`posted`: the requests whose posts took effect."""
        self._met[RunState(self._summary.state).name.lower()] += 1
        self._check_start()
        self._check_reports(posted)
        self._check_shown()
        self._check_pauses()
        self._check_end()
        for number, asked in enumerate(self._asked):
            if asked.status == StepStatus.OPEN and number not in self._patched:
                self._check_wait(number)
        self._check_messages()
        self._require(all(it.detail != UNDELIVERED for it in self._steps), "a receipt is lost")
        if self._summary.state == RunState.WAITING:
            self._check_sleep()
        if not self._retries:
            self._check_callers()

    def _require(self, holds: object, otherwise: str, *about: object) -> None:
        require(holds, otherwise, *about, self._summary, self._details.notes, *self._steps)

    def _check_start(self) -> None:
        starts = self._story.of(wire.RunStart)
        first = [body for _, body in starts if body.input == self._details.input]
        self._require(first, "nobody has started a run")
        start = first[0]
        for call, body in starts:
            if isinstance(call.said, wire.RunStarted):
                self._met["start found its run"] += call.said.existed
                self._require(call.said.existed == (body != start), "a run began twice", call)
        for task, take, _, end in self._story.tasks:
            version = dict(take.functions)[start.function]
            is_able = set(start.labels) <= set(take.labels) and (
                version is None or version >= max(start.version, task.version)
            )
            is_due = self._retries or end.ms >= task.created_ms + start.delay_ms
            is_right = is_able and is_due and task.input == start.input
            self._require(is_right, "a task does not fit the start of its run", start, take, task)

    def _check_reports(self, posted: set[object]) -> None:
        fences = [(each.task, each.number) for each in self._reports]
        self._require(fences == sorted(set(fences)), "a report counted twice or late", fences)
        are_equal = [each.id for each in self._asked] == [each.id for each in self._steps]
        self._require(are_equal, "the steps are not those of the reports", *self._reports)
        answered: set[wire.RunTaskReport] = set()
        for call, body in self._story.of(wire.RunTaskReport):
            counts = body in self._reports
            self._require(not body.posts or counts == (body in posted), "half a report", call)
            if call.accepted != NEVER:
                self._require(counts or not body.task, "an accepted report is lost", call)
                self._met["report repeated"] += body in answered
                self._met["report by name"] += not body.task
                answered.add(body)

    def _check_shown(self) -> None:
        """Each task sees all reports of older ones, and what has ended stays as it was shown."""
        tasks: dict[int, wire.Task] = {}
        for taken in self._story.tasks:
            tasks.setdefault(taken.task.task, taken.task)
        for task in tasks.values():
            older = [each for each in self._reports if each.task < task.task]
            memos = [b"", *(each.memo for each in older if each.memo is not None)]
            is_whole = len(task.steps) == task.step_count == sum(len(each.steps) for each in older)
            self._require(is_whole, "a task was not shown the reports of older ones", task)
            self._require(self._retries or task.memo == memos[-1], "a memo is wrong", task)
        for before, after in pairwise([*(each.steps for each in tasks.values()), self._steps]):
            for number, (old, new) in enumerate(zip(before, after, strict=False)):
                may_change = (
                    old.status == StepStatus.OPEN
                    or number in self._patched
                    or (new.status == StepStatus.DROPPED and self._retries)
                )
                if old.detail == UNDELIVERED and new == old._replace(detail=b""):
                    continue
                self._require(old == new or may_change, "an ended step has changed", old, new)
        orders = [each.order for each in self._steps if each.order]
        self._require(len(orders) == len(set(orders)), "two steps have one place in the order")

    def _check_pauses(self) -> None:
        story = self._story
        lifts = story.orders(RunControlAction.RESUME) + story.orders(RunControlAction.RETRY)
        for pause in story.orders(RunControlAction.PAUSE):
            self._met["paused"] += pause.accepted != NEVER
            ends = [each.start.tick for each in lifts if each.accepted.tick > pause.start.tick]
            until = min(ends, default=NEVER.tick)
            for taken in story.tasks:
                is_within = pause.accepted < taken.call.start and taken.end.tick < until
                self._require(not is_within, "a paused run was taken", pause, taken)

    def _check_end(self) -> None:
        summary, details, story = self._summary, self._details, self._story
        ends = {_end_of(details)} if summary.state >= RunState.COMPLETED else set()
        reports = story.of(wire.RunTaskReport)
        for call, body in reports:
            if body.next in _ENDS and (call.accepted != NEVER or body in self._reports):
                ends.add((_ENDS[body.next], body.output))
        for call, _ in story.of(wire.RunAwait):
            if isinstance(call.said, wire.RunAwaitResult) and call.said.state is not None:
                ends.add((call.said.state, call.said.output))
        most = self._retries + (summary.state >= RunState.COMPLETED)
        self._require(len(ends) <= most, "a run has ended more than once", ends)
        self._met["retried"] += any(
            each.accepted != NEVER for each in story.orders(RunControlAction.RETRY)
        )
        said = {(body.next, body.output, body.worker) for _, body in reports}
        rules = FUNCTIONS[story.function]
        is_spent = summary.failures >= rules.attempts <= summary.attempt
        causes: dict[int, object] = {
            RunState.COMPLETED: (NextRunAction.COMPLETE, details.output, summary.worker) in said,
            RunState.FAILED: is_spent
            or (NextRunAction.FAIL, details.error, summary.worker) in said,
            RunState.CANCELLED: story.called or story.orders(RunControlAction.CANCEL),
            RunState.TIMED_OUT: is_spent
            or 0 < rules.run_ms <= summary.ended_ms - summary.created_ms,
        }
        self._require(causes.get(summary.state, True), "a run has ended without a cause", ends)

    # --- waits ---

    def _check_wait(self, number: int) -> None:
        step, ms = self._steps[number], self._asked[number].ms
        self._met[f"{StepKind(step.kind).name} {StepStatus(step.status).name}".lower()] += 1
        due_ms = NEVER.ms if ms is None else step.began_ms + ms
        has_ended = self._summary.state >= RunState.COMPLETED
        # A stop makes messages unread again. `_check_shown` proves that no task had seen them.
        is_stopped = self._summary.state > RunState.COMPLETED and self._summary.messages
        is_returned = step.kind == StepKind.RECEIVE and (is_stopped or self._retries)
        causes: dict[int, object] = {
            StepStatus.OPEN: ms is None and not has_ended and number not in self._abandoned,
            StepStatus.DONE: step.kind != StepKind.SLEEP and step.ended_ms <= due_ms,
            StepStatus.FAILED: step.kind == StepKind.CALL,
            StepStatus.ELAPSED: step.ended_ms >= due_ms,
            StepStatus.ABANDONED: number in self._abandoned or is_returned,
            StepStatus.CUT: has_ended,
            StepStatus.DROPPED: self._retries,
        }
        self._require(causes[step.status], "nothing explains the status of a wait", step, ms)
        if step.kind == StepKind.CALL and step.status <= StepStatus.FAILED:
            self._check_call(step)
        elif step.kind == StepKind.RECEIVE and step.status == StepStatus.DONE:
            self._met["message just in time"] += due_ms - step.ended_ms < _CLOSE_MS

    def _check_call(self, step: wire.Step) -> None:
        child = self._stories[step.child]
        end = None if child.details is None else _end_of(child.details)
        if step.status == StepStatus.OPEN:
            self._require(end and end[0] < RunState.COMPLETED, "a caller has not heard", step, end)
            return
        self._met["call refused"] += step.detail == b"refused"
        if child.function == UNDEFINED or step.detail == b"refused":
            is_right = (child.function, step.detail) == (UNDEFINED, b"refused")
        elif end is None or child.function == BRIEF or child.orders(RunControlAction.RETRY):
            results = [each.output for _, each in child.of(wire.RunTaskReport)]
            is_right = step.status == StepStatus.FAILED or step.output in results
        elif step.status == StepStatus.DONE:
            is_right = end == (RunState.COMPLETED, step.output)
        else:
            is_right = (step.detail.decode(), step.output) == (
                RunState(end[0]).name.lower(),
                end[1],
            )
        self._require(is_right, "a caller has heard of another end", step, end)

    def _check_messages(self) -> None:
        """Each ends at most one wait, and none is passed over by a wait for its name."""
        sent = {(body.name, body.data): call for call, body in self._story.of(wire.RunSendSignal)}
        waits = [
            step
            for number, step in enumerate(self._steps)
            if step.kind == StepKind.RECEIVE and number not in self._patched
        ]
        taken = Counter(
            (each.name, each.output) for each in waits if each.status == StepStatus.DONE
        )
        extra = taken - Counter(sent.keys())
        self._require(not extra, "a message has ended two waits, or was never sent", extra)
        if self._retries or self._patched:
            return
        kept = {key: call for key, call in sent.items() if key not in taken}
        if self._summary.state == RunState.WAITING:
            least = sum(each.accepted != NEVER for each in kept.values())
            self._require(least <= self._summary.messages <= len(kept), "messages are lost", kept)
        for (name, _), call in kept.items():
            mine = [each for each in waits if each.name == name]
            # A wait that was abandoned later may have had it meanwhile.
            was_free = all(each.status != StepStatus.ABANDONED for each in mine)
            for step in mine:
                is_open = step.status == StepStatus.OPEN and call.accepted != NEVER
                is_missed = step.status == StepStatus.ELAPSED and call.accepted.ms < step.ended_ms
                is_wrong = is_open or (was_free and is_missed)
                self._require(not is_wrong, "a wait has missed its message", step, call)

    def _check_sleep(self) -> None:
        """Nothing that should wake the run has ended since its last task was taken."""
        report = self._reports[-1]
        self._require(
            report.next == NextRunAction.WAIT, "a run waits without having asked to", report
        )
        shown = next(each.task for each in self._story.tasks if each.task.task == report.task)
        unseen = [
            asked.pooled and step.status == StepStatus.DONE
            for number, (asked, step) in enumerate(zip(self._asked, self._steps, strict=True))
            if asked.status == StepStatus.OPEN
            and step.order > shown.order
            and number not in self._abandoned | self._patched
        ]
        may_sleep = all(unseen) and len(unseen) < (report.amount or 1)
        self._require(may_sleep, "a run sleeps on", shown, report)

    def _check_callers(self) -> None:
        """A run that only calls have started lives as long as one of them waits. One that a client
        has started is never cancelled for that."""
        story, summary = self._story, self._summary
        own = [call for call, body in story.of(wire.RunStart) if body not in story.called]
        if summary.state == RunState.CANCELLED and not story.orders(RunControlAction.CANCEL):
            self._met["left by its callers"] += 1
            is_wanted = any(each.accepted.ms < summary.ended_ms for each in own)
            self._require(not is_wanted, "callers have cancelled the run of a client", *own)
        elif summary.state == RunState.WAITING and not own:
            runs = [each.details for each in self._stories.values() if each.details is not None]
            calls = [step for each in runs for step in each.steps if step.child == summary.run]
            is_wanted = any(each.status == StepStatus.OPEN for each in calls)
            self._require(is_wanted, "a run outlives its callers", *calls)


def _end_of(details: wire.RunDetails) -> tuple[int, bytes]:
    """The state, and the result or error."""
    assert details.summary is not None
    state = details.summary.state
    return state, details.output if state == RunState.COMPLETED else details.error
