"""Measures searches by tag among many runs."""

import statistics
import time
from functools import partial

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.progress import ProgressLine
from bench.runs.flo_program import NAMESPACE
from flo import App, FloClient
from flo.functions._search.listing import for_each

TENANTS = 100

_FUNCTION = "charge"
_OTHER_FUNCTIONS = 10
_OUTSTANDING = 256
_REPEATS = 20
_LIMIT = 100


def run_tag_search(cluster: MeasuredCluster, count: int) -> list[dict[str, object]]:
    """Prints the figures and returns them. Raises RuntimeError."""
    progress = ProgressLine(2)
    try:
        progress.doing("making runs")
        uvloop.run(wait_until_settled(cluster))
        uvloop.run(_make_runs(cluster.endpoints, count))
        progress.doing("searching")
        rows = uvloop.run(_search(cluster.endpoints, count))
    finally:
        progress.clear()
    print(f"{'search':<28}{'function':<10}{'found':>6}{'median, ms':>12}{'slowest, ms':>13}")
    for row in rows:
        head = f"{row['search']:<28}{row['function']:<10}"
        print(f"{head}{row['found']:>6}{row['p50_ms']:>12}{row['max_ms']:>13}")
    return rows


async def _make_runs(endpoints: str, count: int) -> None:
    app = App(edition=2)

    async def work(number: int) -> None: ...

    charge = app.function(name=_FUNCTION, spread=True)(work)
    others = [app.function(name=f"other-{at}")(work) for at in range(_OTHER_FUNCTIONS)]

    async def start(number: int) -> None:
        function = charge if number % 10 else others[number // 10 % len(others)]
        await client.start(function, number, tags=["all", f"tenant={number % TENANTS}"])

    async with FloClient(endpoints, namespace=NAMESPACE) as client:
        oldest = await client.start(charge, 0, tags=["all", "rare"])
        await oldest.cancel()
        await for_each(range(1, count), start, _OUTSTANDING)


async def _search(endpoints: str, count: int) -> list[dict[str, object]]:
    of_tenant = min(_LIMIT, len(range(7, count, TENANTS)))
    searches: dict[str, tuple[list[str], list[str], int]] = {
        "a tag of the oldest run": (["rare"], [], 1),
        "a tenant's tag": (["tenant=7"], [], of_tenant),
        "a tag of all runs": (["all"], [], _LIMIT),
        "that and a tenant's tag": (["all", "tenant=7"], [], of_tenant),
        "that and the oldest's tag": (["all", "rare"], [], 1),
        "that and the oldest's state": (["all"], ["cancelled"], 1),
        "two tenants' tags": (["tenant=7", "tenant=8"], [], 0),
    }
    rows: list[dict[str, object]] = []
    async with FloClient(endpoints, namespace=NAMESPACE) as client:
        for name, (tags, states, expected) in searches.items():
            for function in (_FUNCTION, None):
                ask = partial(client.runs.list, function, tags=tags, states=states, limit=_LIMIT)
                times: list[float] = []
                for _ in range(_REPEATS):
                    begun = time.perf_counter()
                    found = len(await ask())
                    times.append(round((time.perf_counter() - begun) * 1000, 1))
                    if found != expected:
                        raise RuntimeError(f"the search by {name} found {found} of {expected} runs")
                row = {
                    "search": name,
                    "function": "named" if function else "any",
                    "found": expected,
                }
                rows.append({**row, "p50_ms": statistics.median_low(times), "max_ms": max(times)})
    return rows
