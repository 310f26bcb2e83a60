"""Switches off protections of events, lanes and schedules; see `ablations`."""

from itertools import count
from typing import NamedTuple
from unittest.mock import AsyncMock

import pytest

from cluster.engine import followers_events, schedules
from cluster.primitives.runs import event_listeners, lanes, steps
from flo.functions._runtime.task.early_events import EarlyEvents
from flo.functions._store import system_keys as _system
from flo.functions._store.events import CURSOR, TRIGGERS
from flo.functions._store.schedules import ScheduleState
from flo.wire.messages.engine_terms import EventWait
from flo.wire.messages.run_ids import new_id
from tests.simulation.ablations import SwitchOff
from tests.simulation.plan import STEPS


def _unguarded(patch: pytest.MonkeyPatch, part: bytes) -> None:
    """Commits do not expect a version of keys that contain `part`."""
    real = _system.commit

    def commit(gateway, slot, expected, writes, posts=()):
        kept = {key: version for key, version in expected.items() if part not in key}
        return real(gateway, slot, kept if posts else expected, writes, posts)

    patch.setattr(_system, "commit", commit)


def cursor_is_not_guarded(patch: pytest.MonkeyPatch) -> None:
    """Fixed ids and positions mask this, until a late follower starts a run that was removed."""
    _unguarded(patch, CURSOR)


def cursor_of_a_trigger_is_not_guarded(patch: pytest.MonkeyPatch) -> None:
    """Derived ids mask this, unless two followers cut their batches differently."""
    _unguarded(patch, b"followed")


def keys_of_events_are_not_guarded(patch: pytest.MonkeyPatch) -> None:
    _unguarded(patch, b"key/")


def triggers_are_not_guarded(patch: pytest.MonkeyPatch) -> None:
    _unguarded(patch, TRIGGERS)


def batches_go_on_behind_a_listening_run(patch: pytest.MonkeyPatch) -> None:
    def batch(self):
        return self._pending[: followers_events.POSTS_MAX]

    patch.setattr(followers_events.EventTriggerConsumer, "_batch", batch)


def positions_of_listens_are_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(event_listeners, "counts", lambda *_: True)


def elapsed_waits_go_on_listening(patch: pytest.MonkeyPatch) -> None:
    """The row stays with a position so late that no follower finds it."""
    real = steps.end_wait

    def end_wait(context, run, step, status):
        real(context, run, step, status)
        if (step.kind, status) == (steps.EVENT, steps.ELAPSED):
            event_listeners.add(context.txn, run, step.number, step.name, EventWait(b"f" * 32))

    patch.setattr(steps, "end_wait", end_wait)


def lanes_have_no_limit(patch: pytest.MonkeyPatch) -> None:
    real = lanes.capacity

    def capacity(rules, lane, needs):
        return real(rules._replace(concurrency=0), lane, needs)

    patch.setattr(lanes, "capacity", capacity)


def ids_of_slots_are_not_derived(patch: pytest.MonkeyPatch) -> None:
    """The memo masks this, until a schedule is removed and set again, and a clock is behind."""
    numbers = count()

    def run_of_slot(gateway, function, slot_ms, _name):
        return new_id(gateway.home(function), slot_ms, next(numbers))

    patch.setattr(schedules, "run_of_slot", run_of_slot)


def served_slots_are_forgotten(patch: pytest.MonkeyPatch) -> None:
    """Derived ids mask this while the runs are kept, so it shows in the accepted reports."""
    patch.setattr(ScheduleState, "has", lambda *_: False)


def missed_slots_are_dropped(patch: pytest.MonkeyPatch) -> None:
    real = schedules.decide

    def decide(stored, memo, now_ms):
        decision = real(stored, memo, now_ms)
        is_late = memo.done and now_ms - memo.done[-1][1] > 3000
        return decision._replace(slot_ms=None) if is_late else decision

    patch.setattr(schedules, "decide", decide)


def early_events_are_not_searched(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(EarlyEvents, "search", AsyncMock(return_value=None))


def slots_are_never_skipped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(schedules, "is_skipped", AsyncMock(return_value=False))


class EventAblation(NamedTuple):
    """A protection to switch off, the words of the verdict, and a seed (three nodes) with it."""

    switch_off: SwitchOff
    verdict: str
    seed: int = 0
    is_long: bool = False
    steps: int = 400


EVENT_ABLATIONS = [
    EventAblation(cursor_is_not_guarded, "an event has started b'brief' twice"),
    EventAblation(keys_of_events_are_not_guarded, "a key has two events"),
    EventAblation(positions_of_listens_are_ignored, "an older event has (ended|cancelled)"),
    EventAblation(lanes_have_no_limit, "a lane is too full"),
    EventAblation(early_events_are_not_searched, "a wait has missed an event"),
    EventAblation(slots_are_never_skipped, "scheduled runs overlap"),
    EventAblation(batches_go_on_behind_a_listening_run, "has not cancelled a run", 1, steps=STEPS),
    EventAblation(ids_of_slots_are_not_derived, "a slot has two runs", 5, True, STEPS),
    EventAblation(served_slots_are_forgotten, "a slot was served twice", is_long=True),
    EventAblation(missed_slots_are_dropped, "the last slot has not run", 1, is_long=True),
    EventAblation(cursor_of_a_trigger_is_not_guarded, "a record is in two batches", is_long=True),
    EventAblation(triggers_are_not_guarded, "an event names the wrong functions", 2, is_long=True),
    EventAblation(
        elapsed_waits_go_on_listening, "the LISTENS index does not match the runs", is_long=True
    ),
]
