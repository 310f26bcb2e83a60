"""One library, configured as in the manual, on one system whose master fails again and again."""

import asyncio
import os
import shutil
import signal
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from bench.harness.isolated_env import NotInstalledError
from bench.harness.servers import ServerProcesses
from bench.harness.tables import Row
from bench.libraries import celery_recipe_program, machines, recipes
from bench.libraries.machines import Machines
from bench.libraries.program import count_of
from bench.libraries.scenario import python_command
from bench.libraries.systems import is_tilted, master_port

NAMES = ("celery", "sidekiq")
SYSTEMS = {"flo": recipes.FLO, "flo-default": "", "redis": None}
FAULTS = (
    *(("kill", 8), ("freeze", 8), ("cut", 8), ("kill", 0), ("isolate", 8)),
    *(("freeze", 3), ("kill", 8), ("cut", 3), ("freeze", 8), ("isolate", 3)),
)
"""With their seconds. "cut" parts a machine from the others, "isolate" from the clients too."""
_RECORDS = ("accepted", "received", "done")
_WORKERS = ("work-0", "work-1")
_POLL_S = 0.02
_STALL_S = 90
_LOST_S = 20
"""After so long without progress, a fault no longer waits for jobs that may be lost."""


class ConfiguredLibrary(NamedTuple):
    command: tuple[str, ...]
    file_name: str
    recipe: str


def library_of(name: str) -> ConfiguredLibrary:
    """Installs Celery if needed. Raises NotInstalledError."""
    if name == "celery":
        command = python_command(celery_recipe_program.__name__)
        return ConfiguredLibrary(command, "celeryconfig.py", recipes.CELERY)
    if not shutil.which("sidekiq"):
        raise NotInstalledError("Sidekiq is not installed (Debian: apt-get install ruby-sidekiq)")
    script = Path(__file__).parent / "sidekiq_recipe_program.rb"
    return ConfiguredLibrary(("ruby", str(script)), "initializer.rb", recipes.SIDEKIQ)


def tally(accepted: list[int], received: list[int], done: list[int]) -> Row:
    runs = Counter(done)
    lost = {*accepted} - runs.keys()
    return {
        "accepted": len(accepted),
        "done": len(runs),
        "never received": len(lost - {*received}),
        "lost in library": len(lost & {*received}),
        "repeated": sum(count > 1 for count in runs.values()),
    }


class Campaign:
    """`tell` gets the progress."""

    def __init__(
        self,
        library: ConfiguredLibrary,
        system: Machines,
        programs: ServerProcesses,
        tell: Callable[[str], None],
    ) -> None:
        self._library, self._system, self._programs, self._tell = library, system, programs, tell
        self._folder = programs.directory
        self._phase = "starting"
        self._restarts = 0

    async def run(self, jobs: int, faults: int, patience_s: float) -> Row:
        """The sizes of the files `allowed` and `released` tell how many jobs may be added and may
        run. Faults need a backlog: otherwise a pop fails with its push, which is sent again."""
        for name in (*_RECORDS, "allowed", "released"):
            (self._folder / name).touch()
        recipe = recipes.with_ports(self._library.recipe, self._system.sentinels)
        (self._folder / self._library.file_name).write_text(recipe)
        self._programs.start("add", *self._library.command, "add")
        for label in _WORKERS:
            self._programs.start(label, *self._library.command, "work")
        for at in range(faults):
            kind, seconds = FAULTS[at % len(FAULTS)]
            self._phase = f"fault {at + 1} of {faults} ({kind})"
            await self._round(jobs * (at + 1) // faults, kind, seconds)
        self._phase = "waiting for redeliveries"
        await self._wait(lambda: len({*self._read("done")}) == jobs, patience_s)
        await self._wait(lambda: False, patience_s / 4)  # Repeats may follow the last job.
        if not self._count("done"):
            raise RuntimeError(f"no job was done: {self._programs.log_tail(_WORKERS[0])}")
        return tally(*map(self._read, _RECORDS)) | {"restarts": self._restarts}

    async def _round(self, end: int, kind: str, seconds: float) -> None:
        machine = await self._master()
        quarter = (end - self._count("accepted")) // 4
        accepted, due = self._count("accepted") + 2 * quarter, self._count("done") + quarter
        os.truncate(self._folder / "allowed", end)
        await self._require("add", lambda: self._count("accepted") >= accepted)
        os.truncate(self._folder / "released", end)
        await self._wait(lambda: self._count("done") >= due, _LOST_S)
        await self._hurt(machine, kind, seconds)
        await self._require("add", lambda: self._count("accepted") == end)
        await self._wait(lambda: False, 2)

    async def _master(self) -> int:
        """Waits until all sentinels name the same one, and could replace it."""
        deadline = time.monotonic() + _STALL_S
        while time.monotonic() < deadline:
            with suppress(OSError, RuntimeError):
                sentinels = self._system.sentinels
                ports = {await asyncio.to_thread(master_port, each) for each in sentinels}
                tilted = [await asyncio.to_thread(is_tilted, each) for each in sentinels]
                if len(ports) == 1 and not any(tilted):
                    return self._system.machine_at(ports.pop())
            await asyncio.sleep(0.2)
        raise RuntimeError(f"the sentinels did not agree on a master within {_STALL_S} s")

    async def _hurt(self, machine: int, kind: str, seconds: float) -> None:
        system = self._system
        if kind == "kill":
            await asyncio.to_thread(system.kill, machine)
            await asyncio.sleep(seconds)
            await asyncio.to_thread(system.start, machine)
        elif kind == "freeze":
            system.signal(machine, signal.SIGSTOP)
            await asyncio.sleep(seconds)
            system.signal(machine, signal.SIGCONT)
        else:
            ways = system.ways(machine, with_clients=kind == "isolate")
            for way in ways:
                way.cut()
            await asyncio.sleep(seconds)
            for way in ways:
                way.heal()

    async def _require(self, label: str, is_met: Callable[[], bool]) -> None:
        if not await self._wait(is_met, _STALL_S):
            raise RuntimeError(f"{label} makes no progress: {self._programs.log_tail(label)}")

    async def _wait(self, is_met: Callable[[], bool], quiet_s: float) -> bool:
        """False after `quiet_s` without progress. Restarts workers, as a supervisor would."""
        seen, until = None, 0.0
        while not is_met():
            if (counts := (self._count("accepted"), self._count("done"))) != seen:
                seen, until = counts, time.monotonic() + quiet_s
                self._tell(f"{self._phase}: {counts[0]} accepted, {counts[1]} done")
            if time.monotonic() > until:
                return False
            for label in filter(self._programs.has_ended, _WORKERS):
                self._restarts += 1
                self._programs.start(label, *self._library.command, "work")
            await asyncio.sleep(_POLL_S)
        return True

    def _count(self, name: str) -> int:
        return count_of(self._folder / name)

    def _read(self, name: str) -> list[int]:
        return [int(line) for line in (self._folder / name).read_bytes().split()]


class CampaignSize(NamedTuple):
    jobs: int
    faults: int
    patience_s: float
    """How long it waits for a redelivery."""


async def run_campaign(
    library: ConfiguredLibrary,
    system: str,
    size: CampaignSize,
    directory: Path | None,
    tell: Callable[[str], None],
) -> Row:
    with ServerProcesses("job-faults", directory) as programs:
        async with machines.started(programs.directory, SYSTEMS[system]) as started:
            try:
                return await Campaign(library, started, programs, tell).run(*size)
            finally:
                await asyncio.to_thread(programs.end)
