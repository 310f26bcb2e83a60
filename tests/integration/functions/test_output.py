"""What steps and jobs publish, as a client reads it."""

import asyncio
import threading

import pytest

from cluster.levels import RUN_OUTPUT
from cluster.testing import ClockedNode
from flo import Context, ServerError, ValidationError, current_run
from flo.functions._runtime.task import output_writer
from flo.functions._store.gateway import Gateway
from flo.testing import record
from flo.wire.messages.run_output import RunOutputAppend
from tests.integration.functions.kit import PATIENCE_S, seen
from tests.support.builds import interpreted_only


async def say(*values):
    for value in values:
        current_run().publish(value)
        await asyncio.sleep(0)


async def read(run, after=None):
    async with asyncio.timeout(PATIENCE_S):
        return [chunk async for chunk in run.output(after)]


def short(chunks):
    return [it.data if it.type == "data" else it.type for it in chunks]


@pytest.fixture
def appends(monkeypatch):
    sent, write = [], Gateway.write

    def noting(self, body, slot):
        sent.extend([body] if type(body) is RunOutputAppend else [])
        return write(self, body, slot)

    monkeypatch.setattr(Gateway, "write", noting)
    return sent


@pytest.mark.parametrize("step", [None, "work"])
async def test_output_is_read_while_the_code_runs_and_is_resumed(node, client, app, step):
    go_on = threading.Event()

    def work():
        current_run().publish("ü\r\n")
        assert go_on.wait(PATIENCE_S)
        current_run().publish({"done": 2})

    async def durable(ctx: Context):
        await ctx.step(work)

    function = app.function(durable if step else work)
    node.serve(app)
    run = await client.start(function)
    chunks = run.output()
    first = [await anext(chunks), await anext(chunks)]
    assert (short(first), first[1].step) == (["start", "ü\r\n"], step)
    go_on.set()
    rest = [chunk async for chunk in chunks]
    assert short(rest) == [{"done": 2}, "done"]
    assert await read(run, first[1].id) == rest
    with pytest.raises(ValidationError, match="pass the id of a chunk"):
        await read(run, "7")


async def test_values_share_writes_and_are_stored_before_their_step(
    node, client, app, appends, monkeypatch
):
    monkeypatch.setattr(output_writer, "INTERVAL_S", 3600)

    @app.function
    async def talk(ctx: Context, count: int):
        await ctx.step(say, *range(count))
        await ctx.receive("never")

    node.serve(app)
    await seen(await client.start(talk, 0), lambda it: it.steps)
    assert not appends
    run = await client.start(talk, 2500)
    await seen(run, lambda it: it.steps)
    await run.cancel()
    assert short(await read(run)) == ["start", *range(2500), "done"]
    assert len(appends) <= 4


@pytest.mark.parametrize("in_memory", [False, True])
async def test_attempts_parallel_steps_and_continuations_are_told_apart(
    node, client, app, in_memory
):
    async def ask(word):
        await say(word)
        if word == "b" and current_run().attempt == 1:
            raise OSError

    @app.function(backoff=(0.001, 0.001))
    async def chat(ctx: Context, words: str):
        await asyncio.gather(*[ctx.step(ask, word) for word in words])
        if words == "ab":
            await ctx.continue_as_new("c")

    if in_memory:
        chunks = (await record(chat, "ab")).chunks
    else:
        node.serve(app)
        chunks = await read(await client.start(chat, "ab"))
    sources = dict.fromkeys(it.source for it in chunks)
    assert [short(it for it in chunks if it.source == source) for source in sources] == [
        ["start", "a", "done"],
        ["start", "b", "failed", "start", "b", "done"],
        ["start", "c", "done"],
    ]


@pytest.mark.nightly
async def test_a_cached_run_publishes_in_each_task(node, client, app):
    @app.function(cached_runs=5)
    async def chat(ctx: Context):
        for word in "ab":
            await ctx.step(say, word)
            await ctx.sleep(0.001)

    node.serve(app)
    chunks = await read(await client.start(chat))
    assert short(chunks) == ["start", "a", "done", "start", "b", "done"]


async def test_limits_are_reported_and_fail_nothing(app, caplog):
    @app.function
    async def job():
        for value in ("x" * 300_000, "x" * 9_000_000, *["x" * 250_000] * 80):
            current_run().publish(value)
        return "paid"

    found = await record(job)
    types = ["start", "truncated", *["data"] * 68, "truncated", "done"]
    assert (found.output, [it.type for it in found.chunks]) == ("paid", types)
    assert caplog.text.count("output is dropped") == 2


@pytest.mark.nightly
@interpreted_only("it patches the server")
async def test_below_its_level_output_names_the_upgrade(app, monkeypatch, caplog):
    monkeypatch.setattr("cluster.assembly.data.NEWEST", RUN_OUTPUT - 1)
    job = app.function(name="job")(lambda: current_run().publish("a") or "paid")
    async with ClockedNode() as node:
        node.serve(app)
        run = await node.client().start(job)
        assert await run.result(PATIENCE_S) == "paid"
        with pytest.raises(ServerError, match="level 21"):
            await read(run)
    [warning] = [each for each in caplog.messages if "output is dropped" in each]
    assert "upgrade" in warning


async def test_only_a_running_step_publishes(app, caplog):
    leaked = []

    @app.function
    async def chat(ctx: Context):
        await ctx.step(lambda: leaked.append(current_run()))
        leaked[0].publish("late")
        current_run().publish("in the body")

    found = await record(chat)
    assert (found.chunks, "inside a step" in found.error) == ([], True)
    assert "after the end of its attempt" in caplog.text
