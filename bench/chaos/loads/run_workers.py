"""The worker processes of a load, and what is done to them."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from bench.chaos.load import LoadContext
from bench.chaos.loads.run_worker import LEASE_S, NAME_VARIABLE
from bench.chaos.proofs import within

_PACKAGES = Path(__file__).parents[3]
_LOG_BYTES = 4000


class WorkerProcess:
    """One worker. It must be started by a thread that outlives it."""

    def __init__(self, command: list[str], given: dict[str, str], output: Path, log: Path) -> None:
        path = os.pathsep.join(filter(None, (str(_PACKAGES), given.get("PYTHONPATH"))))
        self._line, theirs = socket.socketpair()
        self._line.setblocking(False)
        with theirs, output.open("ab") as stdout, log.open("ab") as stderr:
            self.popen = subprocess.Popen(
                [sys.executable, "-P", "-m", *command],
                stdin=theirs.fileno(),
                stdout=stdout,
                stderr=stderr,
                env={**given, "PYTHONPATH": path},
                process_group=0,  # Ctrl-C is for the harness, which needs workers to finish.
            )

    async def busy(self) -> None:
        """Returns when the worker has just begun a task, or has ended."""
        with suppress(BlockingIOError):
            self._line.recv(1 << 20)
        await asyncio.get_running_loop().sock_recv(self._line, 1)

    def kill(self) -> None:
        self.popen.kill()
        self.popen.wait()
        self._line.close()


class WorkerPool:
    """A process in each place; one that is killed is replaced. Used with `with`."""

    def __init__(
        self,
        scene: LoadContext,
        name: str,
        rng: Random,
        command: list[str],
        places: Sequence[Sequence[str]] = (("worker",),) * 3,
    ) -> None:
        """`name` is that of the load, and `command` a module with its arguments. Each place is a
        kind of process, followed by its further arguments."""
        self._scene = scene
        self._command, self._places = command, list(places)
        self._output = scene.cluster.directory / f"{name}-workers.out"
        self._log = scene.cluster.directory / f"{name}-workers.log"
        self._rng = rng
        self._started = 0
        self.processes: list[WorkerProcess] = []
        self.names = [""] * len(places)
        """By place: the kind and the number of the start, such as worker-4."""
        self.faults: Counter[str] = Counter()
        self.spans: list[tuple[str, str, float, float]] = []
        """Of each kill and pause: what it was, the name of its process, its start and its end."""

    def __enter__(self) -> "WorkerPool":
        self._output.write_bytes(b"")
        self.processes += map(self._start, range(len(self._places)))
        return self

    def __exit__(self, *_: object) -> None:
        # Forgotten, or `check_alive` would hide the error that has ended the block.
        while self.processes:
            self.processes.pop().kill()

    def __str__(self) -> str:
        return f"{self.faults['killed']} kills and {self.faults['paused']} pauses of workers"

    def _start(self, place: int) -> WorkerProcess:
        kind, *arguments = self._places[place]
        self._started += 1
        name = self.names[place] = f"{kind}-{self._started}"
        environment = self._scene.cluster.reach.environment() | {NAME_VARIABLE: name}
        return WorkerProcess([*self._command, *arguments], environment, self._output, self._log)

    def check_alive(self) -> None:
        """Raises AssertionError."""
        codes = [each.popen.poll() for each in self.processes]
        if set(codes) - {None}:
            said = self._log.read_bytes()[-_LOG_BYTES:].decode(errors="replace")
            raise AssertionError(f"a worker exited unexpectedly, exit codes {codes}:\n{said}")

    def kill(self, name: str, since: float | None = None) -> None:
        """kill -9. `since`: from when the process has hung. Raises AssertionError."""
        self.check_alive()
        place, since = self.names.index(name), since or time.monotonic()
        process = self.processes[place]
        process.kill()
        code = process.popen.returncode
        assert code == -signal.SIGKILL, f"{name} exited unexpectedly with code {code}"
        self.processes[place] = self._start(place)
        self.faults["killed"] += 1
        self.spans.append((f"kill of the {self._places[place][0]}", name, since, time.monotonic()))

    async def replace(self, place: int, kind: Sequence[str]) -> None:
        """As a deploy does: starts the new process, and when that is busy, sends the old one
        SIGTERM. It is killed if it needs longer than a lease. Raises AssertionError."""
        self.check_alive()
        old, self._places[place] = self.processes[place], kind
        new = self.processes[place] = self._start(place)
        try:
            await new.busy()
            old.popen.terminate()
            await within(LEASE_S, lambda: old.popen.poll() is not None)
        finally:
            old.kill()

    async def pause(self, name: str, lease_s: float) -> None:
        """Each pause lasts about as long as a lease, most of them longer."""
        place, since = self.names.index(name), time.monotonic()
        popen, what = self.processes[place].popen, f"pause of the {self._places[place][0]}"
        popen.send_signal(signal.SIGSTOP)
        try:
            await asyncio.sleep(lease_s * self._rng.uniform(0.8, 1.6))
        finally:
            popen.send_signal(signal.SIGCONT)
            self.spans.append((what, name, since, time.monotonic()))
        self.faults["paused"] += 1

    async def hurt(self) -> None:
        """Until it is cancelled, kills the first process and pauses the second; the third must
        outlast everything. Each fault waits for a task, or most would hit an idle worker."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_killing())
            group.create_task(self._keep_pausing())

    async def _keep_killing(self) -> None:
        while True:
            await self.processes[0].busy()
            self.kill(self.names[0])
            # A start of Python costs as much as a dozen runs.
            await asyncio.sleep(self._rng.uniform(3, 9) / self._scene.pace)

    async def _keep_pausing(self) -> None:
        while True:
            await self.processes[1].busy()
            await self.pause(self.names[1], LEASE_S)
            await asyncio.sleep(self._rng.uniform(1, 4) / self._scene.pace)

    def said(self) -> set[str]:
        """The lines that all workers have printed."""
        return set(self._output.read_text().splitlines())
