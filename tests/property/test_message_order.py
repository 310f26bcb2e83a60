"""Buffered messages arrive as if they had come one at a time: the earliest first, and the next once
all tasks rest."""

import asyncio
import json
import logging
from functools import partial
from random import Random

import pytest

import flo.testing
from cluster.levels import MESSAGE_ORDER
from flo import App, Context
from flo.wire.messages.run import NewStep, RunTaskPoll, RunTaskReport, ServedFunction
from flo.wire.run_terms import READS_LARGE, NextRunAction, StepKind, StepStatus
from tests.property.message_programs import breach_of, work
from tests.property.sagas.world import World, simulated

CART = ["add", "remove", "add", "add", "checkout"]
BY_NAME = ["add", "add", "add", "remove", "checkout"]

app = App("shop", edition=2)


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")


@app.function()
async def cart(ctx: Context) -> list[str]:
    await ctx.sleep(1)
    seen = []
    while "checkout" not in seen:
        seen.append(await ctx.first(*map(ctx.receive, ("add", "remove", "checkout"))))
    return seen


@app.function()
async def listeners(ctx: Context) -> list[str]:
    seen = []

    async def listen(name):
        while True:
            seen.append(await ctx.receive(name))
            if name == "add":
                await ctx.step(asyncio.sleep, 0.06)

    tasks = [asyncio.create_task(listen(name)) for name in ("remove", "add")]
    await ctx.step(asyncio.sleep, 0.09)
    last = await ctx.receive("checkout")
    for task in tasks:
        task.cancel()
    return [*seen, last]


@app.function()
async def chat(ctx: Context) -> str:
    await ctx.receive("prompt")
    return await ctx.first(ctx.step(asyncio.sleep, 1e6), ctx.receive("stop"))


@app.function()
async def job(ctx: Context) -> str:
    async def work():
        await ctx.receive("start")
        await ctx.step(asyncio.sleep, 1e6)

    return await ctx.first(work(), ctx.receive("stop"))


@app.function()
async def batch(ctx: Context) -> list[str]:
    async with asyncio.timeout(1.5):
        work = partial(ctx.step, asyncio.sleep, 0.5)
        tasks = [asyncio.create_task(work(await ctx.receive("m"))) for _ in range(4)]
        return await asyncio.gather(*tasks)


@app.function()
async def poller(ctx: Context) -> list[str]:
    both = asyncio.gather(ctx.receive("a"), ctx.receive("b"))
    while not both.done():
        await ctx.step(work)
    return both.result()


@app.function()
async def drains(ctx: Context) -> list[str]:
    seen = []

    async def drain(name):
        while message := await ctx.receive(name, timeout=0, default=None):
            seen.append(message)
            await ctx.step(work)

    await asyncio.gather(drain("b"), drain("a"))
    return seen


@app.function()
async def votes(ctx: Context) -> list[str]:
    return await asyncio.gather(*[ctx.receive(str(number)) for number in range(60)])


async def begin(function, *, level=MESSAGE_ORDER, labels=World.labels, after_s=0):
    """Returns when the first worker is gone."""
    world = World(Random(0), app, lambda: 0.1, level)
    world.labels = labels
    world.crash()
    if not after_s:
        world.worker.kill()
    run = await world.start(function)
    await asyncio.sleep(after_s)
    world.worker.kill()
    return world, run


async def send(run, names):
    for name in names:
        await run.send(name, name)


async def take(world, run, labels=World.labels):
    body = RunTaskPoll(b"shop", run._slot, (ServedFunction(b"cart"),), b"w", 1, labels)
    return (await world.client.write(body, run._slot)).tasks[0]


async def result_of(world, run, labels=World.labels):
    world.labels = labels
    world.crash()
    assert (await world.end_of(run)).state == "completed"
    for partition in world.partitions:
        partition.audit()
    return json.loads((await run.details()).output)


@pytest.mark.parametrize("first", range(0, 400, 5))
@pytest.mark.nightly(after=1)
def test_random_programs_see_their_messages_in_order(first):
    for seed in range(first, first + 5):
        assert not breach_of(seed)


