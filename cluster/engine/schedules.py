"""Serves the run of a schedule: it starts the run of a due slot, and sleeps until the next.

It awaits only the gateway, so a simulation can drive it.
"""

from typing import NamedTuple

from cluster.engine.work import TaskContext
from flo.functions._store.cron import Cron
from flo.functions._store.schedules import (
    RUN_KEY,
    FunctionScheduleStore,
    Schedule,
    ScheduleState,
    StoredSchedule,
    is_skipped,
    restart,
    run_of_slot,
    slots_of,
)
from flo.functions._store.tags import with_tags
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.run import Post, RunGet, RunStart, RunTaskReport
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import NextRunAction

STRETCH_MS = 3_600_000
"""The longest sleep, after which a corrected clock is noticed."""

_SERIES_MAX = 32
_AHEAD_MS = 500
"""A partition whose time is further ahead than this counts as going at half speed."""


class ScheduleDecision(NamedTuple):
    slot_ms: int | None
    """The slot that is due."""
    memo: ScheduleState
    wake_ms: int


def decide(stored: StoredSchedule, memo: ScheduleState, now_ms: int) -> ScheduleDecision:
    """What a schedule does at a time, which may be earlier than that of its last decision."""
    floor_ms = min(memo.floor_ms if memo.since_ms == stored.since_ms else stored.since_ms, now_ms)
    memo = memo._replace(since_ms=stored.since_ms, floor_ms=floor_ms)
    if stored.paused:
        return ScheduleDecision(None, memo, now_ms + STRETCH_MS)
    slots = slots_of(stored.schedule)
    wake_ms = min(slots.after(now_ms) or now_ms + STRETCH_MS, now_ms + STRETCH_MS)
    slot_ms = slots.latest(now_ms) or 0
    if slot_ms <= floor_ms:
        slot_ms = stored.owed_ms
    # After the clock went back, slots that it had jumped over get their turn; old ones do not.
    is_stale = bool(memo.done) and slot_ms < min(memo.done[-1][1], now_ms - 2 * STRETCH_MS)
    if not 0 < slot_ms <= now_ms or is_stale or memo.has(slot_ms):
        return ScheduleDecision(None, memo, wake_ms)
    done = _with_slot(memo.done, slot_ms, slots.latest(slot_ms - 1))
    return ScheduleDecision(slot_ms, memo._replace(done=done), wake_ms)


def _with_slot(
    done: tuple[tuple[int, int], ...], slot_ms: int, previous_ms: int | None
) -> tuple[tuple[int, int], ...]:
    series = [(first, slot_ms if last == previous_ms else last) for first, last in done]
    if tuple(series) == done:
        series = sorted([*series, (slot_ms, slot_ms)])
    if len(series) > _SERIES_MAX:
        # Closing the smallest gap repeats no slot, and keeps the gap that a wrong clock has made.
        at = min(range(_SERIES_MAX), key=lambda at: series[at + 1][0] - series[at][1])
        series[at : at + 2] = [(series[at][0], max(series[at][1], series[at + 1][1]))]
    return tuple(series)


def due_inputs(schedule: Schedule, slot_ms: int, served_ms: int) -> list[tuple[int, bytes]]:
    """The runs of a due slot, each with its scheduled time. An input whose own latest slot was
    missed since `served_ms` gets its run too, so a frequent rule never displaces a rare one."""
    if not schedule.inputs:
        return [(slot_ms, schedule.input)]
    latest: dict[str, int] = {}
    rules = Cron(schedule.cron, schedule.timezone, schedule.seconds).rules
    for rule, data in zip(rules, schedule.inputs, strict=True):
        latest[data] = max(latest.get(data, 0), rule.latest(slot_ms) or 0)
    return [(ms, data.encode()) for data, ms in latest.items() if ms == slot_ms or ms > served_ms]


async def serve(work: TaskContext) -> RunTaskReport:
    gateway, task = work.gateway, work.task
    function = task.function.removeprefix(SCHEDULE)
    name = task.key.removeprefix(RUN_KEY)
    place = FunctionScheduleStore(gateway, function, name)
    stored, _ = await place.read()
    if stored is None:
        return work.report(NextRunAction.CANCEL, output=b"the function has no schedule")
    if task.run != place.run:
        # It was imported from a cluster with another number of partitions.
        successor = place.posts(exists=True, memo=task.memo)
        return work.report(
            NextRunAction.CANCEL,
            output=b"this imported scheduler run was replaced by a new one",
            posts=successor,
        )
    run = await gateway.ask(RunGet(gateway.namespace, task.run), slot_of_id(task.run))
    now_ms = gateway.now_ms()
    slot_ms, memo, wake_ms = decide(stored, ScheduleState.decode(task.memo or task.input), now_ms)
    posts: tuple[Post, ...] = ()
    if slot_ms is not None:
        if await is_skipped(gateway, function, name, stored.schedule, memo.last_ms):
            memo = memo._replace(skipped=memo.skipped + 1)
        elif due := due_inputs(stored.schedule, slot_ms, max(memo.last_ms, memo.floor_ms)):
            memo = memo._replace(last_ms=slot_ms)
            headers = with_tags((), tuple([each.encode() for each in stored.schedule.tags]))
            for at, (due_ms, data) in enumerate(due):
                # No name has a NUL, so further runs of a slot have ids of their own.
                run_id = run_of_slot(gateway, function, slot_ms, name + b"\0" * at)
                start = RunStart(gateway.namespace, run_id, function, data)
                posts += (start._replace(headers=headers, scheduled_ms=due_ms),)
    if task.failures > 1:
        # Only a step resets the count, and this run makes none: it would stay a suspect for good.
        posts += restart(
            gateway.namespace,
            task.run,
            b"the scheduler run has recovered, and restarts to reset its failure count",
        )
    # The clock may have gone back since the decision.
    sleep_ms = wake_ms - max(now_ms, gateway.now_ms())
    if run.summary.taken_ms > now_ms + _AHEAD_MS:
        sleep_ms = (sleep_ms + 1) // 2
    amount = min(max(1, sleep_ms), STRETCH_MS)
    return work.report(NextRunAction.RELEASE, amount=amount, memo=memo.encode(), posts=posts)
