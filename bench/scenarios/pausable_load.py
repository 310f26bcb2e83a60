"""A system under load that runs only during its turns.

Between its turns the servers are suspended, with their requests in flight, and the load's event
loop does not run. So all that a system does in the background, also on timers, is done in its own
turns: it can neither escape the measurement nor slow another system.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import TracebackType
from typing import NamedTuple, Self

import uvloop

from bench.harness.servers import ProcessTree
from bench.load.window import WindowResult, machine_cpu_seconds
from bench.peers import ComparedCluster, LoadParameters


class _RunningLoad(NamedTuple):
    """See `measure`."""

    sample: WindowResult
    pause: Callable[[float], Awaitable[None]]


class PausableLoad:
    """A context manager: it prepares the data and starts the load, which then waits for `turn`.

    The window of `load` only tells how much data to prepare. Entering and `turn` raise what
    `ComparedCluster.sample` does.
    """

    def __init__(
        self, cluster: ComparedCluster, operation: str, load: LoadParameters, prepare_s: float
    ) -> None:
        self._cluster = cluster
        self._operation = operation
        self._load = load._replace(window=replace(load.window, hand_over=self._hold))
        self._prepare_s = prepare_s
        self._runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
        self._started: asyncio.Future[_RunningLoad] = self._runner.get_loop().create_future()
        self._task: asyncio.Task[WindowResult] | None = None
        self._servers = ProcessTree([])
        self._held_since = 0.0
        self._pauses: list[tuple[float, float]] = []

    def __enter__(self) -> Self:
        try:
            self._runner.run(self._start())
            self._held_since = time.perf_counter()
            self._servers = ProcessTree(self._cluster.pids())
        except BaseException:
            self._runner.close()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._servers.resume()
        self._runner.close()  # It cancels the load, which closes its connections.

    def suspend(self) -> None:
        """Until the next turn."""
        self._servers.suspend()

    def turn(self, seconds: float) -> WindowResult:
        """Its `other_cpu_s` may be below zero: the kernel counts in ticks, and sums are exact."""
        sample, pause = self._started.result()

        async def run() -> None:
            await pause(seconds)

        before = self._cpu_seconds()
        begun = time.perf_counter()
        self._servers.resume()
        try:
            self._runner.run(run())
        finally:
            self._servers.suspend()
        ended = time.perf_counter()
        servers, own, machine = (a - b for a, b in zip(self._cpu_seconds(), before, strict=True))
        self._pauses.append((self._held_since, begun))
        latencies = without_pauses(sample.latencies, self._pauses, self._load.outstanding)
        found = WindowResult(
            ended - begun, servers, latencies, sample.errors, own, machine - servers - own
        )
        sample.latencies.clear()
        sample.errors = 0
        self._held_since = ended
        return found

    async def _start(self) -> None:
        self._task = asyncio.create_task(self._cluster.sample(self._operation, self._load))
        waited: list[asyncio.Future[WindowResult] | asyncio.Future[_RunningLoad]] = [
            self._task,
            self._started,
        ]
        await asyncio.wait(waited, timeout=self._prepare_s, return_when="FIRST_COMPLETED")
        if self._task.done():
            self._task.result()
        if not self._started.done():
            raise TimeoutError(f"the load has not begun within {self._prepare_s:.0f} s")

    async def _hold(
        self, sample: WindowResult, pause: Callable[[float], Awaitable[None]]
    ) -> WindowResult:
        self._started.set_result(_RunningLoad(sample, pause))
        never: asyncio.Future[WindowResult] = asyncio.get_running_loop().create_future()
        return await never

    def _cpu_seconds(self) -> tuple[float, float, float]:
        return self._servers.cpu_seconds(), time.process_time(), machine_cpu_seconds()


def without_pauses(
    latencies: list[float], pauses: list[tuple[float, float]], outstanding: int
) -> list[float]:
    """The latencies of a turn, less the pauses through which their operations were in flight.

    `pauses` has the start and end of each; the turn follows the last. At most `outstanding`
    operations are older than the turn: the first ones that have lasted long enough.
    """
    found, (last_start, turn_start) = latencies.copy(), pauses[-1]
    for at, latency in enumerate(latencies):
        if not outstanding:
            break
        if latency >= turn_start - last_start:
            outstanding -= 1
            for start, end in reversed(pauses):
                if latency < turn_start - start:
                    break
                found[at] -= end - start
    return found
