"""A steady load of puts, with backups and quiet windows in turns."""

import asyncio
import time

from bench.backup.commands import CommandProcess, MemoryMonitor, MemoryPeaks
from bench.backup.plan import MEMORY, BackupPlan, memory_cells
from bench.backup.waits import LatencyStats, midway, spread
from bench.harness.cluster_view import leaders_of, wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import TablePrinter
from bench.load.closed_loop import Workload
from bench.load.paced import PacedLoad

_SETTLE_S = 1.0
_PUTS = {
    "seconds": "seconds",
    "puts_s": "puts/s",
    "share_percent": "share %",
    "worst_second_percent": "worst s %",
    "p99_ms": "p99 ms",
    "max_ms": "max ms",
    "errors": "errors",
    **MEMORY,
}
_CUTS = {"windows": "windows", "median_ms": "median ms", "max_ms": "max ms"}


def steps_of(plan: BackupPlan) -> int:
    """Each create and follow's two parts, and the quiet windows around them."""
    return 2 * plan.repetitions + 4


async def measure_loaded(
    cluster: MeasuredCluster, plan: BackupPlan, puts: Workload, tables: TablePrinter
) -> None:
    await wait_until_settled(cluster)
    leaders = {at: cluster.addresses[node] for at, node in (await leaders_of(cluster)).items()}
    tables.say(f"\n{plan.rate:,} puts a second to {plan.keys:,} keys")
    addresses = list(cluster.addresses.values())
    async with PacedLoad(addresses, {"put": puts}, plan.rate, leaders=leaders) as load:
        turns = _BackupUnderLoadBench(cluster, plan, load, tables)
        await turns.quiet()
        for number in range(1, plan.repetitions + 1):
            await turns.create(number)
            await turns.quiet()
        await turns.follow()
        await turns.quiet()
        record = await load.answered("put")
    # Only now: sorting would delay the load.
    turns.report(LatencyStats(record, plan.rate))


class _BackupUnderLoadBench:
    """Backups stay until the end, as deleting them could delay the syncs of the nodes."""

    def __init__(
        self, cluster: MeasuredCluster, plan: BackupPlan, load: PacedLoad, tables: TablePrinter
    ) -> None:
        self._cluster = cluster
        self._plan = plan
        self._load = load
        self._tables = tables
        self._windows: list[tuple[str, MemoryPeaks]] = []
        self._create_cuts: list[float] = []
        self._follow_cuts: list[float] = []

    async def quiet(self) -> None:
        self._tables.progress.doing("puts without a backup")
        await self._load.answered("put")
        await asyncio.sleep(min(_SETTLE_S, self._plan.window_s))
        watch, until = MemoryMonitor(self._cluster), time.perf_counter() + self._plan.window_s
        while time.perf_counter() < until:
            await watch.look()
        self._windows.append(("quiet", watch.end()))

    async def create(self, number: int) -> None:
        self._tables.progress.doing(f"puts during backup {number} of {self._plan.repetitions}")
        folder = self._cluster.directory / f"created-{number}"
        with CommandProcess(self._cluster, "backup", "create", folder) as command:
            self._note("create", await command.until_end(), command)
            self._create_cuts += command.cuts()

    async def follow(self) -> None:
        folder, lines = self._cluster.directory / "followed", 1 + self._plan.cuts
        with CommandProcess(self._cluster, "backup", "follow", folder, "--every", "1s") as command:
            self._tables.progress.doing("puts during the initial backup of `backup follow`")
            self._note("first set", await command.until_lines(1), command)
            self._tables.progress.doing(
                f"puts during {self._plan.cuts} restore points of `backup follow`"
            )
            self._note("follow", await command.until_lines(lines), command)
            self._follow_cuts = command.cuts()[:lines]

    def report(self, waits: LatencyStats) -> None:
        tables = self._tables
        tables.begin("puts, in turn", _PUTS)
        for name, each in self._windows:
            tables.add(name, waits.during([each.span]) | memory_cells([each]))
        tables.begin("puts, together", _PUTS)
        for name in ("quiet", "create", "follow"):
            found = self._named(name)
            tables.add(name, waits.during([each.span for each in found]) | memory_cells(found))
        quiet = [each.span for each in self._named("quiet")]
        tables.begin("longest wait", _CUTS)
        tables.add("at cuts of create", waits.around(self._create_cuts))
        tables.add("at cuts of follow", waits.around(self._follow_cuts[1:]))
        tables.add("between them", waits.around(midway(self._follow_cuts)))
        tables.add("without a backup", waits.around(spread(quiet, self._plan.cuts)))

    def _named(self, wanted: str) -> list[MemoryPeaks]:
        return [each for name, each in self._windows if name == wanted]

    def _note(self, name: str, watched: MemoryPeaks, command: CommandProcess) -> None:
        self._windows.append((name, watched))
        self._tables.say(f"({name}: {watched.span.seconds:.1f} s) {command.warnings()}".strip())
