"""Judges who held a run when: one worker at a time, and each for as long as it was promised."""

from __future__ import annotations

from bisect import bisect_left
from itertools import pairwise
from typing import TYPE_CHECKING

from cluster.primitives.table import RULES
from cluster.state.commands import decode_entry
from cluster.storage.records import COMMANDS_KIND
from flo.wire.messages import run as wire
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from flo.wire.status import Reason
from tests.simulation.run_facts import require
from tests.simulation.run_ledger import FUNCTIONS, NEVER

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Iterator

    from cluster.storage.records import RaftLogEntry
    from tests.simulation.run_facts import Story, Taken
    from tests.simulation.run_ledger import Moment, RunCall


class LogTimes:
    """The times at which a partition applied entries; nothing happens between them."""

    def __init__(self, committed: dict[int, RaftLogEntry]) -> None:
        self._stamps = [0]
        self._after_gaps: set[int] = set()
        """Places before which an entry was compacted before the simulation saw it."""
        for index, entry in sorted(committed.items()):
            if index - 1 not in committed:
                self._after_gaps.add(len(self._stamps))
            if entry.data[0] == COMMANDS_KIND:
                stamp_ms = decode_entry(entry.data[1:], RULES.field_counts)[0]
                if stamp_ms > self._stamps[-1]:
                    self._stamps.append(stamp_ms)

    def first_from(self, at_ms: int) -> int:
        """The earliest time at which a timer for `at_ms` may have run."""
        place = bisect_left(self._stamps, at_ms)
        is_known = place < len(self._stamps) and place not in self._after_gaps
        return self._stamps[place] if is_known else at_ms


def judge_leases(story: Story, times: LogTimes, met: Counter[str]) -> None:
    """Raises Violation."""
    for one, other in pairwise(story.tasks):
        if one.task.task == other.task.task:
            require(one.call is other.call, "two takes got the same task", one, other)
        else:
            require(one.call.start < other.end, "task numbers go back", one, other)
            is_over = _may_be_over(story, one, other.end, times)
            require(is_over, "a run has two holders", one, other)
    for taken in story.tasks:
        renewed = taken.end
        for call, is_stale in _answered(story, taken):
            end = call.answers[0][0]
            if is_stale:
                met["stale"] += 1
                is_over = _may_be_over(story, taken, end, times)
                require(is_over, "a worker lost its lease early", taken, call)
            elif not _is_repeated(story, call):
                met["lease outlasted a jump"] += end.ms - renewed.ms > 2 * taken.task.lease_ms
                renewed = end
                _check_fence(story, taken, call)


def _check_fence(story: Story, taken: Taken, call: RunCall) -> None:
    """Checks a call that was accepted for a task."""
    for later in story.tasks:
        if later.task.task > taken.task.task and later.end < call.start:
            require(_is_by_name(taken), "an older task was heard", later, call)


def _is_by_name(taken: Taken) -> bool:
    """Whether its worker sends no task numbers, so that its calls may be about any of its tasks."""
    return taken.take.functions[0].version is None


def _is_repeated(story: Story, call: RunCall) -> bool:
    return any(each.body is call.body and each is not call for each in story.calls)


def _calls_of(story: Story, taken: Taken) -> Iterator[tuple[RunCall, int]]:
    """The reports and touches that may be about a task, the latter with the place of its lease."""
    lease = wire.Lease(taken.task.run, 0 if _is_by_name(taken) else taken.task.task)
    for call in story.calls:
        body = call.body
        if (
            isinstance(body, wire.RunTaskReport | wire.RunTouch)
            and body.worker == taken.take.worker
        ):
            leases = body.leases if isinstance(body, wire.RunTouch) else ((body.run, body.task),)
            if lease in leases:
                yield call, leases.index(lease)


def _answered(story: Story, taken: Taken) -> Iterator[tuple[RunCall, bool]]:
    """Those that were sent after the take and answered, and whether the task was over."""
    for call, place in _calls_of(story, taken):
        if call.said is not None and call.start > taken.end:
            if isinstance(call.said, wire.RunTouchResult):
                yield call, call.said.reasons[place] != 0
            else:
                is_stale = call.is_refused(Reason.STALE_REPORT) or call.is_refused(Reason.NOT_FOUND)
                require(is_stale or call.accepted != NEVER, "a report was refused", call)
                yield call, is_stale


def _may_be_over(story: Story, taken: Taken, by: Moment, times: LogTimes) -> bool:
    summary = story.details.summary if story.details else None
    # A summary with another time is of a later run, which got the id after this one was removed.
    if (
        summary is None
        or summary.created_ms != taken.task.created_ms
        or story.orders(RunControlAction.RETRY)
    ):
        if story.called or story.orders(RunControlAction.CANCEL):
            return True  # Nothing shows any more whether it was cancelled.
    elif summary.state == RunState.CANCELLED and summary.ended_ms <= by.ms:
        return True
    if any(_may_end(story, call) and call.start < by for call, _ in _calls_of(story, taken)):
        return True
    return by.ms >= _lease_end_ms(story, taken, times)


def _may_end(story: Story, call: RunCall) -> bool:
    body = call.body
    if isinstance(body, wire.RunTouch):
        return call.may_count and body.release
    assert isinstance(body, wire.RunTaskReport)
    return call.may_count and (
        body.next != NextRunAction.GO_ON or bool(story.orders(RunControlAction.PAUSE))
    )


def _lease_end_ms(story: Story, taken: Taken, times: LogTimes) -> int:
    """The earliest end: a quarter of the lease after the entry that found the run late."""
    rules, began_ms = FUNCTIONS[story.function], taken.call.start.ms
    renewals = [
        call.start.ms
        for call, is_stale in _answered(story, taken)
        if not (is_stale or _is_repeated(story, call) or _is_by_name(taken))
    ]
    late_ms = max([began_ms, *renewals]) + rules.lease_ms * 3 // 4
    if rules.task_ms:
        late_ms = min(late_ms, began_ms + rules.task_ms, taken.task.created_ms + rules.run_ms)
    return times.first_from(late_ms) + rules.lease_ms // 4
