"""Runs many cells, several at a time, and makes a Markdown table of them."""

import asyncio
import sys
from collections.abc import Sequence
from itertools import product

from bench.liveness.cell import (
    FAILOVER_LIMIT_S,
    LivenessPlan,
    LivenessResult,
    measure,
    settling_limit_s,
)
from bench.liveness.delays import InjectedDelays

_BUSY = 0.85
_TITLES = {"flo": "Flo", "etcd": "etcd"}
_FIGURES = ("write, ms", "failed writes", "elections", "failover, s")


async def run_cells(
    systems: Sequence[str], cells: Sequence[InjectedDelays], plan: LivenessPlan, jobs: int
) -> list[LivenessResult]:
    """Reports each start and result on stderr. Raises as `measure` does."""
    # The slowest first, so that none runs alone at the end.
    waiting = sorted(product(cells, systems), key=lambda each: -each[0].sync_ms)
    rows: list[LivenessResult] = []
    places, burst = asyncio.Semaphore(jobs), asyncio.Lock()

    async def run(conditions: InjectedDelays, system: str) -> None:
        async with places:
            print(f"starting {system}, {conditions}", file=sys.stderr, flush=True)
            row = await measure(system, conditions, plan, burst)
        rows.append(row)
        figures = "; ".join(map(": ".join, zip(_FIGURES, _figures(row), strict=True)))
        done = f"{len(rows)}/{len(waiting)} {system}, {conditions}: {figures}"
        print(done, file=sys.stderr, flush=True)

    try:
        async with asyncio.TaskGroup() as tasks:
            for each in waiting:
                tasks.create_task(run(*each))
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return sorted(rows, key=lambda row: (_conditions(row), systems.index(row["system"])))


def markdown(rows: Sequence[LivenessResult]) -> str:
    """A line for each cell, with the systems side by side."""
    systems = list(dict.fromkeys(row["system"] for row in rows))
    titles = ["round trip, ms", "sync, ms", "bound, s"]
    titles += [f"{_TITLES[system]}: {figure}" for system in systems for figure in _FIGURES]
    lines: dict[InjectedDelays, list[str]] = {}
    for row in rows:
        first = [str(row["round_trip_ms"]), f"{row['sync_ms']:,}", f"{row['bound_s']:.2f}"]
        lines.setdefault(_conditions(row), first).extend(_figures(row))
    head, *body = (f"| {' | '.join(cells)} |" for cells in (titles, *lines.values()))
    return "\n".join([head, "|" + "---|" * len(titles), *body])


def verdicts(rows: Sequence[LivenessResult]) -> list[str]:
    """A sentence for each system, and a warning if the machine was too busy."""
    found: list[str] = []
    for system in dict.fromkeys(row["system"] for row in rows):
        passed = [
            row["elections"] == 0 and _is_in_time(row) for row in rows if row["system"] == system
        ]
        found.append(
            f"{_TITLES[system]}: no election and a failover within the bound in {sum(passed)} of"
            f" {len(passed)} cells."
        )
    if busy := sum((row["cpu_busy"] or 0) > _BUSY for row in rows):
        found.append(
            f"The processors were over {_BUSY:.0%} busy in {busy} of {len(rows)} measurements,"
            " which may cause misses: repeat on an idle machine, or with fewer --jobs."
        )
    return found


def _conditions(row: LivenessResult) -> InjectedDelays:
    return InjectedDelays(row["round_trip_ms"], row["sync_ms"])


def _is_in_time(row: LivenessResult) -> bool:
    return row["failover_s"] is not None and row["failover_s"] <= row["bound_s"]


def _figures(row: LivenessResult) -> list[str]:
    """Misses are bold."""
    if row["settled_s"] is None:
        return ["-", "-", f"**not settled in {settling_limit_s(_conditions(row)):.0f} s**", "-"]
    if row["failover_s"] is not None:
        failover = f"{row['failover_s']:.2f}"
    else:
        failover = f"over {FAILOVER_LIMIT_S:.0f}" if row["killed"] else "no leader"
    return [
        "-" if row["write_p50_ms"] is None else f"{row['write_p50_ms']:,.0f}",
        f"{row['failed']} of {row['writes']}" if row["failed"] else "0",
        f"**{row['elections']}**" if row["elections"] else "0",
        failover if _is_in_time(row) else f"**{failover}**",
    ]
