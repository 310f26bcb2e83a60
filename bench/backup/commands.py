"""Runs commands of `flo` as processes, and watches their memory and that of the nodes."""

import asyncio
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from bench.harness.footprint import ResidentMemory, resident_of
from bench.harness.local_cluster import NODE_PYTHON, LocalCluster

_LOOK_S = 0.01
_TOLD_CHARACTERS = 2_000


class TimeSpan(NamedTuple):
    """A period, by `time.perf_counter`."""

    begun: float
    ended: float

    @property
    def seconds(self) -> float:
        return self.ended - self.begun


class MemoryPeaks(NamedTuple):
    """The peaks of memory in a period."""

    span: TimeSpan
    command: ResidentMemory
    nodes_growth_mib: float
    """Of the anonymous memory of the node that grew most."""


class MemoryMonitor:
    """Begins a period. Call `look` often."""

    def __init__(self, cluster: LocalCluster, pid: int | None = None) -> None:
        self._pid = pid
        self._before = {
            each.pid: resident_of(each.pid).anonymous for each in cluster.processes.values()
        }
        self._begun = time.perf_counter()
        self._command = ResidentMemory()
        self._growth = 0.0

    async def look(self) -> None:
        """Takes note, and pauses."""
        if self._pid is not None:
            self._command = ResidentMemory(*map(max, self._command, resident_of(self._pid)))
        for pid, before in self._before.items():
            self._growth = max(self._growth, resident_of(pid).anonymous - before)
        await asyncio.sleep(_LOOK_S)

    def end(self) -> MemoryPeaks:
        return MemoryPeaks(TimeSpan(self._begun, time.perf_counter()), self._command, self._growth)


class CommandProcess:
    """A process that ends with its block. Its methods raise RuntimeError if it fails."""

    def __init__(self, cluster: LocalCluster, *words: str | Path) -> None:
        self._cluster = cluster
        self._words = list(map(str, words))
        self._output = cluster.directory / "command.out"
        self._errors = cluster.directory / "command.err"
        self._process: subprocess.Popen[bytes]

    def __enter__(self) -> "CommandProcess":
        other = os.environ.get(NODE_PYTHON)
        python = [other, "-P"] if other else [sys.executable]
        # The user's address and key are meant for another cluster.
        environment = {name: each for name, each in os.environ.items() if name[:4] != "FLO_"}
        options = ("--host", self._cluster.endpoints, "--format", "json")
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            self._process = subprocess.Popen(
                [*python, "-m", "flo.cli", *self._words, *options],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                env={**environment, "TMPDIR": str(self._cluster.directory)},
            )
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    async def until_end(self) -> MemoryPeaks:
        watch = MemoryMonitor(self._cluster, self._process.pid)
        while self._process.poll() is None:
            await watch.look()
        if self._process.returncode:
            raise self._failure()
        return watch.end()

    async def until_lines(self, count: int) -> MemoryPeaks:
        """Waits until it has printed so many in all."""
        watch = MemoryMonitor(self._cluster, self._process.pid)
        while self._output.read_bytes().count(b"\n") < count:
            if self._process.poll() is not None:
                raise self._failure()
            await watch.look()
        return watch.end()

    def cuts(self) -> list[float]:
        """The times of the cuts that it has printed, by `time.perf_counter`."""
        ahead = time.time() - time.perf_counter()
        lines = self._output.read_text().split("\n")[:-1]
        return [json.loads(line)["at_ms"] / 1000 - ahead for line in lines]

    def warnings(self) -> str:
        return self._errors.read_text()[-_TOLD_CHARACTERS:].strip()

    def _failure(self) -> RuntimeError:
        told = self.warnings() or self._output.read_text()[-_TOLD_CHARACTERS:].strip()
        code = self._process.returncode
        return RuntimeError(f"flo {' '.join(self._words)} exited with code {code}: {told}")