BACKLOGS = [
    pytest.param(cart, CART, CART, id="first"),
    pytest.param(cart, ["junk", *CART], CART, id="a message that nobody awaits"),
    pytest.param(listeners, CART, CART, id="listeners beside a step"),
    pytest.param(chat, ["prompt", "junk", "stop"], "stop", id="a new name interrupts a step"),
    pytest.param(job, ["start", "stop"], "stop", id="the next message interrupts a step"),
    pytest.param(batch, ["m"] * 4, ["m"] * 4, id="handlers run side by side"),
    pytest.param(poller, ["b", "a"], ["a", "b"], id="a run that never rests"),
    pytest.param(drains, list("aabab"), list("aabab"), id="timeouts of 0"),
]


@pytest.mark.parametrize(("function", "sent", "expected"), BACKLOGS)
@simulated
async def test_a_backlog(function, sent, expected):
    world, run = await begin(function)
    await send(run, sent)
    assert await result_of(world, run) == expected


@pytest.mark.parametrize(("function", "sent", "expected"), BACKLOGS)
def test_a_backlog_in_a_unit_test(function, sent, expected):
    assert flo.testing.run(function, messages=[(name, name) for name in sent]) == expected


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize("older", [{"level": MESSAGE_ORDER - 1}, {"labels": (READS_LARGE,)}])
@simulated
async def test_a_run_that_an_older_release_has_begun_keeps_its_behaviour(older, is_moved):
    world, run = await begin(cart, after_s=0.5, **older)
    await send(run, CART)
    for partition in world.partitions:
        if partition.replica.level < MESSAGE_ORDER:
            partition.replica.close()
            partition.rise(MESSAGE_ORDER)
    if is_moved:
        world.move()
    assert await result_of(world, run) == BY_NAME


@simulated
async def test_an_older_worker_gets_the_held_messages_with_its_task():
    world, run = await begin(cart, after_s=2)
    await send(run, ["remove", "checkout"])
    assert (await run.status()).messages == 1
    task = await take(world, run, (READS_LARGE,))
    assert [step.output for step in task.steps[1:]] == [b"", b'"remove"', b'"checkout"']


@simulated
async def test_the_message_of_a_loser_keeps_its_place():
    world, run = await begin(cart)
    await send(run, "abc")

    async def wait_for(names, abandoned=()):
        task = await take(world, run)
        waits = [NewStep(b"", it.encode(), StepKind.RECEIVE, StepStatus.OPEN) for it in names]
        body = RunTaskReport(b"shop", task.run, task.task, 1, b"w", NextRunAction.WAIT)
        await world.client.write(body._replace(steps=waits, abandoned=abandoned), run._slot)

    await wait_for("b")
    await wait_for("cba", abandoned=(0,))
    await wait_for("")
    await wait_for("")
    ended = sorted((await take(world, run)).steps[1:], key=lambda step: step.order)
    assert [step.output for step in ended] == [b'"a"', b'"b"', b'"c"']


@simulated
async def test_an_export_in_small_pages_keeps_the_order():
    world, run = await begin(cart, after_s=0.5)
    for name in CART:
        await run.send(name, name if name == "checkout" else name + " " * 200_000)
    world.move(room=1)
    assert [each.strip() for each in await result_of(world, run)] == CART


@simulated
async def test_a_second_click_does_not_hold_back_a_stop():
    world = World(Random(0), app, lambda: 0.1)
    run = await world.start(job)
    for name in ("start", "start", "stop"):
        await asyncio.sleep(0.5)
        await run.send(name, name)
    assert (await world.end_of(run)).state == "completed"


@simulated
async def test_many_waits_for_a_backlog_cost_few_executions():
    world, run = await begin(votes)
    await send(run, map(str, range(60)))
    assert len(await result_of(world, run)) == 60
    assert (await run.status()).attempt <= 10


@simulated
async def test_a_retry_keeps_the_order():
    world, run = await begin(cart, after_s=2)
    await send(run, CART)
    await run.cancel()
    await run.retry()
    assert await result_of(world, run) == CART
