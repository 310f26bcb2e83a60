"""Compares Flo with other systems, row by row: all run under load, and take turns (`pairing`)."""

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from subprocess import SubprocessError
from typing import NamedTuple

import uvloop

from bench.harness.calibration import calibrate
from bench.harness.progress import ProgressLine
from bench.load.multi_request import RanDryError
from bench.load.rows import PairedRatios, RatioToCompetitor, ResultRow, line, row, title
from bench.load.window import MeasurementWindow
from bench.load.workloads import KEYS
from bench.peers import ComparedCluster, ComparedSystem, LoadParameters
from bench.scenarios.pairing import (
    InterleavedMeasurement,
    InterleavedTimingPlan,
    PairedResult,
    paired,
)
from bench.scenarios.pausable_load import PausableLoad

TURN_S = 0.25
_FAILURES = (OSError, RuntimeError, SubprocessError)
"""Of a server, its connections or its tools. Timeouts are among them."""
_PREPARE_S = 300.0
_PILOT_S = 0.4
_STOCKS = (1, 2, 6)
"""How much of the estimated data is prepared in each attempt of a row."""


class ComparisonCase(NamedTuple):
    """The operation and concurrency of a row."""

    operation: str
    outstanding: int


@dataclass(frozen=True)
class ComparisonPlan:
    """What is measured."""

    systems: tuple[ComparedSystem, ...]
    """The first one is ours, and has all operations."""
    cases: tuple[ComparisonCase, ...]
    value_bytes: int
    repetitions: int
    window: MeasurementWindow
    """The sum of a system's turns in one repetition. The warm-up comes once in a row."""
    directory: Path | None = None
    turn_s: float = TURN_S
    retries: int | None = None
    """See `InterleavedTimingPlan`."""
    keys: int = KEYS
    per_caller: bool = False
    versions: int = 1
    """See `LoadParameters` for both."""


class _RunningSystem:
    """A system whose servers run while the rows need them."""

    def __init__(self, peer: ComparedSystem, directory: Path | None) -> None:
        self.peer = peer
        self.version: str | None = None
        self.can_start = True
        self.servers = ExitStack()
        self._directory = directory
        self._cluster: ComparedCluster | None = None

    def cluster(self) -> ComparedCluster:
        """Starts the servers if need be."""
        if self._cluster is None:
            self.can_start = False
            self._cluster = self.servers.enter_context(self.peer.start(self._directory))
            self.can_start, self.version = True, self._cluster.version
        return self._cluster

    def stop(self) -> None:
        self._cluster = None
        self.servers.close()


class _Comparison:
    """Measures one row."""

    def __init__(
        self,
        plan: ComparisonPlan,
        case: ComparisonCase,
        systems: Sequence[_RunningSystem],
        progress: ProgressLine,
    ) -> None:
        self._plan = plan
        self._case = case
        self._ours = systems[0].peer.name
        self._systems = {system.peer.name: system for system in systems}
        self._tell = progress.detail
        self._prepare_s = _PREPARE_S * max(1, plan.keys * plan.versions / KEYS)
        self.failures: dict[str, Exception] = {}

    def rows(self) -> list[ResultRow]:
        """Ours first. Raises the errors of our system; the others' are in `failures`."""
        rates: list[float] = []
        self._each(lambda system: rates.append(self._pilot(system)))
        unit_s = calibrate(repetitions=1)
        outcome = self._with_enough_data(self._schedule(min(rates)))
        unit_s = (unit_s + calibrate(repetitions=1)) / 2
        self.failures |= outcome.failures
        (operation, outstanding), size = self._case, self._plan.value_bytes
        rows: list[ResultRow] = []
        for name, samples in outcome.samples.items():
            for sample in samples:
                sample.unit_s = unit_s
            clients = self._systems[name].peer.clients
            rows.append(row(name, operation, clients, outstanding, samples, value_bytes=size))
            rows[-1]["version"] = self._systems[name].version or ""
            if name != self._ours:
                rows[-1]["paired"] = paired(outcome, self._ours, name)
        return rows

    def _each(self, step: Callable[[_RunningSystem], object]) -> None:
        for name, system in list(self._systems.items()):
            try:
                step(system)
            except (*_FAILURES, RanDryError) as error:
                self._drop(name, error)

    def _drop(self, name: str, error: Exception) -> None:
        if name == self._ours:
            raise error
        self.failures[name] = error
        self._systems.pop(name).stop()

    def _pilot(self, system: _RunningSystem) -> float:
        """A short run by itself, which loads the keys and shows how fast data will be taken."""
        self._tell(f"preparing {system.peer.name}")
        window = self._plan.window
        short = MeasurementWindow(min(window.seconds, _PILOT_S), min(window.warmup_s, _PILOT_S / 4))
        if window.count is not None:
            short = replace(short, count=min(window.count, 4 * self._case.outstanding + 200))
        sampling = system.cluster().sample(self._case.operation, self._load(short))
        sample = uvloop.run(asyncio.wait_for(sampling, self._prepare_s))
        return max(1, len(sample.latencies) + sample.errors) / sample.seconds

    def _schedule(self, slowest_rate: float) -> InterleavedTimingPlan:
        plan, window = self._plan, self._plan.window
        seconds = window.seconds if window.count is None else window.count / slowest_rate
        return InterleavedTimingPlan(
            seconds, plan.turn_s, window.warmup_s, plan.repetitions, plan.retries, window.count or 0
        )

    def _with_enough_data(self, schedule: InterleavedTimingPlan) -> PairedResult:
        # `PrefillEstimator` adds half as much again, which covers the other retries or a faster
        # system.
        rounds = schedule.rounds * schedule.repetitions + schedule.retries_max / 2
        seconds = max(rounds * schedule.turn_s + schedule.warmup_s, _PILOT_S)
        for factor in _STOCKS[:-1]:
            try:
                return self._alternate(schedule, factor * seconds, _FAILURES)
            except RanDryError:
                continue
        return self._alternate(schedule, _STOCKS[-1] * seconds, (*_FAILURES, RanDryError))

    def _alternate(
        self,
        schedule: InterleavedTimingPlan,
        stock_s: float,
        tolerated: tuple[type[Exception], ...],
    ) -> PairedResult:
        loads: dict[str, PausableLoad] = {}
        with ExitStack() as stack:

            def start(system: _RunningSystem) -> None:
                self._tell(f"starting the load of {system.peer.name}")
                load = self._load(MeasurementWindow(stock_s, 0.0))
                held = PausableLoad(system.cluster(), self._case.operation, load, self._prepare_s)
                loads[system.peer.name] = stack.enter_context(held)

            self._each(start)
            for load in loads.values():
                load.suspend()
            turns = {name: load.turn for name, load in loads.items()}
            return InterleavedMeasurement(turns, schedule, os.cpu_count() or 1, tolerated).run(
                self._tell
            )

    def _load(self, window: MeasurementWindow) -> LoadParameters:
        plan = self._plan
        return LoadParameters(
            self._case.outstanding,
            window,
            plan.value_bytes,
            plan.keys,
            self._tell,
            plan.per_caller,
            plan.versions,
        )


