"""Random programs whose workers are cancelled anywhere: every replay sees what the last one saw."""

import asyncio
from collections import defaultdict
from itertools import count
from random import Random

import pytest

import flo.testing
from flo import App, Context, StepError
from tests.support.caches import cached_runs_of, watch_caches

LEAVES = (
    "step",
    "step",
    "slow",
    "flaky",
    "fail",
    "sleep",
    "call",
    "map",
    "receive",
    "post",
    "mark",
)
FORKS = ("sequence", "sequence", "gather", "group", "first", "race", "catch")


def program_of(rng: Random, depth: int, label: str = "p") -> tuple:
    if not depth or (depth < 3 and rng.random() < 0.3):
        return rng.choice(LEAVES), label, []
    parts = [program_of(rng, depth - 1, f"{label}{at}") for at in range(rng.randint(2, 3))]
    return rng.choice(FORKS), label, parts


class Programs:
    """Steps give another result each time, and all have the same name."""

    def __init__(self, seed: int, edition: int, cached_runs: int = 0) -> None:
        self.app = App(edition=edition)
        self.flow = self.app.function(attempts=1, lease="10m", cached_runs=cached_runs)(self.play)
        self.job = self.app.function(lease="10m")(self.child)
        self.rng = Random(seed)
        self.numbers = count()
        self.stored_traces = defaultdict(list)
        self.finished = set()
        self.mistakes = []

    async def child(self, label: str) -> str:
        return f"{label}:{next(self.numbers)}"

    async def work(self, seed: int, kind: str, label: str) -> str:
        if seed in self.finished:
            self.mistakes.append(f"a replay of {seed} ran {label}")
        if kind == "slow":
            await asyncio.sleep(self.rng.random() * 0.08)
        if kind == "fail" or (kind == "flaky" and self.rng.random() < 0.5):
            raise OSError(label)
        return await self.child(label)

    async def play(self, ctx: Context, seed: int) -> list[str]:
        trace: list[str] = []
        for at in range(2):
            program = "catch", "", [program_of(Random(2 * seed + at), 3, f"p{at}")]
            await self.part(ctx.options(attempts=2, backoff="2ms"), seed, trace, program)
        await self.leaf(ctx, seed, trace, "mark", "end")
        self.finished.add(seed)
        await ctx.sleep(0)
        return trace

    async def leaf(self, ctx, seed, trace, kind, label):
        if kind == "sleep":
            return await ctx.sleep(ctx.random.random() / 20)
        if kind == "receive":
            return await ctx.receive("message", timeout="30ms", default=None)
        if kind == "post":
            return ctx.outbox.kv.incr(f"posts {seed}")
        if kind == "mark":
            await ctx.checkpoint()
            return self.stored_traces[seed].append(list(trace))
        if kind == "call":
            results = [await ctx.call(self.job, label)]
        elif kind == "map":
            results = await ctx.map(self.job, [label] * 4, limit=2)
        else:
            results = [await ctx.step(self.work, seed, kind, label)]
        self.mistakes += [each for each in results if not each.startswith(f"{label}:")]
        return results

    async def part(self, ctx, seed, trace, program):
        kind, label, parts = program
        works = (self.part(ctx, seed, trace, each) for each in parts)
        result = None
        if not parts:
            result = await self.leaf(ctx, seed, trace, kind, label)
        elif kind == "gather":
            await asyncio.gather(*works, return_exceptions=True)
        elif kind == "first":
            result = await ctx.first(*works)
        elif kind in ("group", "race"):
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(each) for each in works]
                if kind == "race":
                    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                    result = [task.cancel() for task in tasks]
        else:
            caught = StepError if kind == "catch" else ()
            try:
                for each in works:
                    await each
            except* caught:
                result = "caught"
        trace.append(f"{kind} {label} {result}")
        return label

    def check(self, seed: int, trace: list[str], posts: int) -> None:
        assert not self.mistakes
        for earlier in self.stored_traces[seed]:
            assert trace[: len(earlier)] == earlier, seed
        assert posts == sum(line.startswith("post") for line in trace), seed
        received = [line.split()[2] for line in trace if line.startswith("receive")]
        received = [each for each in received if each != "None"]
        assert len(received) == len(set(received)), seed


ROUNDS = [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 20))]


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level("ERROR", "flo.worker")


@pytest.mark.parametrize("edition", [2, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("turn", ROUNDS)
@pytest.mark.parametrize(
    "cache", ["off", "evicting", pytest.param("on", marks=pytest.mark.nightly)]
)
@pytest.mark.extended
async def test_on_a_node(client, node, turn, edition, cache, *, monkeypatch):
    programs = Programs(turn, edition, cached_runs_of(cache))
    seeds, adopted = range(40 * turn, 40 * turn + 40), watch_caches(monkeypatch, cache, turn)
    runs = [await client.start(programs.flow, seed) for seed in seeds]
    await asyncio.gather(*(run.send("message", at) for run in runs for at in range(2)))
    for _ in range(15):
        working = asyncio.create_task(client.new_worker(programs.app, concurrency=40).start())
        await asyncio.sleep(programs.rng.random() * 0.15)
        working.cancel()
        await asyncio.wait([working])
    for _ in range(1 if cache == "off" else 2):
        node.serve(programs.app, concurrency=40)
    traces = [await run.result(60) for run in runs]
    await node.clock.advance(0)
    for seed, trace in zip(seeds, traces, strict=True):
        programs.check(seed, trace, await client.kv.counter(f"posts {seed}") or 0)
    assert any(adopted) == (cache != "off")


@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize("turn", ROUNDS)
async def test_without_a_server(turn, edition):
    programs = Programs(turn, edition)

    async def play(seed):
        posts, messages = [], [("message", 0), ("message", 1)]
        trace = await flo.testing.run(programs.flow, seed, messages=messages, outbox=posts)
        programs.check(seed, trace, len(posts))

    await asyncio.gather(*map(play, range(20 * turn, 20 * turn + 20)))
