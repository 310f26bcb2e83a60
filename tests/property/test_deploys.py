"""Random functions are edited while their runs wait, and old and new code serve them by turns."""

import asyncio
import re
from collections import Counter, defaultdict
from itertools import count
from random import Random

import pytest

from cluster.testing import ClockedNode
from flo import App, Context
from flo.wire.messages.run import RunTaskReport
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.stream import StreamAppend
from flo.wire.run_terms import NextRunAction
from tests.support.caches import CachingWorkers, cached_runs_of, watch_caches
from tests.support.deploys import serve_ready, take

KINDS = ("charge", "charge", "ship", "call", "map", "start", "emit", "compensate", "wait", "wait")
EDITS = ("insert", "insert", "delete", "reorder", "type", "argument")
VERSIONS = 4
RUNS = 24


class Editor:
    """A program is a list of (kind, label), and of forks: ("fork", programs). No label repeats."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.labels = (f"<{seed}.{number}>" for number in count())

    def leaf(self):
        return self.rng.choice(KINDS), next(self.labels)

    def program(self):
        program = [self.leaf() for _ in range(4)]
        branches = [[self.leaf() for _ in range(3)] for _ in range(2)]
        program.insert(self.rng.randrange(4), ("fork", branches))
        return [*program, ("wait", next(self.labels))]

    def edited(self, program):
        program, rng = list(program), self.rng
        at, edit = rng.randrange(len(program)), rng.choice(EDITS)
        kind, body = program[at]
        if kind == "fork" and rng.random() < 0.8:
            which = rng.randrange(len(body))
            program[at] = kind, [self.edited(b) if n == which else b for n, b in enumerate(body)]
        elif edit == "delete" and len(program) > 1:
            del program[at]
        elif edit == "reorder":
            program.insert(rng.randrange(len(program)), program.pop(at))
        elif edit == "type" and kind == "charge":
            program[at] = "charge a list", body
        elif edit == "argument" and kind != "fork":
            program[at] = kind, next(self.labels)
        else:
            program.insert(at, self.leaf())
        return program


class World:
    def __init__(self, seeds, *, is_checked, cache):
        self.effects = Counter()
        self.mistakes = []
        self.blocks = 0
        self.programs = {}
        for seed in seeds:
            editor = Editor(seed)
            self.programs[seed] = [editor.program()]
            while len(self.programs[seed]) < VERSIONS:
                self.programs[seed].append(editor.edited(self.programs[seed][-1]))
        self.jobs = App("shop", edition=2)
        self.job = self.jobs.function(name="job", lease="1d")(self.ship)
        self.versions = [self.version(number) for number in range(VERSIONS)]
        for each in self.versions:
            each._policy = each._policy._replace(
                blocks_mismatch=is_checked, cached_runs=cached_runs_of(cache)
            )
        self.work = defaultdict(list)
        """By run: the steps and posts of its present task."""

    def version(self, number):
        async def flow(ctx: Context, seed: int) -> None:
            await self.play(ctx, self.programs[seed][number])

        return App("shop", edition=2).function(attempts=1, lease="1d", keep="365d")(flow)

    async def ship(self, label: str) -> str:
        self.effects[label] += 1
        return label

    async def refund(self, label: str) -> None:
        self.mistakes.append(f"a compensation ran: {label}")

    def code_of(self, kind, run):
        async def work(label):
            self.work[run].append(label)
            return await self.ship(label)

        if kind == "charge a list":

            async def charge(label: str) -> list[str]:
                return [await work(label)]

            return charge

        async def charge(label: str) -> str:
            return await work(label)

        async def ship(label: str) -> str:
            return await work(label)

        return charge if kind == "charge" else ship

    async def play(self, ctx, program):
        for kind, body in program:
            result = body
            if kind == "fork":
                await asyncio.gather(*(self.play(ctx, branch) for branch in body))
            elif kind == "wait":
                await ctx.receive("go")
            elif kind == "call":
                result = await ctx.call(self.job, body)
            elif kind == "map":
                (result,) = await ctx.map(self.job, [body])
            elif kind == "start":
                await ctx.start(self.job, body)
            elif kind == "emit":
                await ctx.emit("done", body)
            elif kind == "compensate":
                ctx.compensate(self.refund, body)
            else:
                result = await ctx.step(self.code_of(kind, ctx.run_id), body)
            if result not in (body, [body]):
                self.mistakes.append(f"another one's result: {body} got {result}")

    def hear(self, report):
        run = format_id(report.run)
        for post in report.posts:
            labels = re.findall(r"<\d+\.\d+>", repr(post))
            self.work[run] += labels
            if isinstance(post, StreamAppend):
                self.effects.update(labels)
        if report.next == NextRunAction.RELEASE and report.output:
            self.blocks += 1
            if self.work[run]:
                self.mistakes.append(f"effects before a block: {self.work[run]} {report.output}")
        if report.next != NextRunAction.GO_ON:
            self.work.pop(run, None)


async def deploy(turn, *, is_checked, cache="off"):
    """Returns the world after deploys and rollbacks, and the runs that have not completed."""
    seeds, rng = range(RUNS * turn, RUNS * (turn + 1)), Random(turn)
    world = World(seeds, is_checked=is_checked, cache=cache)
    async with ClockedNode() as node:
        client = node.client()
        gateway = client.runs._gateway
        write = gateway.write

        def listening(body, slot):
            if isinstance(body, RunTaskReport):
                world.hear(body)
            return write(body, slot)

        gateway.write = listening
        await client.new_worker(world.jobs).announce()
        runs = await asyncio.gather(*(client.start(world.versions[0], seed) for seed in seeds))
        chosen, counts, workers = Counter(), {}, CachingWorkers(client, world.versions)

        async def round_of(choose):
            tasks = await take(client, "flow", workers.labels)
            await asyncio.gather(*(workers.serve(choose(task), task) for task in tasks))
            await serve_ready(client, world.job)
            states = await asyncio.gather(*(run.status() for run in runs))
            waiting = [run for run, it in zip(runs, states, strict=True) if it.state == "waiting"]
            await asyncio.gather(*(run.send("go") for run in waiting))
            await node.clock.jump("2h")
            return [each for each in states if not each.ended]

        def in_turn(task):
            """The version that has served the run stays until it blocks it."""
            chosen[task.run] += counts.get(task.run) == task.step_count
            counts[task.run] = task.step_count
            return world.versions[chosen[task.run] % VERSIONS]

        # Two versions side by side: three deploys, and a rollback of each.
        for live in (0, 0), (0, 1), (1, 2), (2, 3), (3, 2), (2, 1), (1, 0):
            await round_of(lambda _, live=live: world.versions[rng.choice(live)])
        for _ in range(60):
            if not await round_of(in_turn) or world.mistakes:
                break
        await workers.close()
        details = await asyncio.gather(*(run.details() for run in runs))
    world.mistakes += [f"ran again: {label}" for label, n in world.effects.items() if n > 1]
    return world, [each for each in details if each.status.state != "completed"]


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level("CRITICAL", "flo.worker")


@pytest.mark.parametrize(
    "turn", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 40))]
)
async def test_no_edit_repeats_or_undoes_work(turn):
    world, unfinished = await deploy(turn, is_checked=True)
    assert world.mistakes == []
    assert unfinished == []
    assert world.blocks, "no edit has met a stored step"


@pytest.mark.parametrize(
    "turn", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 40))]
)
@pytest.mark.extended
async def test_a_cache_changes_no_result(turn, monkeypatch):
    plain, _ = await deploy(turn, is_checked=True)
    for cache in ("on", "evicting"):
        adopted = watch_caches(monkeypatch, cache, turn)
        world, unfinished = await deploy(turn, is_checked=True, cache=cache)
        assert (world.mistakes, unfinished) == ([], [])
        assert (world.effects, world.blocks) == (plain.effects, plain.blocks)
        assert set(adopted) == {False, True}
        monkeypatch.undo()


async def test_the_edits_do_harm_without_the_comparison():
    world, _ = await deploy(0, is_checked=False)
    assert {"ran again", "another one's result"} <= {it.split(":")[0] for it in world.mistakes}
