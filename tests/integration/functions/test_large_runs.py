"""Long maps and large values on a real node."""

import asyncio
from collections import Counter

import httpx
import pytest

from cluster.levels import LARGE_RUNS
from cluster.primitives.runs import taking
from cluster.testing import ClockedNode
from flo import Context, FloClient, NonRetryableError, ValueTooLargeError
from flo.functions import worker
from flo.functions._history import excerpts
from flo.functions._history.reasons import read_reasons
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    LARGE_DATA_BYTES_MAX,
    LARGE_STEPS_MAX,
    STEPS_MAX,
)
from tests.integration.functions.kit import PATIENCE_S, error_of
from tests.support.builds import interpreted_only
from tests.support.deploys import serve_ready
from tests.support.editions import both_editions

LARGE = b"x" * (DATA_BYTES_MAX + 1)


async def echo(data: bytes) -> bytes:
    return data


async def double(number: int) -> int:
    return 2 * number


async def moved_to(other: FloClient, client: FloClient) -> None:
    objects = [each async for each in client.export()]
    assert not (await other.import_objects(objects, source="test")).problems


@pytest.mark.parametrize(
    "size", [5 << 18, pytest.param(LARGE_DATA_BYTES_MAX, marks=pytest.mark.nightly)]
)
async def test_large_values_pass_through_steps_children_and_an_export(node, client, app, size):
    child, data = app.function(echo), bytes(range(256)) * (size // 256)

    @app.function
    async def parent(ctx: Context, given: bytes) -> bytes:
        return await ctx.call(child, await ctx.step(echo, given))

    node.serve(app)
    async with FloClient(node.endpoint) as remote:
        run = await remote.start(parent, data)
        is_same = await run.result(PATIENCE_S) == data
        with pytest.raises(ValueTooLargeError, match="at most 8388608"):
            await remote.start(parent, bytes(LARGE_DATA_BYTES_MAX + 1))
        with pytest.raises(ValueTooLargeError, match="at most 1048576"):
            await run.send("message", LARGE)
    async with ClockedNode() as second, FloClient(second.endpoint) as other:
        await moved_to(other, client)
        moved = await other.runs.get(run.id).details()
    values = [moved.input, moved.output, *[step.output for step in moved.steps]]
    assert (is_same, [each == data for each in values]) == (True, [True] * 4)


async def test_an_earlier_worker_leaves_a_large_run_which_says_so(node, client, app, monkeypatch):
    job = app.function(echo)
    run = await client.start(job, LARGE)
    with monkeypatch.context() as patch:
        patch.setattr(worker, "READS_LARGE", b"unknown=true")
        node.serve(app)
        await (await client.start(job, b"")).result(PATIENCE_S)
    assert "0.18.0 or newer" in (await read_reasons(client, await run.details()))[-1]
    node.serve(app)
    assert len(await run.result(PATIENCE_S)) == len(LARGE)


@interpreted_only("it patches the server")
async def test_below_level_20_the_error_names_the_upgrade(app, monkeypatch):
    monkeypatch.setattr("cluster.assembly.data.NEWEST", LARGE_RUNS - 1)
    job, child = app.function(name="large")(lambda: LARGE.decode()), app.function(double)
    with_input = app.function(echo)

    @app.function
    async def maps(ctx: Context) -> None:
        await ctx.step(double, 1)
        await ctx.map(child, range(STEPS_MAX))

    async with ClockedNode() as node:
        client = node.client()
        with pytest.raises(ValueTooLargeError, match="need cluster level 20"):
            await client.start(with_input, LARGE)
        node.serve(app)
        for function in (job, maps):
            assert "need cluster level 20" in await error_of(await client.start(function))
        assert await client.runs.list(child) == []


@both_editions
async def test_a_map_that_cannot_work_starts_no_child(node, client, app):
    child = app.function(double)

    @app.function
    async def too_long(ctx: Context) -> None:
        await ctx.step(double, 1)
        await ctx.map(child, range(LARGE_STEPS_MAX))

    @app.function
    async def bad_value(ctx: Context) -> None:
        await ctx.map(child, [1, 2, 3, object()], limit=1)

    node.serve(app)
    assert "250001 steps: at most 250000" in await error_of(await client.start(too_long))
    assert "the input of double" in await error_of(await client.start(bad_value))
    assert await client.runs.list(child) == []


@pytest.mark.parametrize("count", [1200, pytest.param(STEPS_MAX + 500, marks=pytest.mark.nightly)])
async def test_a_long_map_is_replayed_rarely_and_a_retry_keeps_its_children(
    node, client, app, count, monkeypatch
):
    if count < STEPS_MAX:
        monkeypatch.setattr("flo.functions._runtime.task.journal.LONG_MAP_STEPS", 1000)
    calls, replays, failing = Counter(), [], {count - 150}

    @app.function
    async def child(number: int) -> int:
        calls[number] += 1
        if number in failing:
            raise NonRetryableError("not yet")
        return 2 * number

    @app.function
    async def parent(ctx: Context) -> list[int]:
        replays.append(1)
        return await ctx.map(child, range(count))

    node.serve(app, concurrency=50)
    run = await client.start(parent)
    assert "not yet" in await error_of(run)
    steps = (await run.details()).steps
    completed = [int(step.output) // 2 for step in steps if step.status == "done"]
    failing.clear()
    await run.retry()
    assert await run.result(4 * PATIENCE_S) == list(range(0, 2 * count, 2))
    assert (len(completed) >= count - 250, {calls[each] for each in completed}) == (True, {1})
    assert len(replays) <= 4


@pytest.mark.nightly
@interpreted_only("it patches the server")
async def test_a_map_that_began_below_level_20_goes_on_after_an_import(
    node, client, app, monkeypatch
):
    """Earlier releases began maps that could not fit."""
    count, gate = STEPS_MAX + 500, asyncio.Event()

    @app.function
    async def child(number: int) -> int:
        if number >= STEPS_MAX + 100:
            await gate.wait()
        return number

    @app.function
    async def parent(ctx: Context) -> int:
        return sum(await ctx.map(child, range(count)))

    with monkeypatch.context() as patch:
        patch.setattr(taking, "LARGE_RUNS", 99)
        patch.setattr("flo.functions._runtime.durable.map_limits.check_size", lambda *_: None)
        run = await client.start(parent)
        await serve_ready(client, parent)
    node.serve(app, concurrency=200)
    async with asyncio.timeout(4 * PATIENCE_S):
        while (status := await run.status()).step_count < STEPS_MAX + 150:
            assert not status.ended, status
            await asyncio.sleep(0.1)
    async with ClockedNode() as second:
        await moved_to(second.client(), client)
        gate.set()
        second.serve(app, concurrency=200)
        assert await second.client().runs.get(run.id).result(PATIENCE_S) == sum(range(count))


async def test_the_http_api_shows_the_latest_steps_of_a_large_run(node, client, app, monkeypatch):
    monkeypatch.setattr(excerpts, "EXCERPT_STEPS_MAX", 4)
    monkeypatch.setattr(excerpts, "EXCERPT_BYTES_MAX", 3)

    @app.function
    async def steps(ctx: Context) -> None:
        for _ in range(6):
            await ctx.step(double, 1)

    node.serve(app)
    run = await client.start(steps)
    await run.result(PATIENCE_S)
    async with httpx.AsyncClient(base_url=f"http://{node.endpoint}/v1/runs/{run.id}") as api:
        shown = (await api.get(str(api.base_url).rstrip("/"))).json()
        entries = (await api.get("history")).json()["entries"]
        assert (await api.post("steps/0/patch", json=7)).is_success
    assert (shown["step_count"], [step["number"] for step in shown["steps"]]) == (6, [3, 4, 5])
    assert {entry["step"] for entry in entries} == {None, 3, 4, 5}
    assert [step.output for step in (await run.details()).steps] == [b"7", *[b"2"] * 5]
