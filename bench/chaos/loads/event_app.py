"""The functions and workflows of the load `EventLoad`; as a program, their worker.

Each run posts a line to the ledger through its outbox, so a line is there once for a run.
"""

import sys
from itertools import count

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.histories.events import BEGIN, END, LANE_PLACES
from bench.chaos.loads.run_worker import main, sturdy, tell_busy
from flo import App, Context
from flo.wire.routing import partition_of

LEDGER = "ledger"
ARRIVALS = "arrivals"
_PARTITIONS_MAX = 8
"""Each event starts a run in so many partitions at most."""
_BRIEF = sturdy(keep_s=1)
"""A start that is repeated has the same id, and makes a second run only if the first is gone."""


def _write(ctx: Context, book: str, entry: object) -> None:
    tell_busy()
    ctx.outbox.stream.append(LEDGER, f"{book} {entry}")


async def pack(ctx: Context, order: dict[str, str]) -> None:
    _write(ctx, BEGIN, order["id"])
    await ctx.sleep("100ms")
    _write(ctx, END, order["id"])


async def collect(ctx: Context, order: str) -> str:
    return (await ctx.wait_for("paid", dict[str, str], match={"order": order}))["payment"]


async def hold(ctx: Context, order: dict[str, str]) -> str:
    return await ctx.receive("release", str)


async def enter(ctx: Context, line: dict[str, str]) -> str:
    """The action of all workflows."""
    _write(ctx, line["book"], line["entry"])
    return f"{line['book']} {line['entry']}"


class ShopApps:
    """The apps for one cluster: the name of a function decides its partition."""

    def __init__(self, namespace: str, partitions: int, interval_s: int) -> None:
        self.interval_ms = 1000 * interval_s
        self.reactors = _in_each_partition("react", namespace, partitions)
        tickers = _in_each_partition("tick", namespace, partitions)[::2]
        self.scheduled = [*tickers, "@workflow/beat"]
        self.workflows = _workflows(self.interval_ms)
        app, edition_1 = App("chaos-events", edition=2), App("chaos-events-edition-1", edition=1)
        self.apps = app, edition_1
        for name in self.reactors:
            self._add_reactor(app, name)
        for at, name in enumerate(tickers):
            self._add_ticker(edition_1 if at == 1 else app, name)
        app.function(on="order.*", key="lane", concurrency=LANE_PLACES, **_BRIEF)(pack)
        app.function(**sturdy())(enter)
        self.collectors = (
            app.function(spread=True, **sturdy())(collect),
            edition_1.function(name="collect-edition-1", spread=True, **sturdy())(collect),
        )
        self.hold = app.function(cancel_on={"withdrawn": "id"}, **sturdy())(hold)
        self.functions = {
            *app.functions,
            *edition_1.functions,
            *(f"@workflow/{name}" for name in self.workflows),
        }
        """Those whose runs end."""

    def _add_reactor(self, app: App, name: str) -> None:
        @app.function(name=name, on="order.placed", **_BRIEF)
        async def react(ctx: Context, order: dict[str, str]) -> None:
            _write(ctx, name, order["id"])

    def _add_ticker(self, app: App, name: str) -> None:
        @app.function(name=name, every=self.interval_ms / 1000, **_BRIEF)
        async def tick(ctx: Context) -> None:
            _write(ctx, name, ctx.run_id)


def _in_each_partition(prefix: str, namespace: str, partitions: int) -> list[str]:
    def home(name: str) -> int:
        return partition_of(namespace.encode(), name.encode(), partitions)

    return [
        next(name for number in count() if home(name := f"{prefix}-{number}") == partition)
        for partition in range(min(partitions, _PARTITIONS_MAX))
    ]


def _enter(book: str, entry: str, then: str = "flo.Completed") -> str:
    line = f"{{book: '{book}', entry: {entry}}}"
    return f"{{run: '@actions/enter', input: {line}, transitions: {{success: {then}}}}}"


def _workflows(interval_ms: int) -> dict[str, str]:
    bodies = {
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
schedule: {{interval: {interval_ms}, max_concurrent: 0}}
start: {_enter("@workflow/beat", "$.flo.run_id")}
""",
    }
    return {name: f"kind: Workflow\nname: {name}\nversion: 1{it}" for name, it in bodies.items()}


if __name__ == "__main__":
    main(*ShopApps(ClientConnectSettings.inherited().namespace, *map(int, sys.argv[1:])).apps)
