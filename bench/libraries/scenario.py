"""One library on one system: jobs stall, further ones flow, and the master is killed."""

import json
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from bench.harness.isolated_env import installed, installed_from_npm
from bench.harness.servers import ServerProcesses
from bench.harness.tables import Row
from bench.installation import ROOT
from bench.libraries import celery_program, rq_program
from bench.libraries.program import ProgramArguments, count_of
from bench.libraries.systems import SentinelServers

NAMES = ("celery", "rq", "bullmq")
_FROM_PYPI = ("celery==5.7.0", "kombu==5.7.0", "packaging", "redis==8.2.1", "rq==3.1.0")
_FROM_NPM = ("bullmq@6.9.0", "ioredis@6.2.0")
_RECORDS = ("accepted", "taken", "done")
_WORKERS = 2
_STALLED_SHARE = 10
_POLL_S = 0.1


class JobLibrary(NamedTuple):
    command: tuple[str, ...]
    takes_one: bool
    """A worker holds a single job, so only one stalls with it."""


def library_of(name: str) -> JobLibrary:
    """Installs it if needed. Raises NotInstalledError."""
    if name == "bullmq":
        modules, script = (
            installed_from_npm(*_FROM_NPM),
            Path(__file__).parent / f"{name}_program.cjs",
        )
        return JobLibrary(("env", f"NODE_PATH={modules}", "node", str(script)), takes_one=False)
    module = rq_program if name == "rq" else celery_program
    return JobLibrary(python_command(module.__name__), takes_one=name == "rq")


def python_command(module: str) -> tuple[str, ...]:
    """Runs a module that sees the libraries. Installs them if needed."""
    search = f"PYTHONPATH={installed(*_FROM_PYPI)}:{ROOT}"
    return ("env", search, sys.executable, "-S", "-P", "-m", module)


def tally(accepted: list[int], done: list[int]) -> Row:
    runs = Counter(done)
    return {
        "accepted": len(accepted),
        "done": len(runs),
        "lost": len({*accepted} - runs.keys()),
        "repeated": sum(count > 1 for count in runs.values()),
    }


class Scenario:
    """`patience_s` is how long it waits without any progress; `tell` gets the progress."""

    def __init__(
        self,
        library: JobLibrary,
        system: SentinelServers,
        programs: ServerProcesses,
        patience_s: float,
        tell: Callable[[str], None],
    ) -> None:
        self._library, self._system, self._programs = library, system, programs
        self._patience_s, self._tell = patience_s, tell
        self._workers: list[str] = []
        self._restarts = 0
        self._progress_at = 0.0
        for name in _RECORDS:
            (programs.directory / name).touch()

    def run(self, jobs: int) -> Row:
        stalled = 1 if self._library.takes_one else jobs // _STALLED_SHARE
        self._stall(stalled)
        began = time.monotonic()
        self._workers = [f"work-{n}" for n in range(_WORKERS)]
        for label in self._workers:
            self._start(label, ProgramArguments("work", self._system.sentinels))
        flow = ProgramArguments(
            "add", self._system.sentinels, stalled, jobs, jobs // 4, schedules=True
        )
        self._start("add", flow)
        self._require("work-0", lambda: self._count("done") >= jobs // 3)
        self._system.kill_master()
        # A job that was in flight is delivered again much later.
        earliest_end = time.monotonic() + self._patience_s
        self._require("add", lambda: self._count("accepted") == jobs)
        self._wait(lambda: time.monotonic() > earliest_end and len({*self._read("done")}) == jobs)
        return tally(self._read("accepted"), self._read("done")) | {
            "stalled": stalled,
            "restarts": self._restarts,
            "seconds": round(self._progress_at - began),
        }

    def _stall(self, jobs: int) -> None:
        self._start("add", ProgramArguments("add", self._system.sentinels, end=jobs, backlog=jobs))
        self._require("add", lambda: self._count("accepted") == jobs)
        self._programs.finish("add")
        # Its own `ServerProcesses` ends it with its children.
        with ServerProcesses("stalling", self._programs.directory) as stalling:
            (stalling.directory / "taken").symlink_to(self._programs.directory / "taken")
            given = json.dumps(
                ProgramArguments("stall", self._system.sentinels, end=jobs)._asdict()
            )
            stalling.start("stall", *self._library.command, given)
            if not self._wait(lambda: self._count("taken") >= jobs):
                raise RuntimeError(f"a worker is not picking up jobs: {stalling.log_tail('stall')}")

    def _start(self, label: str, given: ProgramArguments) -> None:
        self._programs.start(label, *self._library.command, json.dumps(given._asdict()))

    def _require(self, label: str, is_met: Callable[[], bool]) -> None:
        if not self._wait(is_met):
            raise RuntimeError(f"{label} makes no progress: {self._programs.log_tail(label)}")

    def _wait(self, is_met: Callable[[], bool]) -> bool:
        """Restarts the workers that exit meanwhile, as a supervisor would."""
        seen: list[int] = []
        while True:
            if (counts := [self._count(name) for name in _RECORDS]) != seen:
                seen, self._progress_at = counts, time.monotonic()
                self._tell(f"{counts[0]} accepted, {counts[2]} done")
            if is_met():
                return True
            if time.monotonic() > self._progress_at + self._patience_s:
                return False
            for label in filter(self._programs.has_ended, self._workers):
                self._restarts += 1
                self._start(label, ProgramArguments("work", self._system.sentinels))
            time.sleep(_POLL_S)

    def _count(self, name: str) -> int:
        return count_of(self._programs.directory / name)

    def _read(self, name: str) -> list[int]:
        return [int(line) for line in (self._programs.directory / name).read_bytes().split()]
