"""The processes of `ironflow_app`, and what is done to them."""

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from cluster.testing import HeldPorts
from tests.histories.ironflow import Span

_ROOT = Path(__file__).parents[2]
_LEASE_S = 10


class Processes:
    """A polling worker for each URL but the first, which is the endpoint's. Used with `with`."""

    def __init__(self, urls: Sequence[str], directory: Path, rng: Random) -> None:
        self._urls, self._directory, self._rng = urls, directory, rng
        self._log = directory / "workers.log"
        self._port = HeldPorts(1)
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        self._started = 0
        self.endpoint_url = f"http://127.0.0.1:{self._port.numbers[0]}"
        self.names: dict[int, str] = {}
        """Each start has a new one."""
        self.faults: list[Span] = []

    def __enter__(self) -> "Processes":
        for place in range(len(self._urls)):
            self._start(place)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._running.values():
            process.kill()
            process.wait()
        self._port.close()

    def _program(self, place: int) -> Sequence[str]:
        """The kind of process, its module, and the arguments after its URL."""
        if place:
            return "worker", "ironflow_app"
        return "endpoint", "ironflow_app", str(self._port.numbers[0])

    def _start(self, place: int) -> None:
        self._started += 1
        kind, module, *more = self._program(place)
        name = self.names[place] = f"{kind}-{self._started}"
        given = [str(self._directory), name, self._urls[place], *more]
        with self._log.open("ab") as log:
            self._running[place] = subprocess.Popen(
                [sys.executable, "-m", f"tests.chaos.{module}", *given],
                cwd=_ROOT,
                stderr=log,
            )

    def check_alive(self) -> None:
        codes = [each.poll() for each in self._running.values()]
        assert set(codes) == {None}, (
            f"a process has ended by itself, exit codes {codes}:\n{self._log.read_text()[-4000:]}"
        )

    def kill(self, name: str, since: float | None = None) -> None:
        """kill -9, unless it is dead already; another takes its place. It hung from `since` on."""
        self.check_alive()
        kind, now = name.partition("-")[0], time.monotonic()
        for place, process in self._running.items():
            if self.names[place] == name:
                process.kill()
                assert process.wait() == -signal.SIGKILL
                self._start(place)
        self.faults.append(Span(f"kill of the {kind}", name, since or now, time.monotonic()))

    async def keep_killing(self) -> None:
        """The endpoint and the first worker."""
        while True:
            await asyncio.sleep(self._rng.uniform(4, 12))
            self.kill(self.names[self._rng.choice((0, 1, 1))])

    async def keep_pausing(self) -> None:
        """The second worker."""
        while True:
            await asyncio.sleep(self._rng.uniform(10, 20))
            await self.pause(self.names[2])

    async def pause(self, name: str) -> None:
        """For about as long as a lease lasts."""
        (process,) = (self._running[place] for place, its in self.names.items() if its == name)
        since = time.monotonic()
        process.send_signal(signal.SIGSTOP)
        try:
            await asyncio.sleep(_LEASE_S * self._rng.uniform(0.8, 1.6))
        finally:
            process.send_signal(signal.SIGCONT)
            self.faults.append(Span("pause of the worker", name, since, time.monotonic()))
