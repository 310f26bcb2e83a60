"""Measures operations one after the other, with a row for each operation, size and concurrency."""

import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.harness.calibration import calibrated
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import ProgressLine
from bench.load.rows import Clients, ResultRow, line, row, title
from bench.load.window import MeasurementWindow, WindowResult
from bench.load.workloads import ANYWHERE, MeasurableCluster, WorkloadRunner, WorkloadSpec


@dataclass(frozen=True)
class BenchmarkPlan:
    """What is measured."""

    operations: tuple[str, ...]
    clients: tuple[Clients, ...]
    outstanding: tuple[int, ...]
    value_bytes: tuple[int, ...]
    keys: int | None
    """None: see `WorkloadRunner`."""
    repetitions: int
    window: MeasurementWindow

    def targets(self) -> Iterator[WorkloadSpec]:
        """The targets for each size of values, in the order of measurement."""
        for operation in self.operations:
            clients = ("spread",) if operation in ANYWHERE else self.clients
            for each, outstanding in itertools.product(clients, self.outstanding):
                yield WorkloadSpec(operation, each, outstanding)


async def run_plan(
    cluster: MeasurableCluster, plan: BenchmarkPlan, keep: Callable[[ResultRow], object]
) -> None:
    """Prints a table, and passes each complete row to `keep`.

    Raises RanDryError if a queue or stream had too little data, and ConnectionError if a node
    fails.
    """
    is_own = isinstance(cluster, MeasuredCluster)
    if isinstance(cluster, MeasuredCluster):
        await wait_until_settled(cluster)
        print(
            f"nodes: {len(cluster.client_ports)}, partitions: {cluster.partitions}; every write is"
            " synced by a majority before it is acknowledged"
        )
    print(title(), flush=True)
    targets = list(plan.targets())
    progress = ProgressLine(len(plan.value_bytes) * len(targets) * plan.repetitions)
    try:
        for value_bytes in plan.value_bytes:
            workbench = WorkloadRunner(cluster, value_bytes, plan.keys)
            for target in targets:
                done = await _row(workbench, target, plan, value_bytes, progress)
                progress.clear()
                print(line(done, has_server=is_own), flush=True)
                keep(done)
    finally:
        progress.clear()


async def _row(
    workbench: WorkloadRunner,
    target: WorkloadSpec,
    plan: BenchmarkPlan,
    value_bytes: int,
    progress: ProgressLine,
) -> ResultRow:
    operation, clients, outstanding, _ = target
    samples: list[WindowResult] = []
    for number in range(1, plan.repetitions + 1):
        progress.doing(
            f"{operation} of {value_bytes} bytes, {clients}, {outstanding} outstanding,"
            f" repetition {number} of {plan.repetitions}"
        )
        samples.append(await calibrated(workbench.sample(target, plan.window)))
    return row("flo", operation, clients, outstanding, samples, value_bytes=value_bytes)
