"""Follows the runs of one function in one partition that make no progress.

No index has such runs, so each pass reads a bounded sample: those that it follows already, the
state machine's hints, the last runs of some queues of lanes, and a page of all runs. The pages find
what has happened before this node led, or what had no room.
"""

from collections import Counter
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.findings import progress
from cluster.monitor.labels import text_of
from cluster.primitives.runs import lanes, rollbacks, rows
from cluster.primitives.runs.failed_steps import failed_undo, retried_step
from cluster.primitives.runs.hints import FAILURES_MIN, HINTS_MAX, attempt_of
from cluster.primitives.runs.postponed import refusal_of
from cluster.primitives.runs.record import COMPLETED, DELAYED, HELD, QUEUED, Run, read_run
from cluster.state.checksum import unseal
from cluster.state.store import Table
from flo.functions._store.schedules import ScheduleState
from flo.wire.limits import cut_text
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.run_sagas import RUNNING, UNFINISHED

if TYPE_CHECKING:
    from cluster.primitives.runs.functions import Function
    from cluster.state.store import ReadTransaction

_FOLLOWED_MAX: Final = 20
"""For each finding."""
_PAGE: Final = 32
_ERROR_BYTES: Final = 160


class Symptom(NamedTuple):
    code: str
    detail: str = ""
    step: int = 0
    mark: int = 0
    """Changes when the run makes progress."""


class RunWatch:
    def __init__(self, name: bytes) -> None:
        self._has_schedules = name.startswith(SCHEDULE)
        self._since: dict[tuple[bytes, str, int], float] = {}
        """By key of the run, code and mark; the oldest first."""
        self._again: list[bytes] = []
        self._page: bytes | None = b""
        """Where the next page begins; None after the last."""
        self._has_missed = False
        self._cursors: dict[bytes, bytes] = {}
        self.is_busy = False
        """Whether another pass may find more even if the partition does not change."""

    def look(
        self,
        txn: "ReadTransaction",
        function: "Function",
        hints: list[bytes],
        now: float,
        *,
        is_stale: bool,
    ) -> list[tuple[Run, Symptom]]:
        """The runs whose symptom has lasted. If `txn` is stale, it may lack what a hint is for."""
        keys = [key for key, _, _ in self._since] + hints + self._again
        self._again = list(dict.fromkeys(keys))[: 4 * HINTS_MAX] if is_stale else []
        # No hint tells of a time that a schedule has skipped.
        self._has_missed |= self._has_schedules or len(hints) == HINTS_MAX
        is_queuing = function.counts[DELAYED] > 0 and function.rules.has_lanes
        if is_queuing:
            keys += self._last_queued(txn, lanes.QUEUES + function.number)
            keys += self._last_queued(txn, function.number)
        before, self._since = self._since, {}
        counts: Counter[str] = Counter()
        found: list[tuple[Run, Symptom]] = []
        for key in dict.fromkeys(keys + self._next_page(txn, function)):
            run = read_run(txn, key)
            if run is None or (symptom := _symptom(txn, function, run)) is None:
                continue
            counts[symptom.code] += 1
            if counts[symptom.code] > _FOLLOWED_MAX:
                self._has_missed = True
                continue
            followed = (key, symptom.code, symptom.mark)
            self._since[followed] = before.get(followed, now)
            if now - self._since[followed] >= progress.LASTING_S[symptom.code]:
                found.append((run, symptom))
        if self._page is None and self._has_missed:
            self._page, self._has_missed = b"", False
        self.is_busy = is_queuing or self._page is not None or bool(self._since or self._again)
        return found

    def _next_page(self, txn: "ReadTransaction", function: "Function") -> list[bytes]:
        start, self._page = self._page, None
        if start is None or sum(function.counts) == function.counts[COMPLETED]:
            return []
        page = list(islice(txn.scan(Table.LISTED, start or function.number), _PAGE))
        keys = [unseal(Table.LISTED, at, row) for at, row in page if at.startswith(function.number)]
        if len(keys) == _PAGE:
            self._page = page[-1][0] + b"\x00"
        return keys

    def _last_queued(self, txn: "ReadTransaction", prefix: bytes) -> list[bytes]:
        """The run that will wait longest, in each of the next queues."""
        start = self._cursors.pop(prefix, prefix + b"\xff" * 64)
        found: list[bytes] = []
        for _ in range(_PAGE):
            key, row = next(txn.scan_back(Table.LANES, start), (b"", b""))
            if not key.startswith(prefix) or key == prefix:
                return found
            start = key[: -lanes.ORDER_BYTES]
            if len(key) > lanes.LANE_BYTES:
                found.append(unseal(Table.LANES, key, row))
        self._cursors[prefix] = start
        return found


def _symptom(txn: "ReadTransaction", function: "Function", run: Run) -> Symptom | None:
    if (step := failed_undo(txn, run)) is not None:
        detail = f"{text_of(step.name)} with {_brief(step.output)}"
        return Symptom(progress.FAILED_UNDO, detail, step.number)
    if run.rollback == UNFINISHED:
        return Symptom(progress.UNFINISHED_ROLLBACK)
    if run.blocked and rollbacks.outcome_of(txn, run) == RUNNING:
        return Symptom(progress.BLOCKED_ROLLBACK, _brief(run.blocked))
    if run.has_ended or run.paused or run.blocked:
        return None
    if refusal := refusal_of(txn, run):
        return Symptom(progress.RETRYING, f"without using an attempt: {_brief(refusal)}")
    if run.failures >= FAILURES_MIN:
        _, _, error = rows.get(txn, run, rows.END) or rows.NO_END
        return Symptom(progress.RETRYING, f"{run.failures} times, last with {_brief(error)}")
    step = retried_step(txn, run)
    if step is not None and (tries := attempt_of(step.id)) >= FAILURES_MIN:
        detail = f"{tries} times in step {text_of(step.name)}, last with {_brief(step.output)}"
        return Symptom(progress.RETRYING, detail)
    if run.state == DELAYED and (run.queue or run.gate == QUEUED):
        return Symptom(progress.LIMITED, _limit(txn, function, run), mark=run.task)
    if run.by_engine and run.function.startswith(SCHEDULE) and run.memo_bytes:
        memo = rows.need(txn, run, rows.MEMO)[rows.MEMO_DATA_AT]
        with suppress(Exception):  # An import may bring any memo, which must not stop the node.
            state = ScheduleState.decode(memo)
            if state.skipped and state.done and state.done[-1][1] > state.last_ms:
                return Symptom(progress.SKIPPING, mark=int(state.last_ms))
    if run.state == HELD and not (run.task_end_ms or run.run_end_ms or run.waits):
        detail = f"is executing on worker {text_of(run.holder)}, without a timeout"
        return Symptom(progress.STALLED_RUNS, detail, mark=run.task + run.steps)
    return None


def _limit(txn: "ReadTransaction", function: "Function", run: Run) -> str:
    rules = function.rules
    if run.actor and run.gate == QUEUED:
        return "another run of its actor"
    is_full = 0 < rules.concurrency <= lanes.read_lane(txn, run.lane).inside
    if rules.throttle_ms and not is_full:
        return "the throttle"
    return f"the concurrency limit of {rules.concurrency}"


def _brief(error: bytes) -> str:
    return text_of(cut_text(error.partition(b"\n")[0], _ERROR_BYTES))
