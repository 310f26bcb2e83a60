"""The functions of a plan with events, and the record of what its programs did and saw.

A *tick* is a place in the order of all recorded beginnings and answers.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from flo import App

if TYPE_CHECKING:
    from flo.functions._store.event_records import Event
    from flo.functions._store.schedules import ScheduleState
    from flo.functions.run_types import Emitted
    from flo.wire.messages.run import Step

NEVER = 1 << 62
OPEN, WORK, PAID, STOP = "order.open", "order.work", "paid", "stop"
"""The events. Their data has an `id`, which many share, and a unique `token`."""
IDS = 3
WAITER, GUARDED, NARROW, BRIEF, CALM = b"waiter", b"guarded", b"narrow", b"brief", b"calm"
FED, JOB, TICK, TOCK = b"fed", b"job", b"tick", b"tock"
SERVED = (WAITER, NARROW, BRIEF, JOB, TICK)
"""No worker takes runs of the others, since only their starts and cancels matter."""
STARTED_BY = {OPEN: (WAITER, GUARDED, BRIEF), WORK: (NARROW, BRIEF), PAID: (), STOP: (CALM,)}
WAITS = 3
"""Of a run of `WAITER`, one after the other."""
SLOT_MS = 1000
FEED = b"feed"
"""The stream that triggers `FED`."""
FLOW, SIGNAL, SIGNAL_MS = b"approve", b"approval", 600
DEFINITION = (
    b"""
kind: Workflow
name: approve
version: "1"
start:
  wait_for_signal: {type: approval, timeout_ms: %d, on_timeout: Late}
  transitions: {success: ship}
steps:
  ship:
    run: "@actions/job"
    transitions: {success: flo.Completed}
terminals:
  Late: {status: cancelled}
"""
    % SIGNAL_MS
)


def app_with(edition: int, lane_limit: int) -> App:
    app = App(edition=edition)

    async def code(data: dict[str, int] | None = None) -> None:
        """`event_programs` plays the part of the code."""

    options: dict[bytes, dict[str, object]] = {
        WAITER: {"on": OPEN},
        GUARDED: {"on": OPEN, "cancel_on": {STOP: "id"}},
        NARROW: {"on": WORK, "key": "id", "concurrency": lane_limit},
        BRIEF: {"on": "order.*"},
        CALM: {"on": STOP, "key": "id", "debounce": 0.3, "throttle": (1, 1)},
        TICK: {"every": SLOT_MS / 1000},
        TOCK: {},
        FED: {},
        JOB: {},
    }
    for name, own in options.items():
        function = app.function(code, name=name.decode(), attempts=100, **own)
        # Less than the decorator allows, as a plan lasts for about 20 s.
        keep_ms = 100 if name == BRIEF else 9 * 86_400_000
        function._settings = function._settings._replace(lease_ms=1000, keep_ms=keep_ms)
    return app


@dataclass
class Span:
    """The ticks of a call of the client library."""

    began: int
    answered: int = NEVER


@dataclass(kw_only=True)
class Emit(Span):
    event: Event
    said: Emitted | None = None


@dataclass(kw_only=True)
class Wait(Span):
    """The report of a wait for `PAID`."""

    id: int | None
    """None matches all."""
    ms: int | None


class Serving(NamedTuple):
    """The report of one task of a schedule."""

    function: bytes
    now_ms: int
    """By the engine's clock."""
    run: bytes | None
    memo: ScheduleState
    span: Span
    has_skipped: bool


class EventLedger:
    def __init__(self, edition: int, lane_limit: int) -> None:
        self.edition = edition
        self.lane_limit = lane_limit
        self.functions = {
            name.encode(): each for name, each in app_with(edition, lane_limit).functions.items()
        }
        self.announced: dict[bytes, int] = {}
        """The tick from which on a function or `FLOW` is surely set up."""
        self.emits: list[Emit] = []
        self.waits: dict[bytes, Wait] = {}
        """By the id of the step."""
        self.starts: dict[bytes, Span] = {}
        """Runs of `GUARDED` and `FLOW` that a client has started."""
        self.signals: dict[bytes, Span] = {}
        self.appends: dict[int, Span] = {}
        self.servings: list[Serving] = []
        self.completed: dict[bytes, int] = {}
        """The tick at which the completion of a run was acknowledged."""
        self.shown: defaultdict[bytes, set[tuple[int, Step]]] = defaultdict(set)
        """The ended steps that tasks of a run had, with their numbers."""
        self.births: defaultdict[bytes, set[int]] = defaultdict(set)
        """The times of creation that tasks of a run had."""
        self.met: Counter[str] = Counter()
        """How often programs and judge met each case."""
        self._ticks = count(1)

    def tick(self) -> int:
        return next(self._ticks)

    @property
    def trace(self) -> list[str]:
        """Everything that programs observed."""
        calls = (self.emits, self.waits, self.starts, self.signals, self.appends, self.servings)
        return list(map(str, calls))
