"""Time and memory of each command without load, while the cluster is filled in stages."""

import asyncio
import shutil
import statistics
import time
from pathlib import Path

from bench.backup.commands import CommandProcess, MemoryPeaks
from bench.backup.plan import MEMORY, BackupPlan, memory_cells
from bench.harness.cluster_view import leaders_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import Row, TablePrinter
from bench.load.closed_loop import Workload, preload

_REPARTITION = "restore --partitions 16"
_COMMANDS = {
    "create": "backup create {backup}",
    "check": "backup check {backup}",
    "check --replay": "backup check {backup} --replay",
    "restore": "restore {backup} --data-dir {new}",
    _REPARTITION: "restore {backup} --data-dir {new} --partitions 16",
}
_REPEATED_S = 10.0
"""A command is not repeated after it has used so long."""
_NET_LEAST = 0.2
"""Of start-up time: a smaller difference between two runs is noise."""
_SIZE = {"keys": "keys", "runs": "runs", "seconds": "seconds", **MEMORY}
_GROWTH = {
    "start_up_s": "start-up s",
    "tenth_s": "tenth s",
    "all_s": "all s",
    "ratio": "ratio",
    "net_ratio": "net ratio",
}


def steps_of(plan: BackupPlan) -> int:
    """Two fills, and the commands at three sizes."""
    return 2 + 3 * len(_names(plan))


async def measure_sizes(
    cluster: MeasuredCluster, plan: BackupPlan, tables: TablePrinter
) -> Workload:
    """Leaves all keys in the cluster, and returns their puts."""
    seconds: dict[str, list[float]] = {name: [] for name in _names(plan)}
    puts = Workload({number: [] for number in range(cluster.partitions)})
    backup = cluster.directory / "backup"
    tables.begin("without load", _SIZE)
    for keys in (0, plan.keys // 10, plan.keys):
        if keys:
            tables.progress.doing(f"filling to {keys:,} keys")
            begun = time.perf_counter()
            puts = await _fill(cluster, puts, keys, plan.value_bytes)
            tables.say(f"(filled to {keys:,} keys in {time.perf_counter() - begun:.1f} s)")
        for name, found in seconds.items():
            tables.progress.doing(f"{name} of {keys:,} keys")
            runs = await _repeat(cluster, name, backup, plan.repetitions)
            found.append(statistics.median(each.span.seconds for each in runs))
            cells: Row = {"keys": keys, "runs": len(runs), "seconds": round(found[-1], 2)}
            tables.add(name, cells | memory_cells(runs))
    tables.say(f"(the last backup has {_mib_of(backup):,.1f} MiB)")
    tables.begin("ten times the keys", _GROWTH)
    for name, found in seconds.items():
        tables.add(name, growth(*found))
    return puts


def growth(start_up_s: float, tenth_s: float, all_s: float) -> Row:
    net_s = tenth_s - start_up_s
    is_clear = net_s >= _NET_LEAST * start_up_s
    return {
        "start_up_s": round(start_up_s, 2),
        "tenth_s": round(tenth_s, 2),
        "all_s": round(all_s, 2),
        "ratio": round(all_s / tenth_s, 1),
        "net_ratio": round((all_s - start_up_s) / net_s, 1) if is_clear else None,
    }


def _names(plan: BackupPlan) -> list[str]:
    return [name for name in _COMMANDS if plan.repartition or name != _REPARTITION]


def _mib_of(folder: Path) -> float:
    return sum(each.stat().st_size for each in folder.rglob("*") if each.is_file()) / (1 << 20)


async def _fill(cluster: MeasuredCluster, there: Workload, keys: int, value_bytes: int) -> Workload:
    puts = Workload.puts(keys=keys, value_bytes=value_bytes, partitions=cluster.partitions)
    missing = {number: puts.frames[number][len(had) :] for number, had in there.frames.items()}
    await preload(cluster.addresses, Workload(missing), await leaders_of(cluster))
    return puts


async def _repeat(
    cluster: MeasuredCluster, name: str, backup: Path, most: int
) -> list[MemoryPeaks]:
    new = cluster.directory / "restored"
    words = [word.format(backup=backup, new=new) for word in _COMMANDS[name].split()]
    runs: list[MemoryPeaks] = []
    while len(runs) < most and sum(each.span.seconds for each in runs) < _REPEATED_S:
        written = backup if name == "create" else new
        await asyncio.to_thread(shutil.rmtree, written, ignore_errors=True)
        with CommandProcess(cluster, *words) as command:
            runs.append(await command.until_end())
    return runs
