"""A reader that fetches only the changes of a run sees what a whole read sees."""

import asyncio
from contextlib import aclosing, suppress
from functools import partial
from random import Random

import pytest

from cluster.testing import ClockedNode
from flo import App, Context, FloError
from flo.functions._history.changes import read_changes, read_whole, wait_for_changes
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunDetails, RunGet
from tests.support.deploys import serve_ready

app = App("chat", edition=2)


def answer(turn: int) -> str:
    return f"answer {turn} " * 20


@app.function(keep="365d", lease="1d", attempts=1)
async def busy(ctx: Context, seed: int) -> None:
    async def branch(name):
        rng = Random(f"{seed} {name}")
        for turn in range(12):
            for _ in range(rng.randrange(6)):
                await ctx.step(answer, turn)
            kind = rng.randrange(3)
            if kind == 0:
                await ctx.sleep(rng.choice(("1m", "5h")))
            elif kind == 1:
                await ctx.first(ctx.receive("a"), ctx.receive("b"))
            else:
                await ctx.receive("a", timeout="1h", default=None)

    await ctx.first(asyncio.gather(branch(1), branch(2)), ctx.receive("stop"))
    ctx.continue_as_new(seed + 1)


@app.function(keep="365d", lease="1d")
async def agent(ctx: Context, prompt: str) -> None:
    async def turns():
        while True:
            for turn in range(await ctx.receive("turns", int)):
                await ctx.step(answer, turn)

    await ctx.first(ctx.receive("stop"), turns())


async def disturb(rng, node, client, run):
    details, place = await run.details(), rng.random()
    numbers = [each.number for each in details.steps if each.kind == "step"]
    step = numbers[int(place * len(numbers))] if numbers else "answer"

    async def both():
        await run.send("a", 1)
        await run.send("b", 2)

    usual = [lambda: serve_ready(client, busy)] * 12 + [both, lambda: node.clock.jump("2h")] * 4
    rare = [lambda: run.patch(step, "other"), lambda: run.send("stop"), run.cancel]
    action = rng.choice(usual + rare)
    with suppress(FloError):
        await (run.retry() if details.status.ended else action())


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(each, marks=pytest.mark.long) for each in range(2, 30))]
)
async def test_changes_add_up_to_the_whole_run(seed, caplog, monkeypatch):
    caplog.set_level("CRITICAL", "flo.worker")
    rng, ask, partial_reads = Random(seed), Gateway.ask, 0

    async def of_an_old_node(self, body, slot, wait_ms=0):
        found = await ask(self, body, slot, wait_ms)
        is_brief = isinstance(body, RunGet) and not body.whole
        return RunDetails(found.summary, found.steps) if is_brief else found

    if seed % 2:
        monkeypatch.setattr(Gateway, "ask", of_an_old_node)
    async with ClockedNode() as node:
        client = node.client()
        run, gateway = await client.start(busy, seed * 100), client.runs._gateway
        position, steps = (await read_whole(gateway, run._run)).position, []
        async with aclosing(run.follow()) as following:
            followed = await anext(following)
            for _ in range(50):
                for _ in range(rng.choice((1, 1, 4))):
                    await disturb(rng, node, client, run)
                whole = await read_whole(gateway, run._run)
                if whole.position.change == position.change:
                    continue
                read = rng.choice((read_changes, *[partial(wait_for_changes, wait_ms=0)] * 3))
                found = await read(gateway, run._run, position)
                steps[found.first :], position = found.steps, found.position
                assert steps == list(whole.steps)
                partial_reads += found.first > 0
                if not followed.status.ended:
                    followed = await anext(following)
                    assert followed == await run.details()
    assert partial_reads > 5


async def test_a_turn_costs_a_follower_the_same_in_a_long_run(monkeypatch):
    ask, fetched = Gateway.ask, []

    async def measuring(self, body, slot, wait_ms=0):
        found = await ask(self, body, slot, wait_ms)
        fetched.append(len(repr(found)))
        return found

    async with ClockedNode() as node:
        client = node.client()
        run, costs = await client.start(agent, "x" * 100_000), []
        async with aclosing(run.follow()) as following:
            await anext(following)
            for turns in 10, 1, 600, 1:
                await run.send("turns", turns)
                while await serve_ready(client, agent):
                    pass
                with monkeypatch.context() as patch:
                    patch.setattr(Gateway, "ask", measuring)
                    details = await anext(following)
                costs.append(sum(fetched))
                fetched.clear()
        assert details == await run.details()
    assert costs[3] < 2 * costs[1] < 20_000
