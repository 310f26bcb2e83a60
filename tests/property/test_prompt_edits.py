"""Random agents get new prompts while their runs wait; and the digests of single arguments."""

import asyncio
import re
from collections import Counter
from itertools import pairwise
from random import Random

import pytest

from cluster.testing import ClockedNode
from flo import App, Context
from flo.functions._runtime.determinism.fingerprints import mark_of_values
from flo.functions._store.argument_digests import digests_of
from flo.functions._store.step_fingerprints import PAGE_STEPS, StepFingerprints
from flo.wire.run_terms import HISTORY_BYTES_MAX
from tests.support.deploys import serve, serve_ready, take

RUNS = 8
DEPLOYS = 5


def agent_of(prompt, effects):
    async def model(system: str, history: list[str], place: str) -> str:
        effects[place] += 1
        return place

    async def turns(ctx, seed, path):
        rng, history = Random(f"{seed} {path}"), []
        for turn in range(DEPLOYS * 3):
            place = f"{seed} {path} {turn}"
            if rng.random() < 0.2:
                await ctx.emit("said", [prompt])
            history.append(await ctx.step(model, prompt, history, place))
            assert history[-1] == place
            if turn % 3 == 2:
                await ctx.receive("go")

    async def agent(ctx: Context, seed: int) -> None:
        await asyncio.gather(*(turns(ctx, seed, path) for path in range(1 + seed % 2)))

    return App("chat", edition=2).function(attempts=1, lease="1d", keep="365d")(agent)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 20))]
)
async def test_one_command_for_each_deploy_repeats_no_step(seed, caplog):
    caplog.set_level("CRITICAL", "flo.worker")
    rng, effects, accepted = Random(seed), Counter(), 0
    versions = [agent_of(f"prompt {number}", effects) for number in range(DEPLOYS + 1)]
    async with ClockedNode() as node:
        client = node.client()
        runs = [await client.start(versions[0], seed * RUNS + at) for at in range(RUNS)]
        await serve_ready(client, versions[0])
        for old, new in pairwise(versions):
            for run in runs:
                for _ in range((await run.status()).waits):
                    await run.send("go")
            # Old and new workers side by side, and then only new ones.
            for _ in range(2):
                for task in await take(client, "agent"):
                    await serve(client, rng.choice((old, new)), task)
                await node.clock.jump("2h")
            await serve_ready(client, new)
            blocked = await client.runs.list("agent", states=["blocked"])
            for each in blocked:
                assert re.search(r"\(changed: (system|data)\)", each.blocked)
            result = await client.runs.accept_arguments("agent")
            assert (result.changed, result.skipped) == (len(blocked), 0)
            accepted += result.changed
            await serve_ready(client, new)
            assert {(await run.status()).state for run in runs} <= {"waiting", "completed"}
        assert {(await run.status()).state for run in runs} == {"completed"}
    assert accepted > RUNS
    assert list(effects.values()) == [1] * (DEPLOYS * 3 * RUNS * 3 // 2)


@pytest.mark.parametrize("seed", range(5))
def test_the_digests_of_arguments_survive_reports_and_pages(seed):
    rng, memo, notes, expected = Random(seed), b"", [], []
    while len(expected) < 4 * PAGE_STEPS:
        marks = StepFingerprints(memo)
        for _ in range(rng.randrange(1, 4)):
            stored = len(expected)
            for _ in range(rng.choice((1, 5, 150))):
                values = [rng.random() for _ in range(rng.choice((0, 0, 1, 2, 20)))]
                mark = mark_of_values(values, {}, names=["name"] * len(values))
                expected.append(digests_of(mark.forms))
                mark.prepare_to_store()
                marks.put(len(expected) - 1, mark)
            if rng.random() < 0.2:
                del expected[rng.randrange(stored, len(expected)) :]
                marks.cut(len(expected))
            pages, new = marks.page_out(stored)
            memo, notes = marks.encode(pages), [*notes, *new]
            marks.confirm(pages)
    marks = StepFingerprints(memo)
    marks.restore(notes)
    assert [marks.argument_digests(number) for number in range(len(expected))] == expected
    assert max(len(note.detail) for note in notes) <= HISTORY_BYTES_MAX
