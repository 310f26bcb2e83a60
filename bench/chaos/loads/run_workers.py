"""Worker processes of `run_app` or `event_app`, and what is done to them."""

import asyncio
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path
from random import Random

from bench.chaos.loads.run_app import LEASE_S

_ROOT = Path(__file__).parents[3]


class Workers:
    """Three processes: one is killed again and again, one is paused, and one must outlast every
    fault of the cluster. Used with `with`."""

    def __init__(self, endpoints: str, directory: Path, rng: Random, app: str = "run_app") -> None:
        self._module = f"bench.chaos.loads.{app}"
        self._endpoints = endpoints
        self._executed = directory / "executed.txt"
        self._log = directory / "workers.log"
        self._rng = rng
        self._processes: list[subprocess.Popen[bytes]] = []
        self.faults: Counter[str] = Counter()

    def __enter__(self) -> "Workers":
        self._processes += (self._start() for _ in range(3))
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            process.kill()
            process.wait()

    def _start(self) -> "subprocess.Popen[bytes]":
        command = [sys.executable, "-m", self._module, self._endpoints]
        with self._executed.open("ab") as executed, self._log.open("ab") as log:
            return subprocess.Popen(command, cwd=_ROOT, stdout=executed, stderr=log)

    def check_alive(self) -> None:
        codes = [each.poll() for each in self._processes]
        assert set(codes) == {None}, (
            f"a worker has ended by itself, exit codes {codes}:\n{self._log.read_text()[-4000:]}"
        )

    async def keep_killing(self) -> None:
        while True:
            await asyncio.sleep(self._rng.uniform(2, 6))
            self.check_alive()
            self._processes[0].kill()
            assert self._processes[0].wait() == -signal.SIGKILL
            self._processes[0] = self._start()
            self.faults["killed"] += 1

    async def keep_pausing(self) -> None:
        """Each pause lasts about as long as a lease, most of them longer."""
        while True:
            await asyncio.sleep(self._rng.uniform(1, 4))
            self._processes[1].send_signal(signal.SIGSTOP)
            try:
                await asyncio.sleep(LEASE_S * self._rng.uniform(0.8, 1.6))
            finally:
                self._processes[1].send_signal(signal.SIGCONT)
            self.faults["paused"] += 1

    def executed(self) -> set[str]:
        """The results of all executions of steps."""
        return set(self._executed.read_text().splitlines())

    def repeated(self) -> int:
        """Executions of steps beyond the first of each."""
        executed = self.executed()
        return len(executed) - len({each.rpartition(" ")[0] for each in executed})
