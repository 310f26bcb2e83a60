"""What code learns about the events that it receives: heads, versions, upcasters and filters."""

import asyncio
import json
from dataclasses import dataclass

import pytest

import flo.sync
from cluster.testing import ClockedNode
from cluster.util import libraries
from flo import App, Context, Event, FloError, UpcastError, Upcasters, current_run
from flo.functions._store.event_headers import EventHeader, header_in
from flo.functions._store.event_records import METADATA_BYTES_MAX
from tests.integration.functions.kit import PATIENCE_S, in_state, seen, serving

TRACE = {"trace": "a1", "hops": [1, "ü"]}


@dataclass
class Paid:
    id: int
    cents: int


def to_cents() -> Upcasters:
    upcasters = Upcasters()

    @upcasters.register("order.paid", from_version=1)
    def convert(data):
        return {"id": data["order"], "cents": 100 * data["euros"]}

    return upcasters


def head(event: Event | None) -> list | None:
    return event and [event.name, event.id, event.time_ms, event.schema_version, event.metadata]


def run_of(client, emitted):
    (run,) = emitted.runs.values()
    return client.runs.get(run)


async def logged(client) -> Event:
    async with client.subscribe(">", after=0) as events:
        return await anext(events)


async def test_jobs_and_blocking_functions_get_the_event_that_started_them(node, client, app):
    got = []

    @app.function(on="order.*", attempts=2, backoff=0)
    def job(order: dict) -> None:
        got.append(current_run().event)
        if current_run().attempt == 1:
            raise OSError

    @app.function(on="order.*")
    def blocking(ctx: flo.sync.Context) -> None:
        got.append(ctx.event)
        ctx.step(lambda: got.append(current_run().event))

    await node.serve(app).announce()
    added = await client.entities.append("o7", "order.sent", {}, schema_version=3, metadata=TRACE)
    for run in added.runs.values():
        await client.runs.get(run).result(PATIENCE_S)
    event = await logged(client)
    assert got == [event] * 4
    assert (event.id, event.schema_version, event.metadata) == (added.id, 3, TRACE)
    assert (event.entity_id, event.sequence) == ("o7", added.sequence)
    await client.call(blocking, timeout=PATIENCE_S)
    assert got[4:] == [None, None]


async def test_a_cached_run_keeps_its_event_and_a_failure_handler_has_none(node, client, app):
    got = asyncio.Queue()

    async def handle(failure: flo.Failure) -> None:
        got.put_nowait(current_run().event or header_in(current_run()._scope.headers))

    @app.function(on="go", cached_runs=1, on_failure=handle)
    async def cached(ctx: Context) -> None:
        await ctx.sleep(0.001)
        got.put_nowait([ctx.event.name, current_run().event.name])
        raise flo.NonRetryableError

    await node.serve(app).announce()
    await client.emit("go")
    assert [await asyncio.wait_for(got.get(), PATIENCE_S) for _ in range(2)] == [["go"] * 2, None]


async def test_the_event_outlasts_debounce_replays_continuations_and_an_import(node, client):
    app, got = App(edition=2, upcasters=to_cents()), []

    @app.function(on="order.paid", debounce="1m")
    async def rounds(ctx: Context, data: dict) -> None:
        got.append((data, ctx.event.data, head(ctx.event)))
        await ctx.receive("go")
        if "cents" in data:
            ctx.continue_as_new({"order": 8, "euros": 2})  # The very bytes of the event's data.

    await node.serve(app).announce()
    await client.emit("order.paid", {"order": 7, "euros": 1})
    last = await client.emit("order.paid", {"order": 8, "euros": 2}, metadata=TRACE)
    await node.clock.advance("2m")
    await in_state(run_of(client, last), "waiting")
    objects = [each async for each in client.export() if each.get("stream") != "@events"]
    async with ClockedNode() as other:
        await other.client().import_objects(json.loads(json.dumps(objects)), source="test")
        other.serve(app)
        run = run_of(other.client(), last)
        await run.send("go")
        await run.send("go")
        await run.result(PATIENCE_S)
    new, old = {"id": 8, "cents": 200}, {"order": 8, "euros": 2}
    known = ["order.paid", last.id, got[0][2][2], 2, TRACE]
    assert got[:2] == [(new, new, known)] * 2
    assert got[2:] == [(old, None, known)] * len(got[2:]) != []


async def test_a_run_of_an_event_without_data_continues_with_its_default(node, client, app):
    got = []

    @app.function(on="go")
    async def rounds(ctx: Context, left: int = 3) -> None:
        got.append((left, ctx.event.name))
        if len(got) < 3:
            ctx.continue_as_new()

    await node.serve(app).announce()
    await run_of(client, await client.emit("go")).result(PATIENCE_S)
    assert got == [(3, "go")] * 3


