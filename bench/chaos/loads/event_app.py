"""`python -m bench.chaos.loads.event_app ENDPOINTS`: a worker of what events, schedules and workflows
start. Each run posts a line to the ledger through its outbox, so a line is there once for a run."""

import asyncio
import sys
from itertools import count
from typing import Any

from bench.chaos.cluster import PARTITIONS
from bench.chaos.histories.events import BEGIN, END, LANE_PLACES
from bench.chaos.loads.run_app import LEASE_S, main
from flo import App, Context
from flo.wire.routing import partition_of

LEDGER = "ledger"
ARRIVALS = "arrivals"
INTERVAL_MS = 1000
_STURDY: dict[str, Any] = {"attempts": 1000, "lease": LEASE_S}
_BRIEF: dict[str, Any] = {**_STURDY, "keep": 1}
"""A start that is repeated has the same id, and makes a second run only if the first is gone."""

app = App()


def _in_each_partition(prefix: str) -> list[str]:
    def home(name: str) -> int:
        return partition_of(b"default", name.encode(), PARTITIONS)

    return [
        next(name for number in count() if home(name := f"{prefix}-{number}") == partition)
        for partition in range(PARTITIONS)
    ]


REACTORS = _in_each_partition("react")
TICKERS = _in_each_partition("tick")[::2]
SCHEDULED = [*TICKERS, "@workflow/beat"]


def _write(ctx: Context, book: str, entry: object) -> None:
    ctx.outbox.stream.append(LEDGER, f"{book} {entry}")


def _add_reactor(name: str) -> None:
    @app.function(name=name, on="order.placed", **_BRIEF)
    async def react(ctx: Context, order: dict[str, str]) -> None:
        _write(ctx, name, order["id"])


def _add_ticker(name: str) -> None:
    @app.function(name=name, every=INTERVAL_MS / 1000, **_BRIEF)
    async def tick(ctx: Context) -> None:
        _write(ctx, name, ctx.run_id)


for _name in REACTORS:
    _add_reactor(_name)
for _name in TICKERS:
    _add_ticker(_name)


@app.function(on="order.*", key="lane", concurrency=LANE_PLACES, **_BRIEF)
async def pack(ctx: Context, order: dict[str, str]) -> None:
    _write(ctx, BEGIN, order["id"])
    await ctx.sleep("100ms")
    _write(ctx, END, order["id"])


@app.function(spread=True, **_STURDY)
async def collect(ctx: Context, order: str) -> str:
    return (await ctx.wait_for("paid", dict[str, str], match={"order": order}))["payment"]


@app.function(cancel_on={"withdrawn": "id"}, **_STURDY)
async def hold(ctx: Context, order: dict[str, str]) -> str:
    return await ctx.receive("release", str)


@app.function(**_STURDY)
async def enter(ctx: Context, line: dict[str, str]) -> str:
    """The action of all workflows."""
    _write(ctx, line["book"], line["entry"])
    return f"{line['book']} {line['entry']}"


def _enter(book: str, entry: str, then: str = "flo.Completed") -> str:
    line = f"{{book: '{book}', entry: {entry}}}"
    return f"{{run: '@actions/enter', input: {line}, transitions: {{success: {then}}}}}"


WORKFLOWS = {
    "order": f"""
start: {_enter("charged", "$.input.id", "approval")}
steps:
  approval: {{wait_for_signal: {{type: approval}}, transitions: {{success: ship}}}}
  ship: {_enter("shipped", "$.steps.approval.output.id")}
output: [$.steps.start.output, $.steps.ship.output]
""",
    "arrival": f"""
trigger: {{stream: {ARRIVALS}}}
start: {_enter("arrived", "$.input.id")}
""",
    "beat": f"""
schedule: {{interval: {INTERVAL_MS}, max_concurrent: 0}}
start: {_enter("@workflow/beat", "$.flo.run_id")}
""",
}

if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], app))
