"""Measures what sleeping runs cost, and how long they take to wake when all are due at once."""

import asyncio
import signal
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import ProgressLine
from bench.harness.servers import ServerProcesses
from bench.runs.flo_program import NAMESPACE, app_of, counts
from bench.runs.program import ProgramArguments
from bench.runs.systems import SYSTEMS
from bench.runs.watching import disk_growth, entries, until_none
from flo import FloClient
from flo.wire.run_terms import RunState

_FUNCTION = "sleeper"
_OUTSTANDING = 256
_SLEEP_PER_START = 5
_SPARE_S = 10.0
"""The time to fall asleep is estimated generously, from the time that the starts took."""
_LABELS = {
    "runs": "sleeping runs",
    "started_s": "time to start all runs, s",
    "asleep_s": "further time until all runs sleep, s",
    "idle_s": "length of each idle window, s",
    "entries_alone": "log entries without a worker",
    "entries_with_worker": "log entries with a connected worker",
    "state_bytes": "state of one replica, bytes per run",
    "log_bytes": "log of one replica, bytes per run",
    "snapshots_bytes": "snapshots of one replica, bytes per run",
    "woken_s": "from the due time until all are awake, s",
    "completed_s": "from the due time until all are completed, s",
}


def run_sleepers(
    cluster: MeasuredCluster, count: int, idle_s: float, due_in_s: float | None
) -> dict[str, float]:
    """Prints the figures and returns them. Raises RuntimeError."""
    progress = ProgressLine(5)
    try:
        found = _SleepingRunsBench(cluster, count, idle_s).measure(due_in_s, progress.doing)
    finally:
        progress.clear()
    row = {name: round(found[name], 2) for name in _LABELS}
    for name, label in _LABELS.items():
        print(f"{label:<46}{row[name]:>10,}")
    return row


class _SleepingRunsBench:
    def __init__(self, cluster: MeasuredCluster, count: int, idle_s: float) -> None:
        self._cluster = cluster
        self._count = count
        self._idle_s = idle_s
        self._due_s = 0.0

    def measure(self, due_in_s: float | None, doing: Callable[[str], object]) -> dict[str, float]:
        cluster, count = self._cluster, self._count
        doing("starting runs")
        uvloop.run(wait_until_settled(cluster))
        empty = {node: cluster.disk_mb(node) for node in cluster.client_ports}
        started_s = uvloop.run(self._start())
        found = {"runs": count, "idle_s": self._idle_s, "started_s": started_s}
        begun = time.time()
        estimate_s = _SLEEP_PER_START * started_s + 2 * self._idle_s + _SPARE_S
        self._due_s = begun + (due_in_s or estimate_s)
        doing("waiting for all runs to sleep")
        with self._worker():
            found["asleep_s"] = self._until_none(RunState.READY, RunState.HELD) - begun
            doing("idle with a worker")
            found["entries_with_worker"] = self._idle()
        doing("idle without a worker")
        found["entries_alone"] = self._idle()
        with self._worker():
            if (late_s := time.time() - self._due_s) > 0:
                raise RuntimeError(
                    f"the runs were due {late_s:.0f} s too early for the measurement: pass "
                    f"--due-in {2 * (time.time() - begun):.0f}"
                )
            doing("waiting for the due time")
            # As late as possible, since replicas store their changes only every few seconds.
            time.sleep(max(0, self._due_s - time.time() - 1))
            found |= disk_growth(cluster, empty, count)
            time.sleep(max(0, self._due_s - time.time()))
            found["woken_s"] = self._until_none(RunState.WAITING) - self._due_s
            others = [state for state in RunState if state != RunState.COMPLETED]
            found["completed_s"] = self._until_none(*others) - self._due_s
        if (completed := self._counts()[RunState.COMPLETED]) != count:
            raise RuntimeError(f"{count:,} runs were started, but {completed:,} completed")
        return found

    async def _start(self) -> float:
        function = app_of(_FUNCTION).functions[_FUNCTION]
        numbers, begun = iter(range(self._count)), time.monotonic()

        async def lane(client: FloClient) -> None:
            for number in numbers:
                await client.start(function, number)

        async with FloClient(self._cluster.endpoints, namespace=NAMESPACE) as client:
            await asyncio.gather(*(lane(client) for _ in range(_OUTSTANDING)))
        return time.monotonic() - begun

    @contextmanager
    def _worker(self) -> Generator[None]:
        tuning = {"concurrency": str(_OUTSTANDING), "due_s": str(self._due_s)}
        given = ProgramArguments(
            "worker", self._cluster.endpoints, _FUNCTION, tuning, name="worker"
        )
        with ServerProcesses("worker") as process:
            SYSTEMS["flo"].launch(process, given)
            yield
            process.finish("worker", signal.SIGTERM)

    def _counts(self) -> tuple[int, ...]:
        return counts(self._cluster.endpoints, self._cluster.partitions, _FUNCTION)

    def _until_none(self, *states: RunState) -> float:
        return until_none(self._cluster, _FUNCTION, *states)

    def _idle(self) -> int:
        """The entries that all partitions commit in an idle window."""
        before = entries(self._cluster)
        time.sleep(self._idle_s)
        return entries(self._cluster) - before
