"""Starts clusters for the dimensions, runs the loads, and creates the rows."""

import os
import statistics
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from bench.harness.calibration import calibrated
from bench.harness.cluster_view import leaders_of, wait_until_settled
from bench.harness.progress import ProgressLine
from bench.load.closed_loop import run_load
from bench.load.frames import Workload, payload
from bench.load.multi_request import MultiRequestOp, TargetCluster, run_dialogues
from bench.load.rows import VALUE_BYTES, row
from bench.load.window import MeasurementWindow, WindowResult
from bench.load.workloads import WorkloadRunner, WorkloadSpec
from bench.scaling.limits import ResourceUsage, limit_of, measure_sync_ms
from bench.scaling.points import ScalingResult, cores_used, line
from bench.scaling.watch import CpuSampledCluster, applied, idle_percent

_READS = frozenset({"get", "read"})
_KEYS, _KEYS_BYTES = 10_000, 64 << 20


@dataclass(frozen=True)
class ScalingPlan:
    """What is measured, and on which clusters."""

    points: dict[str, tuple[int, ...]]
    """By dimension."""
    window: MeasurementWindow
    repetitions: int
    idle_s: float
    nodes: int = 3
    partitions: int = 8
    directory: Path | None = None
    settings: tuple[str, ...] = ()


class ScalingLoad(NamedTuple):
    """A row to be measured."""

    operation: str
    outstanding: int
    run: Callable[[], Awaitable[WindowResult]]


class DimensionPoint(NamedTuple):
    """The dimension and point that a cluster is measured for."""

    dimension: str
    at: int
    cluster: CpuSampledCluster
    value_bytes: int = VALUE_BYTES


class ScalingRunner:
    """Measures one point after the other, prints each row, and passes it to `keep`."""

    def __init__(self, plan: ScalingPlan, keep: Callable[[ScalingResult], object]) -> None:
        self.plan = plan
        self._sync_ms = 0.0
        self._keep = keep
        self._progress = ProgressLine(sum(map(len, plan.points.values())))

    def begin(self, dimension: str, at: int) -> None:
        """Measures the disk's sync time before each point, while there is no load."""
        self._progress.doing(f"{dimension}: {at}")
        self._sync_ms = measure_sync_ms(self.plan.directory)

    def clear(self) -> None:
        """Clears the progress line."""
        self._progress.clear()

    @asynccontextmanager
    async def cluster(
        self, *, nodes: int | None = None, partitions: int | None = None
    ) -> AsyncGenerator[CpuSampledCluster]:
        """A running cluster, of the plan's size by default, with preferred leaders."""
        plan = self.plan
        with CpuSampledCluster(
            nodes or plan.nodes,
            partitions or plan.partitions,
            plan.directory,
            settings=plan.settings,
        ) as cluster:
            await wait_until_settled(cluster)
            yield cluster

    async def on_keys(self, place: DimensionPoint, cases: Sequence[tuple[str, int]]) -> None:
        """Measures operations on keys with the given concurrency."""
        keys = max(1, min(_KEYS, _KEYS_BYTES // place.value_bytes))
        workbench = WorkloadRunner(place.cluster, place.value_bytes, keys)
        await workbench.sample(
            WorkloadSpec("put", "leaders", 1), MeasurementWindow(count=1, warmup_s=0.0)
        )

        def load(operation: str, outstanding: int) -> ScalingLoad:
            target = WorkloadSpec(operation, "leaders", outstanding)
            return ScalingLoad(
                operation, outstanding, lambda: workbench.sample(target, self.plan.window)
            )

        await self.measure(place, [load(*case) for case in cases])

    def framed(
        self, cluster: CpuSampledCluster, operation: str, workload: Workload, outstanding: int
    ) -> ScalingLoad:
        """A load of encoded requests."""

        async def run() -> WindowResult:
            return await run_load(
                cluster.addresses,
                workload,
                leaders=await leaders_of(cluster),
                outstanding=outstanding,
                window=self.plan.window,
                cpu_seconds=cluster.cpu_seconds,
            )

        return ScalingLoad(operation, outstanding, run)

    def talked(
        self, cluster: CpuSampledCluster, name: str, operation: MultiRequestOp, outstanding: int
    ) -> ScalingLoad:
        """A load of operations with several requests, whose data exists."""

        async def run() -> WindowResult:
            stage = TargetCluster(
                cluster.addresses, await leaders_of(cluster), payload(VALUE_BYTES)
            )
            return await run_dialogues(
                stage,
                operation,
                outstanding=outstanding,
                stock=0,
                window=self.plan.window,
                cpu_seconds=cluster.cpu_seconds,
            )

        return ScalingLoad(name, outstanding, run)

    async def measure(
        self, place: DimensionPoint, loads: Sequence[ScalingLoad], *, idle: bool = True
    ) -> None:
        """Measures the loads in turn, then the CPU usage of idle nodes."""
        points = [await self._point(place, load) for load in loads]
        percent = await idle_percent(place.cluster, self.plan.idle_s) if idle else None
        self.clear()
        for point in points:
            point["idle_percent"] = percent
            print(line(point), flush=True)
            self._keep(point)

    async def _point(self, place: DimensionPoint, load: ScalingLoad) -> ScalingResult:
        cluster = place.cluster
        samples: list[WindowResult] = []
        busiest: list[float] = []
        before = await applied(cluster)
        for _ in range(self.plan.repetitions):
            samples.append(await calibrated(load.run()))
            busiest.append(cluster.busiest_cpu_s() / max(1, len(samples[-1].latencies)))
        after = await applied(cluster)
        memory = [cluster.memory(node) for node in cluster.processes]
        entries = after.entries - before.entries
        writes = load.operation not in _READS
        made = row(
            "flo",
            load.operation,
            "leaders",
            load.outstanding,
            samples,
            value_bytes=place.value_bytes,
        )
        point: ScalingResult = {
            **made,
            "dimension": place.dimension,
            "at": place.at,
            "nodes": len(cluster.processes),
            "partitions": cluster.partitions,
            "busiest_cpu_s_per_kop": round(1000 * statistics.median(busiest), 5),
            "batch": round((after.commands - before.commands) / max(1, entries), 2) * writes,
            "private_mib": round(max(each.private for each in memory), 1),
            "heap_mib": round(max(each.heap for each in memory), 1),
            "idle_percent": None,
            "sync_ms": round(self._sync_ms, 3),
            "limit": "network",
        }
        point["limit"] = limit_of(self._use(point, writes=writes))
        return point

    def _use(self, point: ScalingResult, *, writes: bool) -> ResourceUsage:
        kops_s = point["ops_s"] / 1000
        replicas = min(3, point["nodes"])
        # The leader and the fastest follower share this disk, so their syncs run one after the
        # other.
        syncs = 0 if not writes else 1 if replicas == 1 else 2
        return ResourceUsage(
            cores=len(os.sched_getaffinity(0)),
            used=cores_used(point) + point["other_cores"],
            busiest=kops_s * max(point["busiest_cpu_s_per_kop"], point["client_cpu_s_per_kop"]),
            syncs=syncs,
            sync_ms=point["sync_ms"],
            p50_ms=point["p50_ms"],
        )
