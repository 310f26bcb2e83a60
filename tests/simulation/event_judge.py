"""The final checks of a plan with events, from the ledger, the stream of events and all runs."""

import json
from collections import Counter, defaultdict
from itertools import pairwise
from typing import NamedTuple

from flo.functions._store.event_records import Event, decode_event
from flo.wire.messages.engine_terms import WORKFLOW
from flo.wire.messages.run import RunHistoryEntry, RunSummary, Step
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import RunState, StepKind, StepStatus
from tests.simulation import event_ledger as names
from tests.simulation.event_ledger import NEVER, SLOT_MS, EventLedger, Span

_NEAR_MS = 100
_SERIES_MAX = 32
"""A memo with so many series counts the slots of its smallest gaps as served."""


class Stored(NamedTuple):
    summary: RunSummary
    input: bytes
    parent: bytes
    steps: list[Step]
    notes: list[RunHistoryEntry]


class Found(NamedTuple):
    events: list[Event]
    """In the order of the stream."""
    runs: dict[bytes, Stored]

    def of(self, function: bytes) -> dict[bytes, Stored]:
        return {run: each for run, each in self.runs.items() if each.summary.function == function}


def judge_events(ledger: EventLedger, found: Found) -> None:
    """Raises AssertionError. Counts the cases that it meets in the ledger."""
    spans = _emits(ledger, found)
    _starts(ledger, found, spans)
    _waits(ledger, found, spans)
    _cancels(ledger, found, spans)
    _lanes(ledger, found)
    _batches(ledger, found)
    _signals(ledger, found)
    _slots(ledger, found)
    _overlaps(ledger, found)


def _id_of(data: bytes) -> int:
    return json.loads(data)["id"]


def _emits(ledger: EventLedger, found: Found) -> dict[str, Span]:
    """Returns for each stored event when its emit began, and when anybody first heard of it."""
    stored = {each.id: each for each in found.events}
    assert len(stored) == len(found.events), "an event is stored twice"
    keys = Counter((each.name, each.key) for each in found.events if each.key is not None)
    assert set(keys.values()) <= {1}, f"a key has two events: {keys.most_common(1)}"
    spans = {each.event.id: Span(each.began) for each in ledger.emits if each.event.id in stored}
    assert spans.keys() == stored.keys(), "an event was invented"
    for call in ledger.emits:
        sent, said = call.event, call.said
        if said is None:
            ledger.met["event without an answer"] += sent.id in stored
            continue
        assert said.id in stored, f"an acknowledged event is lost: {call}"
        event = stored[said.id]
        runs = {each.function: format_id(each.run) for each in event.starts}
        assert (sent.name, sent.key, said.runs) == (event.name, event.key, runs), (
            f"an emit has the wrong answer: {call}, {event}"
        )
        assert said.existed or event.data == sent.data, f"an emit has the wrong answer: {call}"
        spans[said.id].answered = min(spans[said.id].answered, call.answered)
        ledger.met["key repeated" if said.existed else "event"] += 1
    return spans


def _starts(ledger: EventLedger, found: Found, spans: dict[str, Span]) -> None:
    started = set(ledger.starts)
    for event in found.events:
        wanted, began = names.STARTED_BY[event.name], spans[event.id].began
        sure = {each for each in wanted if ledger.announced[each] < began}
        named = [each.function.encode() for each in event.starts]
        assert sure <= set(named) <= set(wanted), f"an event names the wrong functions: {event}"
        assert len(set(named)) == len(named), f"an event starts a function twice: {event}"
        ledger.met["event before an announcement"] += len(named) < len(wanted)
        for function, start in zip(named, event.starts, strict=True):
            started.add(start.run)
            births, run = set(ledger.births[start.run]), found.runs.get(start.run)
            if run is not None:
                assert (run.summary.function, run.input) == (function, event.data)
                births.add(run.summary.created_ms)
            assert births, f"an event has not started {function}: {event}"
            assert len(births) == 1, f"an event has started {function} twice: {event}"
            assert run or function == names.BRIEF, f"a run of {function} is lost: {event}"
            ledger.met["run of an event"] += 1
    for function in {each for functions in names.STARTED_BY.values() for each in functions}:
        assert found.of(function).keys() <= started, f"a run of {function} has no cause"
    lost = [run for run, span in ledger.starts.items() if span.answered != NEVER]
    assert found.runs.keys() >= set(lost), "an acknowledged start is lost"


