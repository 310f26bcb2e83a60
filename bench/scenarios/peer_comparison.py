"""Compares Flo with other systems. They run the same operations in turn, so that all see the same
fluctuations.

Each repetition starts, measures and stops one system after the other.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench.harness.calibration import calibrated
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import Progress
from bench.harness.servers import StartError
from bench.load.multi_request import RanDryError
from bench.load.rows import Clients, Row, line, row, title
from bench.load.window import Sample, Window
from bench.load.workloads import Target, Workbench
from bench.peers import Load, Peer, PeerCluster
from flo import __version__

OPERATIONS = {
    "put": "KvPut",
    "get": "KvGet, linearizable",
    "enqueue": "QueueEnqueue",
    "dequeue": "QueueDequeue, then QueueAck",
    "consume": "QueueAck of the last message and QueueDequeue of the next, at once",
    "prefetch": "the same for batches, by a few consumers of one queue",
    "append": "StreamAppend",
    "group": "GroupRead, then GroupAck",
    "pull": "the same for batches, by a few consumers of one stream",
}
"""Operations that other systems have too, and their Flo requests."""


class Case(NamedTuple):
    """The operation and concurrency of a row."""

    operation: str
    outstanding: int


@dataclass(frozen=True)
class BesidePlan:
    """What is measured."""

    systems: tuple[Peer, ...]
    """Includes Flo, as the first one."""
    cases: tuple[Case, ...]
    value_bytes: int
    repetitions: int
    window: Window
    directory: Path | None = None


class FloCluster:
    """Our own nodes with the interface of a peer."""

    def __init__(self, cluster: MeasuredCluster, clients: Clients) -> None:
        self._clients = clients
        self.version = __version__
        self.cpu_seconds = cluster.cpu_seconds
        self._cluster = cluster
        self._workbench: Workbench | None = None

    async def sample(self, operation: str, load: Load) -> Sample:
        if self._workbench is None:
            await wait_until_settled(self._cluster)
            self._workbench = Workbench(self._cluster, load.value_bytes)
        target = Target(operation, self._clients, load.outstanding)
        return await self._workbench.sample(target, load.window)


def flo(
    nodes: int, partitions: int, settings: tuple[str, ...], clients: Clients = "leaders"
) -> Peer:
    """Flo as a system to measure."""

    @contextmanager
    def start(directory: Path | None) -> Generator[FloCluster]:
        with MeasuredCluster(nodes, partitions, directory, settings=settings) as cluster:
            yield FloCluster(cluster, clients)

    about = f"nodes: {nodes}, partitions: {partitions}; a write is synced by a majority"
    return Peer("flo", about, OPERATIONS, lambda: None, start, clients)


class _Round:
    """All samples of one system."""

    def __init__(self, system: Peer, plan: BesidePlan) -> None:
        self.system = system
        self._plan = plan
        self.version = ""
        self.samples: dict[Case, list[Sample]] = {
            case: [] for case in plan.cases if case.operation in system.operations
        }
        self.failure: str | None = None

    def measure(self, doing: Callable[[str], object]) -> None:
        """Runs one repetition of everything; errors of another system are noted."""
        try:
            with self.system.start(self._plan.directory) as cluster:
                self.version = cluster.version
                uvloop.run(self._all(cluster, doing))
        except (StartError, ConnectionError, RanDryError) as error:
            if self.system.name == "flo":
                raise
            self.failure = f"{type(error).__name__} {error}".strip()

    async def _all(self, cluster: PeerCluster, doing: Callable[[str], object]) -> None:
        for case, samples in self.samples.items():
            doing(f"{self.system.name}: {case.operation}, {case.outstanding} outstanding")
            load = Load(case.outstanding, self._plan.window, self._plan.value_bytes)
            samples.append(await calibrated(cluster.sample(case.operation, load)))

    def rows(self) -> Iterator[tuple[Case, Row]]:
        """Rows with at least one measurement."""
        for case, samples in self.samples.items():
            if samples:
                yield (
                    case,
                    row(
                        self.system.name,
                        case.operation,
                        self.system.clients,
                        case.outstanding,
                        samples,
                        value_bytes=self._plan.value_bytes,
                    ),
                )


def run_beside(plan: BesidePlan, complain: Callable[[str], object]) -> list[Row]:
    """Prints a table with ratios to the other systems, and returns its rows.

    If another system fails, `complain` gets the error, and the system is skipped from then on.
    """
    rounds = [_Round(system, plan) for system in plan.systems]
    progress = Progress(plan.repetitions * sum(len(each.samples) for each in rounds))
    try:
        for _ in range(plan.repetitions):
            for each in rounds:
                if each.failure is None:
                    each.measure(progress.doing)
                    progress.clear()
                    if each.failure is not None:
                        complain(f"left out: {each.system.name}: {each.failure}")
    finally:
        progress.clear()
    for each in rounds:
        print(f"{each.system.name} {each.version}: {each.system.about}")
    by_case = _by_case(plan.cases, rounds)
    print(title(), "  ours / theirs")
    for rows in by_case:
        ours = rows[0]
        print(line(ours))
        for theirs in rows[1:]:
            print(f"{line(theirs)}   {_ratio(ours, theirs)}")
    return [each for rows in by_case for each in rows]


def _by_case(cases: Sequence[Case], rounds: Sequence[_Round]) -> list[list[Row]]:
    rows = [dict(each.rows()) for each in rounds]
    return [[of_system[case] for of_system in rows if case in of_system] for case in cases]


def _ratio(ours: Row, theirs: Row) -> str:
    def ratio(own: float, other: float) -> str:
        return f"{own / other:.2f}" if other else "-"

    return (
        f"ops/s {ratio(ours['ops_s'], theirs['ops_s'])}, p50"
        f" {ratio(ours['p50_ms'], theirs['p50_ms'])}, p99"
        f" {ratio(ours['p99_ms'], theirs['p99_ms'])}, server CPU"
        f" {ratio(ours['server_cpu_s_per_kop'], theirs['server_cpu_s_per_kop'])}"
    )
