"""`flo bench storage`."""

import shutil
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

import click
import uvloop

from bench.commands.backup import last_words
from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    keep,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import NoSuchProgramError, ReleaseInterpreter, find_program
from bench.harness.tables import TablePrinter
from bench.storage.cgroups import memory_limits, own_cgroup
from bench.storage.environment import StorageBench, StoragePlan
from bench.storage.memory import MEMORY_ROWS
from bench.storage.nodes import MB
from bench.storage.rows import ROWS
from flo import FloError

_C = TypeVar("_C", bound=Callable[..., object])
_Steps = Mapping[str, Callable[[StorageBench], Awaitable[None]]]

_NODES, _PARTITIONS = 3, 8
_REPLAY_PARTITIONS, _REPLAY_MB = 64, 100
_MB_MAX = 100_000
_ROWS = MEMORY_ROWS | ROWS


def _mb_option(name: str, default: int, text: str) -> Callable[[_C], _C]:
    kind = click.IntRange(1, _MB_MAX)
    return click.option(name, type=kind, default=default, metavar="N", help=text)


@measurement("storage", "--mb 2000 --rows rest,start")
@_mb_option("--mb", StoragePlan.mb, "Total size of the stored values, in MB.")
@click.option(
    "--rows",
    callback=lambda ctx, param, text: () if text is None else chosen(list(_ROWS))(ctx, param, text),
    metavar="NAMES",
    help=f"Measurements to run, comma-separated: {', '.join(ROWS)} (the default) and "
    f"{', '.join(MEMORY_ROWS)} (the default with --memory-mb); or all.",
)
@click.option(
    "--memory-mb",
    type=click.IntRange(200, _MB_MAX),
    metavar="N",
    help="Limit each node's memory, including page cache, with a new cgroup.",
)
@click.option(
    "--cgroup",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="Parent cgroup for --memory-mb. By default, this command's cgroup.",
)
@_mb_option("--hot-mb", StoragePlan.hot_mb, "MB to write by repeatedly overwriting 64 keys.")
@_mb_option("--away-mb", StoragePlan.away_mb, "MB to write while a node is down.")
@seconds_option(
    "--seconds",
    SecondsParam(0.1),
    StoragePlan.seconds,
    "Seconds of load per measurement, and before a simulated power cut.",
)
@seconds_option(
    "--rest",
    SecondsParam(0),
    StoragePlan.rest_s,
    "Seconds without load before the disk is measured.",
)
@click.option(
    "--repetitions",
    type=click.IntRange(1),
    default=StoragePlan.repetitions,
    metavar="N",
    help="Repetitions of the `cpu`, `start` and `again` measurements.",
)
@click.option(
    "--release",
    metavar="RELEASE",
    help="Flo release to measure: the path of another environment's Python, or a commit in "
    "this clone.",
)
@place_options
def storage(
    *,
    mb: int,
    rows: tuple[str, ...],
    memory_mb: int | None,
    cgroup: Path | None,
    hot_mb: int,
    away_mb: int,
    seconds: float,
    rest: float,
    repetitions: int,
    release: str | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure disk use and recovery at a given size.

    Fills three nodes with 4 kB values, and prints each result next to its target.
    """
    if cgroup is not None and memory_mb is None:
        raise click.UsageError("--cgroup sets no limit by itself: pass --memory-mb too")
    rows = rows or tuple(ROWS if memory_mb is None else MEMORY_ROWS)
    plan = StoragePlan(mb, hot_mb, away_mb, seconds, rest, repetitions)
    runs: list[tuple[int, StoragePlan, _Steps]] = []
    if shared := {name: row for name, row in _ROWS.items() if name in rows and name != "replay"}:
        runs.append((_PARTITIONS, plan, {"fill": StorageBench.fill, **shared}))
    if "replay" in rows:
        small = replace(plan, mb=min(mb, _REPLAY_MB))
        runs.append((_REPLAY_PARTITIONS, small, {"replay": ROWS["replay"]}))
    tables = TablePrinter(sum(len(steps) for _, _, steps in runs))
    with told_in_a_sentence(), ExitStack() as stack:
        prefixes = {} if memory_mb is None else _limit_memory(stack, cgroup, memory_mb)
        scratch = stack.enter_context(TemporaryDirectory(prefix="flo-bench-", dir=directory))
        program = _program(release, Path(scratch))
        try:
            for partitions, own, steps in runs:
                _check_space(Path(scratch), own.mb)
                cluster = MeasuredCluster(_NODES, partitions, Path(scratch), settings=setting)
                cluster.prefixes = prefixes
                if program is not None:
                    cluster.programs = dict.fromkeys(cluster.client_ports, program)
                tables.say(f"nodes: {_NODES}, partitions: {partitions}, values: {own.mb:,} MB")
                _run(StorageBench(cluster, own, tables), steps)
        finally:
            tables.progress.clear()
            if tables.rows:
                keep(json, tables.rows)


def _limit_memory(stack: ExitStack, parent: Path | None, mb: int) -> dict[int, tuple[str, ...]]:
    try:
        limits = memory_limits(parent or own_cgroup(), range(1, _NODES + 1), mb * MB)
        return stack.enter_context(limits)
    except OSError as error:
        raise click.ClickException(
            f"all measurements are skipped, because memory cannot be limited here ({error}): pass "
            "--cgroup with a cgroup that is delegated to you, or omit --memory-mb"
        ) from error


def _program(release: str | None, scratch: Path) -> ReleaseInterpreter | None:
    try:
        return None if release is None else find_program(release, scratch / "release")
    except NoSuchProgramError as error:
        raise click.BadParameter(str(error), param_hint="--release") from error


def _check_space(scratch: Path, mb: int) -> None:
    needed, free = round(_NODES * (1.3 * mb + 400)), shutil.disk_usage(scratch).free // MB
    if free < needed:
        raise click.ClickException(
            f"the nodes need at least {needed:,} MB, but {scratch.parent} has {free:,} MB free: "
            "pass a lower --mb or another --dir"
        )


def _run(lab: StorageBench, steps: _Steps) -> None:
    async def measure() -> None:
        for name, step in steps.items():
            await lab.measure(name, step)

    # Not `with`, which promises to keep the directory after an error: it may have gigabytes.
    try:
        for node in lab.cluster.client_ports:
            lab.cluster.start(node)
        uvloop.run(measure())
    except (RuntimeError, OSError, FloError) as error:
        why = str(error) or "a node is not responding"
        raise RuntimeError("\n".join([why, *last_words(lab.cluster)])) from error
    finally:
        lab.cluster.__exit__(None, None, None)
