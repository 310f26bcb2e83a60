"""Faults from a seed, one after the other, while clients continue; all kinds of runs use this."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from random import Random
from typing import Protocol, runtime_checkable

from bench.chaos.catalog import GROUPS, LASTING, SECONDS
from bench.chaos.cluster import ChaosCluster
from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.deploy_faults import DEPLOY_FAULTS, RollingDeploy, WorkerFleet
from bench.chaos.engine_faults import AHEAD, LEAP, ClockJump
from bench.chaos.faults import FAULTS, Fault, Kinds, PowerCut, TargetPicker
from bench.chaos.lasting_faults import SustainedFault
from bench.chaos.link_faults import CutLinks
from bench.chaos.power import LostWrites
from bench.chaos.result import CheckResult, RoundResult
from bench.chaos.waiting import PATIENCE_S

_POLL_S = 0.05
_WATCH_S = 0.2
_WARNING_S = 0.05
_MOVES_FROM_S = 0.5
"""Faults meant to last so long last at least until others lead."""
_POWER_CUTS_MIN = 20
"""Of so many nodes, one has had unsynced writes when its power failed."""

Say = Callable[[str], None]


@dataclass(frozen=True)
class ChaosSettings:
    """What a run is made of. The seed says which faults come when, and whether at who leads."""

    seed: int
    rounds_max: int
    faults_s: float = math.inf
    """No fault begins later than this."""
    fault_s: tuple[float, float] = (0.1, 1.5)
    """The shortest and longest time that a fault lasts, beyond what it takes to have its effect."""
    together: float = 0.0
    """How often a second fault comes with the first."""
    names: tuple[str, ...] = tuple(FAULTS)
    """The kinds of faults."""
    shim: Path | None = None
    """What makes faults of `POWER_FAULTS` possible: see `power.build_shim`."""
    groups: Mapping[str, Kinds] = field(default_factory=lambda: GROUPS, repr=False)
    """Where the names are found."""

    def __post_init__(self) -> None:
        if not self.names:
            raise ValueError("no fault types are selected: name at least one")
        for name in self.names:
            self.group_of(name)

    def group_of(self, name: str) -> str:
        for group, kinds in self.groups.items():
            if name in kinds:
                return group
        known = ", ".join(each for kinds in self.groups.values() for each in kinds)
        raise ValueError(f"there is no fault {name!r}: choose from {known}")


class InconclusiveRun(AssertionError):
    """The run proves nothing: too few calls succeeded, or too little happened."""


class RunningLoad(Protocol):
    """Clients at work."""

    @property
    def total(self) -> int:
        """Calls that have succeeded."""
        ...

    async def more(self) -> None:
        """Returns when enough further calls have succeeded; AssertionError when they do not."""
        ...


@runtime_checkable
class MonitoredCluster(Protocol):
    """A `ClusterUnderTest` that sees the processes of its nodes."""

    def check_alive(self) -> None:
        """Raises AssertionError if a node has ended by itself."""


@dataclass(frozen=True)
class RoundPlan:
    """One round, as far as the seed fixes it."""

    names: list[str]
    lasts_s: float
    seed: int
    """For the choice of victims."""
    is_harsh: bool = False
    """The victim is the node that leads most."""


@dataclass
class FaultRounds:
    """What was done to the cluster."""

    faults: Counter[str] = field(default_factory=Counter[str])
    replaced: Counter[int] = field(default_factory=Counter[int])
    """How often each partition's leader was seen to lose its place."""
    lost: list[LostWrites] = field(default_factory=list[LostWrites])
    """With the power of each node."""
    spans: list[tuple[list[str], float, float]] = field(default_factory=list)
    """The faults of each round, when they began, and when calls succeeded again."""

    done: list[RoundResult] = field(default_factory=list)
    began: float = field(default_factory=time.monotonic)
    """From when the times of `done` count."""
    is_over: bool = False
    """Whoever sets it makes the present round the last."""
    before_round: list[Callable[[set[str]], Awaitable[None]]] = field(default_factory=list)
    """Awaited with the groups of the next round's faults, outside its span."""
    before_fault: list[Callable[[], None]] = field(default_factory=list)
    """Called a moment before each round, by which loads have calls in progress when it strikes."""
    after_fault: list[Callable[[], Awaitable[None]]] = field(default_factory=list)
    """Awaited after each round, outside its span."""
    fleet: WorkerFleet | None = None
    """The workers that deploys replace."""

    def checks(self) -> list[CheckResult]:
        """Raises InconclusiveRun."""
        if not self.faults:
            raise InconclusiveRun("no fault was injected")
        if len(self.lost) >= _POWER_CUTS_MIN:
            self.check_enough(needs_new_leader=False)
        evidence = (
            f"{_counted(self.faults.total(), 'fault')} of {_counted(len(self.faults), 'kind')};"
            f" {_counted(self.replaced.total(), 'leader')} replaced"
        )
        if self.lost:
            sectors = sum(loss.undone_sectors for loss in self.lost)
            evidence += f"; {_counted(sectors, 'unsynced sector')} lost in power cuts"
        return [CheckResult("cluster", "Every injected fault took effect.", evidence)]

    def check_enough(self, *, needs_new_leader: bool = True) -> None:
        """Raises InconclusiveRun unless enough happened for a verdict to mean something."""
        if not self.faults:
            raise InconclusiveRun("no fault was injected")
        if needs_new_leader and not self.replaced:
            raise InconclusiveRun("no fault caused a leader change")
        if self.lost and not any(loss.undone_sectors for loss in self.lost):
            raise InconclusiveRun("no simulated power cut discarded an unsynced write")


