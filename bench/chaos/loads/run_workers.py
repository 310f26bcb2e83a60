"""Worker processes of `run_app` or `event_app`, and what is done to them."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random

from bench.chaos.load import Scene
from bench.chaos.loads.run_worker import LEASE_S

_PACKAGES = Path(__file__).parents[3]
_LOG_BYTES = 4000


class Process:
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


class Workers:
    """Three processes: one is killed again and again, one is paused, and one must outlast every
    fault of the cluster. Used with `with`."""

    def __init__(self, scene: Scene, name: str, rng: Random, command: list[str]) -> None:
        """`name` is that of the load, and `command` a module with its arguments."""
        self._scene = scene
        self._command = command
        self._output = scene.cluster.directory / f"{name}-workers.out"
        self._log = scene.cluster.directory / f"{name}-workers.log"
        self._rng = rng
        self.processes: list[Process] = []
        self.faults: Counter[str] = Counter()

    def __enter__(self) -> "Workers":
        self._output.write_bytes(b"")
        self.processes += (self._start() for _ in range(3))
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()

    def __str__(self) -> str:
        return f"{self.faults['killed']} kills and {self.faults['paused']} pauses of workers"

    def _start(self) -> Process:
        environment = self._scene.cluster.reach.environment()
        return Process(self._command, environment, self._output, self._log)

    def check_alive(self) -> None:
        """Raises AssertionError."""
        codes = [each.popen.poll() for each in self.processes]
        if set(codes) != {None}:
            said = self._log.read_bytes()[-_LOG_BYTES:].decode(errors="replace")
            raise AssertionError(f"a worker has ended by itself, exit codes {codes}:\n{said}")

    async def hurt(self) -> None:
        """Until it is cancelled. Each fault waits for a task, or most would hit an idle worker."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_killing())
            group.create_task(self._keep_pausing())

    async def _keep_killing(self) -> None:
        while True:
            await self.processes[0].busy()
            self.check_alive()
            self.processes[0].kill()
            self.processes[0] = self._start()
            self.faults["killed"] += 1
            # A start of Python costs as much as a dozen runs.
            await asyncio.sleep(self._rng.uniform(3, 9) / self._scene.pace)

    async def _keep_pausing(self) -> None:
        """Each pause lasts about as long as a lease, most of them longer."""
        process = self.processes[1]
        while True:
            await process.busy()
            process.popen.send_signal(signal.SIGSTOP)
            try:
                await asyncio.sleep(LEASE_S * self._rng.uniform(0.8, 1.6))
            finally:
                process.popen.send_signal(signal.SIGCONT)
            self.faults["paused"] += 1
            await asyncio.sleep(self._rng.uniform(1, 4) / self._scene.pace)

    def said(self) -> set[str]:
        """The lines that all workers have printed."""
        return set(self._output.read_text().splitlines())
