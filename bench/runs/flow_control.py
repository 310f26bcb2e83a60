"""Measures what handing out a run costs behind a backlog, and the rate that a throttle reaches."""

import asyncio
import time
from bisect import bisect_left
from collections.abc import Sequence
from itertools import count
from typing import Any

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import Row, TablePrinter
from flo import App, FloClient, Function

RUNS_PER_KEY = 10

_OUTSTANDING = 64
_ROUNDS = 3
_PATIENCE_S = 300
_COSTS = {"keys": "keys", "node_us": "node CPU µs/run"}
_RATES = {"reached": "runs/s", "percent": "% of limit", "most": "most in 1 s"}


class _Backlog:
    """A function whose runs are spread over keys, and the times at which its code has begun."""

    def __init__(self, client: FloClient, name: str, keys: int, limits: dict[str, Any]) -> None:
        self._client, self._keys, self._numbers = client, keys, count()
        self._app = App(name, edition=2)
        self._function: Function[dict[str, int], None] = self._app.function(
            name=name, key="tenant", **limits
        )(self._work)
        self._wanted, self._enough = 0, asyncio.Event()
        self.refills = False
        self.begun: list[float] = []

    async def _work(self, _: dict[str, int]) -> None:
        self.begun.append(time.monotonic())
        if self.refills:
            await self._start()
        if len(self.begun) >= self._wanted:
            self._enough.set()

    async def _start(self) -> None:
        await self._client.start(self._function, {"tenant": next(self._numbers) % self._keys})

    async def fill(self, runs: int) -> None:
        left = iter(range(runs))

        async def start_some() -> None:
            for _ in left:
                await self._start()

        await asyncio.gather(*(start_some() for _ in range(_OUTSTANDING)))

    async def serve(self, runs: int, concurrency: int) -> None:
        """Has a new worker execute at least so many."""
        self.begun, self._wanted, self._enough = [], runs, asyncio.Event()
        worker = self._client.new_worker(self._app, concurrency=concurrency)
        working = asyncio.create_task(worker.start())
        try:
            await asyncio.wait_for(self._enough.wait(), _PATIENCE_S)
        except TimeoutError:
            raise RuntimeError(f"only {len(self.begun):,} of {runs:,} runs have begun") from None
        finally:
            worker.stop()
            await working


def run_flow_control(
    cluster: MeasuredCluster, waiting: Sequence[int], rates: Sequence[int], seconds: float
) -> list[Row]:
    """Prints the figures and returns them. Raises RuntimeError."""
    table = TablePrinter(len(waiting) + len(rates))

    async def measure() -> None:
        await wait_until_settled(cluster)
        async with FloClient(cluster.endpoints, namespace="bench") as client:
            table.begin("throttle", _RATES)
            for rate in rates:
                table.progress.doing(f"{rate:,} runs a second")
                table.add(f"{rate:,} a second", await _rate(client, rate, seconds))
            table.begin("waiting runs", _COSTS)
            for runs in waiting:
                table.progress.doing(f"{runs:,} waiting runs")
                table.add(f"{runs:,}", await _cost(cluster, client, runs, seconds))

    try:
        uvloop.run(measure())
    finally:
        table.progress.clear()
    return table.rows


async def _rate(client: FloClient, rate: int, seconds: float) -> Row:
    runs = max(2, round(rate * seconds))
    backlog = _Backlog(client, f"rate-{rate}", 1, {"throttle": (rate, 1)})
    await backlog.fill(runs)
    await backlog.serve(runs, _OUTSTANDING)
    begun = backlog.begun
    reached = (len(begun) - 1) / (begun[-1] - begun[0])
    most = max(bisect_left(begun, each + 1) - at for at, each in enumerate(begun))
    return {"reached": round(reached, 1), "percent": round(100 * reached / rate, 1), "most": most}


async def _cost(cluster: MeasuredCluster, client: FloClient, runs: int, seconds: float) -> Row:
    """Each run starts another, so the backlog keeps its size. The worker has as many slots as the
    smallest backlog has keys, so that its takes are equally large."""
    keys = runs // RUNS_PER_KEY
    backlog = _Backlog(client, f"cost-{runs}", keys, {"concurrency": 2, "throttle": (1000, 1)})
    await backlog.fill(runs)
    backlog.refills, costs = True, []
    for _ in range(_ROUNDS):
        before = cluster.cpu_seconds()
        await backlog.serve(round(400 * seconds), RUNS_PER_KEY)
        costs.append((cluster.cpu_seconds() - before) / len(backlog.begun))
    return {"keys": keys, "node_us": round(1e6 * sorted(costs)[_ROUNDS // 2])}
