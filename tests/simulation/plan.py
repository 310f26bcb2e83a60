"""The plan of a run: all random decisions made beforehand, in a form that a file can hold."""

import json
from bisect import bisect_right
from dataclasses import asdict, dataclass, replace
from itertools import accumulate
from random import Random
from typing import NamedTuple, NotRequired, TypedDict, cast

from cluster.raft.types import NodeId
from tests.simulation.faults import FAULTS, FAULTS_OF_EVENTS, FAULTS_OF_RUNS
from tests.simulation.member_faults import FAULTS_OF_MEMBERS

STEPS = 800
WORKERS = 11
"""The first five are clients of keys; see `Crowd` for the others."""

LAYOUTS: dict[int, tuple[tuple[NodeId, ...], ...]] = {
    3: ((1, 2, 3),),
    4: ((1, 2, 3), (4, 3, 2)),
    5: ((1, 2, 3, 4, 5),),
}
"""Replicas of each partition, by number of nodes. Of four nodes, two have no replica of a
partition, but serve its clients too."""
SIZES = tuple(LAYOUTS)
_LAYOUTS_OF_RUNS = LAYOUTS | {3: ((1, 2, 3), (2, 3, 1)), 4: (*LAYOUTS[4], (3, 1, 4))}
"""With more partitions, for posts between them."""
_LAYOUTS_OF_BACKUPS = _LAYOUTS_OF_RUNS | {5: ((1, 2, 3), (3, 4, 5), (5, 1, 4))}
_WORKERS_OF_BACKUPS = (0, 3, 5, 7, 9)
"""One of each kind, beside the clients of `BackupRun`."""
_LAYOUTS_OF_MEMBERS = {1: ((1,), (1,)), 3: _LAYOUTS_OF_RUNS[3], 5: _LAYOUTS_OF_BACKUPS[5][:2]}
SIZES_OF_MEMBERS = tuple(_LAYOUTS_OF_MEMBERS)
"""The number of founding nodes."""
_LONGER = 2
"""Plans with members have so many times more steps, as a move takes seconds."""
_CALM = (2, 4, 8, 16)
"""In plans with runs most faults are so many times rarer, as a run needs many calls in a row."""

_SEED_BITS = 32


class Event(NamedTuple):
    """One fault: its step, its name, and the seed for its details."""

    step: int
    fault: str
    seed: int


@dataclass(frozen=True)
class Plan:
    """One run. The same plan gives the same run as long as the code is unchanged."""

    seed: int
    nodes: int
    steps: int = STEPS
    workers: tuple[int, ...] = tuple(range(WORKERS))
    events: tuple[Event, ...] = ()
    has_runs: bool = False
    """Its clients are those of `RunCrowd`."""
    has_redis: bool = False
    """Its clients are those of `RedisCrowd`."""
    has_events: bool = False
    """Its clients are the programs of `EventCrowd`."""
    has_backups: bool = False
    """It is for `BackupRun`."""
    has_members: bool = False
    """It is for `MemberRun`."""

    @property
    def edition(self) -> int:
        """Of the app in a plan with events."""
        return 1 if self.seed % 4 == 3 else 2

    @property
    def has_posts(self) -> bool:
        return self.has_runs or self.has_events or self.has_backups or self.has_members

    @property
    def layout(self) -> tuple[tuple[NodeId, ...], ...]:
        if self.has_members:
            return _LAYOUTS_OF_MEMBERS[self.nodes]
        if self.has_backups:
            return _LAYOUTS_OF_BACKUPS[self.nodes]
        return (_LAYOUTS_OF_RUNS if self.has_posts else LAYOUTS)[self.nodes]

    def up_to(self, steps: int) -> "Plan":
        """The same plan with fewer steps."""
        events = tuple(each for each in self.events if each.step < steps)
        return replace(self, steps=steps, events=events)

    def without(self, fault: str) -> "Plan":
        """The same plan without one kind of fault."""
        return replace(self, events=tuple(each for each in self.events if each.fault != fault))

    def __str__(self) -> str:
        kinds = {each.fault for each in self.events}
        return (
            f"seed {self.seed}, {self.nodes} nodes, {len(self.workers)} clients"
            f"{' of runs' if self.has_runs else ''}{' of Redis' if self.has_redis else ''}"
            f"{' of events' if self.has_events else ''}"
            f"{' and backups' if self.has_backups else ''}"
            f"{' and changing members' if self.has_members else ''},"
            f" {self.steps} steps, {len(self.events)} faults of {len(kinds)} kinds"
        )


def plan_of(
    seed: int,
    nodes: int,
    *,
    steps: int = STEPS,
    has_runs: bool = False,
    has_redis: bool = False,
    has_events: bool = False,
    has_backups: bool = False,
    has_members: bool = False,
) -> Plan:
    """The plan of a seed."""
    rng = Random(f"{seed} faults {nodes}")
    faults, calm = (FAULTS_OF_RUNS, rng.choice(_CALM)) if has_runs else (FAULTS, 1)
    if has_backups:
        calm = rng.choice(_CALM)
    if has_redis:
        calm = rng.choice(_CALM) // 2
    if has_events:
        faults, calm = FAULTS_OF_EVENTS, rng.choice(_CALM)
    if has_members:
        faults, calm, steps = FAULTS_OF_MEMBERS, rng.choice(_CALM), steps * _LONGER
    ends = list(accumulate(each.weight * (calm if each.is_mild else 1) for each in faults))
    events: list[Event] = []
    for step in range(steps):
        place = bisect_right(ends, int(rng.random() * 1000 * calm))
        if place < len(faults):
            events.append(Event(step, faults[place].name, rng.getrandbits(_SEED_BITS)))
    plan = Plan(seed, nodes, steps, events=tuple(events))
    if has_members:
        return replace(plan, workers=_WORKERS_OF_BACKUPS, has_members=True)
    if has_backups:
        return replace(plan, workers=_WORKERS_OF_BACKUPS, has_backups=True)
    return replace(plan, has_runs=has_runs, has_redis=has_redis, has_events=has_events)


class _Fields(TypedDict):
    seed: int
    nodes: int
    steps: int
    workers: list[int]
    events: list[tuple[int, str, int]]
    has_runs: NotRequired[bool]
    has_redis: NotRequired[bool]
    has_events: NotRequired[bool]
    has_backups: NotRequired[bool]
    has_members: NotRequired[bool]


def to_text(plan: Plan, error: str) -> str:
    """Encodes the plan, one event per line."""
    fields = asdict(plan)
    events = ",\n  ".join(json.dumps(each) for each in fields.pop("events"))
    head = json.dumps({"error": error, **fields})
    return f'{head[:-1]},\n "events": [\n  {events}\n]}}\n'


def from_text(text: str) -> Plan:
    """Decodes the result of `to_text`."""
    fields = cast("_Fields", json.loads(text))
    events = tuple(Event(*each) for each in fields["events"])
    workers = tuple(fields["workers"])
    names = ("has_runs", "has_redis", "has_events", "has_backups", "has_members")
    kinds = [fields.get(each, False) for each in names]
    return Plan(fields["seed"], fields["nodes"], fields["steps"], workers, events, *kinds)
