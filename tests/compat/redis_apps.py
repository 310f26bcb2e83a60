"""Runs programs/redis_apps, and judges the records that they write into files."""

import asyncio
import os
import signal
import sys
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress
from itertools import pairwise
from subprocess import PIPE

from bench.harness.isolated_env import installed
from tests.compat.kit import PROGRAMS
from tests.support.prerequisites import require_packages
from tests.support.processes import child_environment

PACKAGES = (
    "celery==5.7.0",
    "kombu==5.7.0",
    "redis==8.2.1",
    "rq==3.1.0",
    "dramatiq==2.2.1",
    "huey==3.5.5",
    "taskiq==0.13.0",
    "taskiq-redis==1.2.4",
    "apscheduler==3.11.4",
    "django==5.2.20",
    "django-redis==7.0.0",
    "aiocache==0.12.3",
    "limits==5.8.0",
    "python-redis-lock==4.0.1",
    "channels==4.3.2",
    "channels-redis==4.3.0",
)
APPS = (
    *("celery", "rq", "dramatiq", "huey", "taskiq", "apscheduler"),
    *("locks", "caches", "limits", "channels"),
)
_PATIENCE_S = 150


class Records:
    """What one kind of round has written down so far."""

    def __init__(self, path):
        # The last line may be incomplete.
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        self._lines = [line.split(" ", 1) for line in lines]

    def _of(self, kind):
        return [text for each, text in self._lines if each == kind]

    @property
    def rounds(self):
        return len(self._of("round"))

    @property
    def lost(self):
        return set(self._of("due")) - set(self._of("done"))

    def findings(self):
        """All that went wrong, by kind."""
        holders = [kind for kind, _ in self._lines if kind in ("enter", "leave")]
        found = {
            "lost": sorted(self.lost),
            "twice": [job for job, runs in Counter(self._of("done")).items() if runs > 1],
            "shared": sum(pair == ("enter", "enter") for pair in pairwise(holders)),
            "wrong": sorted(set(self._of("wrong"))),
            "errors": sorted(set(self._of("error"))),
        }
        return {kind: each for kind, each in found.items() if each}


class Apps:
    """The running program."""

    def __init__(self, process, directory):
        self._process, self._directory = process, directory
        self.names = []

    def records(self, name):
        return Records(self._directory / f"{name}.records")

    def findings(self):
        return {name: found for name in self.names if (found := self.records(name).findings())}

    async def answer(self):
        line = await self._process.stdout.readline()
        assert line, (self._directory / "main.log").read_text()[-4000:]
        return line.decode()

    async def ask(self, command):
        self._process.stdin.write(f"{command}\n".encode())
        await self.answer()

    async def work(self, rounds, but=()):
        """Returns when each kind of round has succeeded so many more times."""
        goals = {name: self.records(name).rounds + rounds for name in self.names if name not in but}
        await self.until_none(lambda: [n for n in goals if self.records(n).rounds < goals[n]])

    async def until_none(self, missing):
        deadline = time.monotonic() + _PATIENCE_S
        while names := missing():
            assert time.monotonic() < deadline, f"{names} in {self._directory}: {self.findings()}"
            await asyncio.sleep(0.1)


@asynccontextmanager
async def running(apps, ports, directory, *, patience_s):
    """The applications at work, with clients and workers at each of two ports."""
    with require_packages():
        packages = installed(*PACKAGES)
    directory.mkdir()
    settings = {
        "PYTHONPATH": f"{packages}:{PROGRAMS.parent}",
        "APP_PORTS": " ".join(map(str, ports)),
        "APP_RECORDS": str(directory),
        "APP_PATIENCE_S": str(patience_s),
    }
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-S", "-P", "-m", "programs.redis_apps", *apps),
        env=child_environment() | settings,
        cwd=directory,
        stdin=PIPE,
        stdout=PIPE,
        start_new_session=True,
    )
    try:
        started = Apps(process, directory)
        started.names = (await started.answer()).split()
        yield started
    finally:
        # It leads a process group, with all its workers.
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()