def _waits(ledger: EventLedger, found: Found, spans: dict[str, Span]) -> None:
    places = {start.run: at for at, event in enumerate(found.events) for start in event.starts}
    has_early_events = ledger.edition == 2
    stored = set()
    for run, each in found.of(names.WAITER).items():
        assert ledger.shown[run] <= set(enumerate(each.steps)), f"a wait has ended twice: {each}"
        is_open = bool(each.steps) and each.steps[-1].status == StepStatus.OPEN
        state = RunState.WAITING if is_open else RunState.COMPLETED
        assert each.summary.state == state, f"a run sleeps on, or has failed: {each}"
        # The events since the run's trigger that none of its waits has got.
        free = {it.id: it for it in found.events[places[run] :] if it.name == names.PAID}
        # An early event replaces a stored wait by a later step with the same id.
        for step in {it.id: it for it in each.steps if it.kind == StepKind.EVENT}.values():
            stored.add(step.id)
            wait = ledger.waits[step.id]
            matching = [it.id for it in free.values() if wait.id in (None, _id_of(it.data))]
            early = [event for event in matching if spans[event].answered < wait.began]
            due = [event for event in matching if spans[event].began > wait.answered]
            ledger.met[f"wait {StepStatus(step.status).name.lower()}"] += 1
            if step.status == StepStatus.ELAPSED:
                assert step.ended_ms - step.began_ms >= (wait.ms or NEVER), f"too early: {step}"
                due = []
            elif step.status == StepStatus.DONE:
                heard = decode_event(step.output)[0].id
                is_allowed = free.pop(heard, None) and (has_early_events or heard not in early)
                assert is_allowed, f"an older event has ended {wait}"
                assert heard in matching, f"a wait has heard the wrong event: {wait}, {step}"
                matching = matching[: matching.index(heard)]
                left_ms = step.began_ms + (wait.ms or NEVER) - step.ended_ms
                ledger.met["event just in time"] += left_ms < _NEAR_MS
                ledger.met["early event"] += heard in early
            if has_early_events:
                due += matching if step.status == StepStatus.OPEN else early
            missed = [event for event in matching if event in due]
            assert not missed, f"a wait has missed an event: {wait}, {step}, {missed}"
    answered = {step for step, wait in ledger.waits.items() if wait.answered != NEVER}
    assert answered <= stored, "an acknowledged wait is lost"


def _cancels(ledger: EventLedger, found: Found, spans: dict[str, Span]) -> None:
    """The stream orders the runs of events exactly; for those of clients the ticks do."""
    places = {start.run: at for at, event in enumerate(found.events) for start in event.starts}
    for run, each in found.of(names.GUARDED).items():
        stops = {
            at: event.id
            for at, event in enumerate(found.events)
            if event.name == names.STOP and _id_of(event.data) == _id_of(each.input)
        }
        if run in places:
            may = must = [event for at, event in stops.items() if at > places[run]]
        else:
            start = ledger.starts[run]
            may = [event for event in stops.values() if spans[event].answered > start.began]
            must = [event for event in may if spans[event].began > start.answered]
        if each.summary.state == RunState.CANCELLED:
            (reason,) = [note.detail.decode() for note in each.notes if note.kind == b"cancelled"]
            cause = next((event for event in may if event in reason), None)
            assert cause, f"an older event has cancelled a run: {each}"
            must = [event for event in must if may.index(event) < may.index(cause)]
            ledger.met["run cancelled"] += 1
        else:
            ledger.met["run spared by an older event"] += bool(stops)
        assert not must, f"an event has not cancelled a run: {must[0]}, {each}"


def _lanes(ledger: EventLedger, found: Found) -> None:
    """A run is surely inside from its first report to its end."""
    moves = defaultdict(list)
    for each in found.of(names.NARROW).values():
        assert each.summary.state == RunState.COMPLETED, f"a run is stuck in its lane: {each}"
        moves[_id_of(each.input)] += [(each.steps[0].began_ms, 1), (each.summary.ended_ms, -1)]
    for lane, changes in moves.items():
        inside = 0
        for at_ms, change in sorted(changes):
            inside += change
            assert inside <= ledger.lane_limit, f"a lane is too full: {inside} in {lane} at {at_ms}"
            ledger.met["lane full"] += inside == ledger.lane_limit


def _batches(ledger: EventLedger, found: Found) -> None:
    batches = [json.loads(each.input) for each in found.of(names.FED).values()]
    tokens = Counter(token for batch in batches for token in batch)
    assert set(tokens.values()) <= {1}, f"a record is in two batches: {tokens.most_common(1)}"
    sure = {token for token, span in ledger.appends.items() if span.answered != NEVER}
    assert sure <= tokens.keys() <= ledger.appends.keys(), "a record is in no batch, or invented"
    ledger.met["batch"] += len(batches)