def schedule(settings: ChaosSettings) -> Iterator[RoundPlan]:
    """Cycles with every kind once, in random order. The first begins with the harshest kind of each
    group, so that a short run meets all groups."""
    rng, names = Random(settings.seed), settings.names
    chosen = ([name for name in kinds if name in names] for kinds in settings.groups.values())
    harshest = [kinds[0] for kinds in chosen if kinds]
    rest = list((Counter(names) - Counter(harshest)).elements())

    def turn(name: str, *, is_harsh: bool = False) -> RoundPlan:
        if name in LASTING:
            return RoundPlan([name], 0.0, rng.getrandbits(64), is_harsh)
        group = settings.group_of(name)
        seconds = [each for each in SECONDS if each in names and settings.group_of(each) != group]
        second = [rng.choice(seconds)] if rng.random() < settings.together and seconds else []
        lasts_s = settings.fault_s[1] if is_harsh else rng.uniform(*settings.fault_s)
        return RoundPlan([name, *second], lasts_s, rng.getrandbits(64), is_harsh)

    # Deploys, backlogs and lasting conditions would take up most of a short run.
    first = rng.sample(harshest, len(harshest))
    first.sort(key=lambda name: (name in LASTING, name in GROUPS["backlog"], name in DEPLOY_FAULTS))
    # No other fault shows what was not synced, and a short run on a busy machine has few rounds.
    first[1:] = sorted(first[1:], key=lambda name: name not in GROUPS["power"])
    for name in first:
        yield turn(name, is_harsh=True)
    yield from map(turn, rng.sample(rest, len(rest)))
    is_ahead = False
    while True:
        for name in rng.sample(names, len(names)):
            yield turn(name)
            # One fault meets partitions at half speed. They would stay so for most of a long run.
            if is_ahead and name != LEAP and LEAP in names:
                yield turn(LEAP)
            is_ahead = name in AHEAD and not is_ahead


async def run_faults(
    cluster: ClusterUnderTest,
    load: RunningLoad,
    settings: ChaosSettings,
    rounds: FaultRounds,
    say: Say,
) -> None:
    """Injects and heals, until there were enough. After each round the cluster must settle, and
    calls must succeed again. A node that ends by itself ends it at once."""
    hurting = asyncio.create_task(_FaultInjector(cluster, load, settings, rounds, say).go())
    try:
        while not hurting.done():
            await asyncio.wait((hurting,), timeout=_WATCH_S)
            if isinstance(cluster, MonitoredCluster):
                cluster.check_alive()
        hurting.result()
    finally:
        hurting.cancel()
        await asyncio.gather(hurting, return_exceptions=True)