def run_beside(
    plan: ComparisonPlan,
    complain: Callable[[str], object],
    keep: Callable[[list[ResultRow]], object] = lambda _rows: None,
) -> list[ResultRow]:
    """Prints a table with ratios to the other systems, and returns its rows.

    `keep` gets all rows so far, after each case. If another system fails, `complain` gets the
    error, and the next case has new servers; one that does not start is left out for good.
    """
    systems = [_RunningSystem(peer, plan.directory) for peer in plan.systems]
    progress = ProgressLine(len(plan.cases))
    rows: list[ResultRow] = []
    print(title(), "  ours / theirs: median (lowest to highest)", flush=True)
    with ExitStack() as stack:
        stack.callback(progress.clear)
        for system in systems:
            stack.push(system.servers)
        for case in plan.cases:
            what = f"{case.operation}, {case.outstanding} outstanding"
            progress.doing(what)
            comparison = _Comparison(plan, case, _taking_part(systems, case), progress)
            found = comparison.rows()
            progress.clear()
            for system in systems:
                if error := comparison.failures.get(system.peer.name):
                    system.stop()
                    scope = f" in {what}" if system.can_start else ""
                    reason = f"{type(error).__name__} {error}".strip()
                    complain(f"left out: {system.peer.name}{scope}: {reason}")
            for each in found:
                ratios = f"   {_ratios(each['paired'])}" if "paired" in each else ""
                print(line(each) + ratios, flush=True)
            rows += found
            keep(rows)
    for system in systems:
        if system.version is not None:
            print(f"{system.peer.name} {system.version}: {system.peer.about}")
    return rows


def _taking_part(systems: Sequence[_RunningSystem], case: ComparisonCase) -> list[_RunningSystem]:
    """Stops the others, which would use the machine meanwhile."""
    found = [each for each in systems if each.can_start and case.operation in each.peer.operations]
    for system in systems:
        if system not in found:
            system.stop()
    return found


def _ratios(found: PairedRatios) -> str:
    def median(ratio: RatioToCompetitor | None) -> str:
        return f"{ratio['median']:.2f}" if ratio else "-"

    def spread(ratio: RatioToCompetitor | None) -> str:
        return (
            f"{median(ratio)} ({ratio['lowest']:.2f} to {ratio['highest']:.2f})" if ratio else "-"
        )

    text = (
        f"ops/s {spread(found['ops_s'])}, p50 {median(found['p50_ms'])}, p99"
        f" {spread(found['p99_ms'])}, server CPU {median(found['server_cpu'])}"
    )
    if found["repeated"]:
        text += f"; rounds repeated: {found['repeated']}"
    if found["disturbed"]:
        text += (
            f"   ! CPU was stolen in {found['disturbed']} of {found['rounds']} rounds,"
            " and no retry was left"
        )
    return text
