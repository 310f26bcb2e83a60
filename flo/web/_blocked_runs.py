"""The route that counts blocked runs, which the list of functions has among the delayed ones."""

from collections import Counter

from flo.functions._search.filters import RunFilter, mask_of
from flo.functions._search.listing import FunctionRunSource, for_each, sources_of
from flo.functions._store.values import text_of
from flo.web._answers import Document
from flo.web._route import Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, record, told
from flo.wire.messages.run import RunList, RunPage
from flo.wire.run_terms import OF_BLOCKED

COUNTED_MAX = 100
"""For each function. A node has no count to tell, so the runs themselves are read."""

_ROW = record(
    function=TEXT,
    blocked=told(INTEGER, f"The number of blocked runs, capped at {COUNTED_MAX}."),
    more=told(FLAG, "Whether the function has more blocked runs than were counted."),
)

routes = Routes("Runs")


@routes.add(
    "GET /v1/blocked-runs",
    "Counts blocked runs per function, omitting functions with none.",
    answer=record(functions=array(_ROW)),
)
async def count_blocked_runs(request: Request) -> Document:
    gateway = request.client.runs._gateway
    counts: Counter[bytes] = Counter()

    async def add(source: FunctionRunSource) -> None:
        name, partition = source
        body = RunList(gateway.namespace, partition, name, OF_BLOCKED, 0, COUNTED_MAX + 1)
        page: RunPage = await gateway.ask(body, partition)
        counts[name] += len(page.runs)

    await for_each(await sources_of(gateway, RunFilter(states=mask_of(["delayed"]))), add)
    rows = [
        {"function": text_of(name), "blocked": min(count, COUNTED_MAX), "more": count > COUNTED_MAX}
        for name, count in sorted(counts.items())
        if count
    ]
    return {"functions": rows}
