"""Starts each activity of a soak at its rate, and samples the processes meanwhile."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from bench.harness.calibration import calibrate
from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import allocated_mb, resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import children_of, cpu_seconds_of
from bench.soak import foreign, native
from bench.soak.site import HOST, Activity, Site, site_of, worker_process
from bench.soak.verdict import Sample

RATES = native.RATES | foreign.RATES
_SAMPLES = 240
_INTERVAL_S_MIN = 15.0
_PATIENCE_S = 90
_UNFINISHED_MAX = 200
"""Of one activity."""


class _Load:
    def __init__(self, site: Site) -> None:
        self._site = site
        self.operations = 0
        self.failures = Counter[str]()

    async def pace(self, activity: Activity, rate: float) -> None:
        begun, unfinished = time.monotonic(), set[asyncio.Task[None]]()
        async with asyncio.TaskGroup() as tasks:
            for number in itertools.count():
                await asyncio.sleep(begun + number / rate - time.monotonic())
                if len(unfinished) >= _UNFINISHED_MAX:
                    self._fail(activity, OverflowError("too many are unfinished: lower --rate"))
                    continue
                task = tasks.create_task(self._once(activity, number))
                unfinished.add(task)
                task.add_done_callback(unfinished.discard)

    async def _once(self, activity: Activity, number: int) -> None:
        try:
            async with asyncio.timeout(_PATIENCE_S):
                await activity(self._site, number)
        except Exception as error:
            self._fail(activity, error)
        else:
            self.operations += 1

    def _fail(self, activity: Activity, error: Exception) -> None:
        kind = f"{activity.__name__} ({type(error).__name__})"
        if kind not in self.failures:
            print(f"first failure of {kind}: {error}", flush=True)
        self.failures[kind] += 1


def _scrape(port: int) -> tuple[float, set[str]]:
    """The MB of the state without its free pages, and the codes of the node's findings."""
    with closing(HTTPConnection(HOST, port, timeout=_PATIENCE_S)) as connection:
        connection.request("GET", "/metrics")
        families = text_string_to_metric_families(connection.getresponse().read().decode())
    samples = {each.name: each.samples for each in families}
    codes = {each.labels["code"] for each in samples["flo_findings"] if each.value}
    return sum(each.value for each in samples["flo_state_live_bytes"]) / 1e6, codes


class _Sampler:
    def __init__(self, cluster: MeasuredCluster, worker: int) -> None:
        self._cluster = cluster
        self._pids = {f"node {node}": each.pid for node, each in cluster.processes.items()}
        for node, process in cluster.processes.items():
            self._pids |= {f"engine {node}": pid for pid in children_of([process.pid])}
        self._pids["worker"] = worker
        self._cpu_s = {name: cpu_seconds_of(pid) for name, pid in self._pids.items()}
        self._operations = 0
        self.begun = time.monotonic()

    def sample(self, operations: int, failures: dict[str, int]) -> Sample:
        """Blocks. Raises RuntimeError if a process has ended."""
        at_s = round(time.monotonic() - self.begun, 1)
        count, self._operations = max(1, operations - self._operations), operations
        figures = {name: self._figures(name, count) for name in self._pids}
        findings: set[str] = set()
        for node in self._cluster.processes:
            disk = self._cluster.disk_mb(node)
            disk["other"] = max(0, allocated_mb(self._cluster.data_dir(node)) - sum(disk.values()))
            disk["live state"], codes = _scrape(self._cluster.client_ports[node])
            findings |= codes
            figures[f"node {node}"] |= {f"{kind} MB": round(mb, 2) for kind, mb in disk.items()}
        unit_s = round(calibrate(repetitions=1), 4)
        for each in figures.values():
            each["CPU units/1000"] = round(each["CPU ms"] / unit_s, 3)
        return Sample(
            at_s=at_s,
            operations=operations,
            failures=failures,
            findings=sorted(findings),
            unit_s=unit_s,
            figures=figures,
        )

    def _figures(self, name: str, operations: int) -> dict[str, float]:
        pid = self._pids[name]
        if not (memory := resident_of(pid).anonymous):
            raise RuntimeError(f"{name} has ended")
        before, self._cpu_s[name] = self._cpu_s[name], cpu_seconds_of(pid)
        return {
            "memory MiB": round(memory, 2),
            "descriptors": len(list(Path(f"/proc/{pid}/fd").iterdir())),
            "threads": len(list(Path(f"/proc/{pid}/task").iterdir())),
            "CPU ms": round(1000 * (self._cpu_s[name] - before) / operations, 3),
        }


async def run_soak(
    cluster: MeasuredCluster, seconds: float, rate: int, report: Callable[[Sample], None]
) -> None:
    """`rate` is that of all activities together. Raises RuntimeError if a process ends."""
    await wait_until_settled(cluster)
    async with site_of(cluster) as site:
        await native.prepare(site)
        await foreign.prepare(site)
        async with worker_process(cluster) as worker:
            load = _Load(site)
            sampler = _Sampler(cluster, worker.pid)
            factor = rate / sum(RATES.values())
            pacers = [asyncio.create_task(load.pace(each, factor * RATES[each])) for each in RATES]
            count = max(4, min(_SAMPLES, round(seconds / _INTERVAL_S_MIN)))
            try:
                for number in range(1, count + 1):
                    await asyncio.sleep(sampler.begun + number * seconds / count - time.monotonic())
                    counts = load.operations, dict(load.failures)
                    report(await asyncio.to_thread(sampler.sample, *counts))
            finally:
                for pacer in pacers:
                    pacer.cancel()
                await asyncio.wait(pacers)
