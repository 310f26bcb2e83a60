"""Measures many named schedules of one function: creating and listing them, and a common slot."""

import asyncio
import time

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import ProgressLine
from bench.runs.flo_program import NAMESPACE
from flo import FloClient
from flo.functions._search.listing import for_each
from flo.functions._store.named_schedules import ScheduleQuery, find

_FUNCTION = "report"
_OUTSTANDING = 64
_PAGE = 50
_PATIENCE_S = 600
_LABELS = {
    "schedules": "schedules",
    "set_s": "creating all, s",
    "list_s": "listing all, s",
    "page_ms": "a page of 50, as the console reads it, ms",
    "functions_ms": "listing the functions, ms",
    "slot_s": "from a common slot to the start of its last run, s",
}


def run_named_schedules(cluster: MeasuredCluster, count: int) -> dict[str, float]:
    """Prints the figures and returns them. Raises RuntimeError."""
    progress = ProgressLine(2)
    try:
        uvloop.run(wait_until_settled(cluster))
        found = uvloop.run(_measure(cluster.endpoints, count, progress))
    finally:
        progress.clear()
    row = {name: round(found[name], 2) for name in _LABELS}
    for name, label in _LABELS.items():
        print(f"{label:<52}{row[name]:>10,}")
    return row


async def _measure(endpoints: str, count: int, progress: ProgressLine) -> dict[str, float]:
    found: dict[str, float] = {"schedules": count}
    # A cron rule names a minute. This one leaves 3 ms for creating each schedule.
    slot_s = int(time.time() + 0.003 * count) // 60 * 60 + 60
    rule = time.strftime("%M %H * * *", time.gmtime(slot_s))

    async def create(number: int) -> None:
        await schedules.set(_FUNCTION, str(number), number, every=rule, tags=[f"tenant={number}"])

    async with FloClient(endpoints, namespace=NAMESPACE) as client:
        schedules = client.schedules
        await client.action.register(_FUNCTION)
        progress.doing("creating schedules")
        begun = time.perf_counter()
        await for_each(range(count), create, _OUTSTANDING)
        found["set_s"] = time.perf_counter() - begun
        if time.time() >= slot_s:
            raise RuntimeError("creating the schedules has lasted beyond their slot: use fewer")
        progress.doing("waiting for the slot")
        await asyncio.sleep(slot_s - time.time())
        while (started := await _started(client)) < count:
            if time.time() > slot_s + _PATIENCE_S:
                raise RuntimeError(f"only {started:,} of {count:,} schedules have started a run")
            await asyncio.sleep(0.1)
        found["slot_s"] = time.time() - slot_s
        times = [time.perf_counter()]
        await schedules.list()
        times.append(time.perf_counter())
        await schedules._infos(await find(schedules._gateway, ScheduleQuery(limit=_PAGE)))
        times.append(time.perf_counter())
        await client.runs.functions()
        found["functions_ms"] = (time.perf_counter() - times[2]) * 1000
    return found | {"list_s": times[1] - times[0], "page_ms": (times[2] - times[1]) * 1000}


async def _started(client: FloClient) -> int:
    functions = await client.runs.functions()
    return sum(each.counts["ready"] for each in functions if each.name == _FUNCTION)