@pytest.mark.parametrize("cause", ["an earlier engine", "the largest metadata"])
async def test_the_log_has_what_the_run_lacks(node, client, monkeypatch, cause):
    app, metadata = App(edition=2, upcasters=to_cents()), TRACE
    if cause == "an earlier engine":
        monkeypatch.setattr(EventHeader, "within_limit", lambda _: ((b"other", b""),))
    else:
        metadata = {"a": "x" * (METADATA_BYTES_MAX - 8)}

    @app.function(on="order.paid")
    async def job(paid: Paid) -> list:
        return [paid.cents, current_run().event.metadata]

    await node.serve(app).announce()
    emitted = await client.emit("order.paid", {"order": 7, "euros": 3}, metadata=metadata)
    assert await run_of(client, emitted).result(PATIENCE_S) == [300, metadata]


async def test_a_failing_upcaster_blocks_runs_until_it_is_mended(client):
    def app_with(upcasters: Upcasters) -> App:
        app = App(edition=2, upcasters=upcasters)

        @app.function(on="order.paid")
        async def job(paid: Paid) -> int:
            return paid.cents

        @app.function
        async def waits(ctx: Context) -> list:
            whole = ctx.wait_for_event("order.paid", Paid)
            return [(event := await whole).data.cents, event.schema_version, event.metadata]

        return app

    with_gap = Upcasters()
    with_gap.register("order.paid", from_version=2)(dict)
    async with serving(client, app := app_with(with_gap)):
        await client.new_worker(app).announce()
        waiting = await client.start("waits")
        await in_state(waiting, "waiting")
        emitted = await client.emit("order.paid", {"order": 7, "euros": 3}, metadata=TRACE)
        for run in (waiting, run_of(client, emitted)):
            details = await seen(run, lambda found: found.status.blocked)
            assert "register an upcaster with from_version=1" in str(details)
    async with serving(client, app_with(to_cents())):
        assert await run_of(client, emitted).result(PATIENCE_S) == 300
        assert await waiting.result(PATIENCE_S) == [300, 2, TRACE]


async def test_readers_and_projections_upcast(node, client):
    app = App(edition=2, upcasters=to_cents())

    @app.projection(on="order.paid", initial=int, key="id")
    def total(cents: int, event: Event) -> int:
        return cents + event.data["cents"]

    @app.function
    async def pay(ctx: Context) -> None:
        await ctx.emit("order.paid", Paid(7, 5), schema_version=2, metadata=TRACE)

    await node.serve(app).announce()
    await client.call(pay, timeout=PATIENCE_S)
    assert head(await logged(client))[3:] == [2, TRACE]
    await client.entities.append("o7", "order.paid", {"order": 7, "euros": 3})
    assert await client.projections.get(total, 7, wait=PATIENCE_S) == 305
    (read,) = [each async for each in client.entities.read("o7", upcasters=to_cents())]
    assert (read.data, read.schema_version) == ({"id": 7, "cents": 300}, 2)

    await client.emit("order.paid", {"order": 7})
    async with client.subscribe("order.*", replay=2, upcasters=to_cents()) as events:
        assert (await anext(events)).data == read.data
        for _ in range(2):  # The event is not passed over.
            with pytest.raises(UpcastError, match="KeyError: 'euros'"):
                await anext(events)
    async with asyncio.timeout(PATIENCE_S):
        while "KeyError: 'euros'" not in str(await client.projections.status(total)):  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_a_filter_selects_the_events_that_start_runs(node, client, app):
    @app.function(on=["order.*", "end"], filter="data.total > 9 && event.metadata.shop == 'a'")
    async def large(order: dict) -> None:
        got.put_nowait(order["total"])

    got = asyncio.Queue()
    await node.serve(app).announce()
    for total, shop in [(9, "a"), (10, "b"), ("text", "a"), (11, "a")]:
        await client.emit("order.placed", {"total": total}, metadata={"shop": shop})
    assert await asyncio.wait_for(got.get(), PATIENCE_S) == 11
    assert len(await client.runs.list()) == 1


async def test_no_filter_is_announced_to_a_node_without_the_library(client, app, monkeypatch):
    monkeypatch.setattr(libraries, "HAS_FILTERS", False)
    app.function(name="large", on="order.*", filter="data.total > 9")(lambda: None)
    for begin in (client.new_worker(app).announce, client.new_worker(app).start):
        with pytest.raises(FloError, match=r"'large' has a filter, but node \d lacks a library"):
            await begin()
    assert not (await client.runs._gateway.events.triggers()).by_function