@dataclass
class _FaultInjector:
    cluster: ClusterUnderTest
    load: RunningLoad
    settings: ChaosSettings
    rounds: FaultRounds
    say: Say

    async def go(self) -> None:
        began = time.monotonic()
        for turn in islice(schedule(self.settings), self.settings.rounds_max):
            if self.rounds.is_over or time.monotonic() - began > self.settings.faults_s:
                return
            for before in self.rounds.before_round:
                await before(set(map(self.settings.group_of, turn.names)))
            await self._round(turn)
            for after in self.rounds.after_fault:
                await after()

    async def _round(self, turn: RoundPlan) -> None:
        cluster, rounds = self.cluster, self.rounds
        leaders = await cluster.leaders(cluster.nodes)
        for warn in rounds.before_fault:
            warn()
        await asyncio.sleep(_WARNING_S)
        chosen = self._draw(turn, leaders)
        faults, since = list(chosen.values()), time.monotonic()
        groups = [self.settings.group_of(name) for name in chosen]
        record = RoundResult(list(chosen), groups, _hit(faults), self._now_s())
        record.has_majority = _has_majority(faults)
        rounds.done.append(record)
        try:
            for fault in faults:
                await fault.inject(cluster)
        finally:
            record.nodes = _hit(faults)
            said = " + ".join(f"{name} ({_named(_hit([each]))})" for name, each in chosen.items())
            self.say(f"{record.began_s:6.1f} s  {said}")
        if isinstance(faults[0], SustainedFault):
            assert isinstance(cluster, ChaosCluster)
            await faults[0].hold(cluster, rounds.began, record.phases)
        ends = time.monotonic() + turn.lasts_s
        if turn.lasts_s >= _MOVES_FROM_S and _must_go_on(faults):
            silenced = faults[0].silenced
            await wait_for_leaders(cluster, [n for n in cluster.nodes if n not in silenced])
            rounds.replaced.update(number for number, n in leaders.items() if n in silenced)
            await self.load.more()
        await asyncio.sleep(max(0.0, ends - time.monotonic()))
        healing_from_s = self._now_s()
        # The last one first: a node on an empty disk needs the others to start.
        for fault in reversed(faults):
            await fault.heal(cluster)
        record.healed_s = self._now_s()
        record.healing_s = round(record.healed_s - healing_from_s, 2)
        rounds.faults.update(chosen.keys())
        rounds.lost += (x for each in faults if isinstance(each, PowerCut) for x in each.losses)
        await cluster.settle()
        await self.load.more()
        rounds.spans.append((list(chosen), since, time.monotonic()))

    def _draw(self, turn: RoundPlan, leaders: dict[int, int]) -> dict[str, Fault]:
        """A second fault hits another node than the first, and is left out if there is none."""
        leads, rng = Counter(leaders.values()), Random(turn.seed)
        nodes = sorted(self.cluster.nodes, key=lambda node: (-leads[node], node))
        chosen: dict[str, Fault] = {}
        busy: set[int] = set()
        for name in turn.names:
            if not busy.issuperset(nodes):
                make = self.settings.groups[self.settings.group_of(name)][name]
                fault = chosen[name] = make(TargetPicker(rng, nodes, busy, is_harsh=turn.is_harsh))
                busy.update(fault.busy)
                if isinstance(fault, RollingDeploy):
                    fault.fleet = self.rounds.fleet
        return chosen

    def _now_s(self) -> float:
        return round(time.monotonic() - self.rounds.began, 2)


def _hit(faults: Sequence[Fault]) -> list[int]:
    hit = (each.nodes if isinstance(each, ClockJump) else each.busy for each in faults)
    return sorted({node for nodes in hit for node in nodes})


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def _named(nodes: Sequence[int]) -> str:
    if not nodes:
        return "workers"
    return f"{'node' if len(nodes) == 1 else 'nodes'} {', '.join(map(str, nodes))}"


def _has_majority(faults: Sequence[Fault]) -> bool:
    """In every partition. Any two nodes may hold two of the three replicas of one."""
    grave = [each for each in faults if each.silenced or isinstance(each, CutLinks)]
    return len(grave) <= 1 and all(each.majority for each in faults)


def _must_go_on(faults: Sequence[Fault]) -> bool:
    """Whether calls must succeed before the healing. Schedules rest while a clock is behind."""
    return len(faults) == 1 and faults[0].majority and not isinstance(faults[0], ClockJump)


async def wait_for_leaders(cluster: ClusterUnderTest, among: list[int]) -> None:
    """Returns when every partition is led by one of these nodes."""
    deadline = time.monotonic() + PATIENCE_S
    while len(await cluster.leaders(among)) < cluster.partitions:
        assert time.monotonic() < deadline, f"nodes {among} do not lead every partition"
        await asyncio.sleep(_POLL_S)