def _signals(ledger: EventLedger, found: Found) -> None:
    """Step, history, child and end of a workflow agree on whether the signal or the time won."""
    jobs = Counter(each.parent for each in found.of(names.JOB).values())
    for run, each in found.of(WORKFLOW + names.FLOW).items():
        kinds = Counter(note.kind for note in each.notes)
        if each.summary.state == RunState.TIMED_OUT and kinds[b"lost"] >= 5:
            continue
        wait = each.steps[0]
        is_done = wait.status == StepStatus.DONE
        seen = (kinds[b"signal_matched"], kinds[b"signal_timeout"], jobs[run], each.summary.state)
        expected = (1, 0, 1, RunState.COMPLETED) if is_done else (0, 1, 0, RunState.CANCELLED)
        assert seen == expected, f"a wait for a signal has not ended once: {each}"
        came = [note.at_ms for note in each.notes if note.kind == b"signal_received"]
        signal = ledger.signals.get(run)
        is_sure = is_done or (signal is not None and signal.answered != NEVER)
        assert is_sure <= len(came) <= (signal is not None), f"a signal came not once: {each}"
        due_ms = wait.began_ms + names.SIGNAL_MS
        if not is_done:
            assert min([wait.ended_ms, *came]) >= due_ms, f"a signal in time has lost: {each}"
        ledger.met["signal in time" if is_done else "signal too late"] += 1
        ledger.met["signal at the time-out"] += any(abs(ms - due_ms) < _NEAR_MS for ms in came)


def _slots(ledger: EventLedger, found: Found) -> None:
    for function in (names.TICK, names.TOCK):
        servings = [each for each in ledger.servings if each.function == function]
        slots = {}
        for each in servings:
            if each.run is not None:
                slots[each.run] = slot_ms = each.memo.last_ms
                assert 0 <= each.now_ms - slot_ms < SLOT_MS, f"not the last slot has run: {each}"
        runs = found.of(function)
        assert runs.keys() <= slots.keys(), f"a run of {function} has no slot"
        counts = Counter(slots[run] for run in runs)
        assert set(counts.values()) <= {1}, f"a slot has two runs: {counts.most_common(1)}"
        accepted = [each for each in servings if each.span.answered != NEVER]
        starts = [each.run for each in accepted if each.run is not None]
        assert runs.keys() >= set(starts), "the run of a slot is lost"
        ledger.met["slot"] += len(runs)
        if function == names.TOCK:
            ledger.met["slot served again after a removal"] += len(starts) - len(set(starts))
            continue
        assert len(starts) == len(set(starts)), "a slot was served twice"
        skipped = {each.now_ms - each.now_ms % SLOT_MS for each in servings if each.has_skipped}
        before_ms = NEVER
        for each in accepted:
            slot_ms = each.now_ms - each.now_ms % SLOT_MS
            if slot_ms > each.memo.since_ms and len(each.memo.done) < _SERIES_MAX:
                assert slot_ms in counts or slot_ms in skipped, f"the last slot has not run: {each}"
            ledger.met["slots missed for an hour"] += slot_ms - before_ms > 3_000_000
            ledger.met["slots gone back an hour"] += 3_000_000 < before_ms - slot_ms < NEVER // 2
            before_ms = slot_ms


def _overlaps(ledger: EventLedger, found: Found) -> None:
    """Edition 2 skips a slot of `TICK` exactly while the previous run has not ended."""
    servings = [each for each in ledger.servings if each.function == names.TICK]
    runs = {each.memo.last_ms: each.run for each in servings if each.run is not None}
    for each in servings:
        if each.has_skipped:
            was_open = ledger.completed.get(runs[each.memo.last_ms], NEVER) > each.span.began
            assert ledger.edition == 2, f"edition 1 has skipped a slot: {each}"
            assert was_open, f"a slot was skipped after the previous run had ended: {each}"
            ledger.met["slot skipped"] += 1
    summaries = [each.summary for each in found.of(names.TICK).values()]
    for (_, ended_ms), (at_ms, _) in pairwise(
        sorted((it.created_ms, it.ended_ms) for it in summaries)
    ):
        assert ledger.edition == 1 or ended_ms <= at_ms, f"scheduled runs overlap at {at_ms}"
