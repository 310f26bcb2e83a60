"""Runs one random program, and compares what its executions have seen: first, cached, replayed."""

import asyncio
from itertools import count
from math import inf
from random import Random

from flo import App, Context, StepError
from flo.functions._runtime.durable.branches import current
from tests.property.sagas.asyncio_programs import TracedProgram
from tests.property.sagas.bank import Bank
from tests.property.sagas.programs import SECONDS
from tests.property.sagas.trial import NAMES
from tests.property.sagas.world import World, simulate


def note(trace, value):
    if not current.get().tree.is_closed:
        trace.append(value)


class ReplayTrial:
    forms = ()

    def __init__(self, seed):
        rng = self.rng = Random(seed)
        self.source, self.bank = TracedProgram(rng).source, Bank()
        self.app, self.traces, self.breaches = App("shop", edition=2), [], []
        self.limits = {"cached_runs": rng.choice((0, 10))}
        self.crashes = {rng.randrange(2, 40) for _ in range(rng.choice((0, 0, 1, 2)))}
        jobs = {"attempts": 9, "backoff": 0.3, "lease": 6}
        names = {**NAMES, "app": self.app, "bank": self.bank, "jobs": jobs, "note": note}
        exec(self.source, names)

        @self.app.function(**jobs, **self.limits)
        async def traced(ctx: Context) -> None:
            trace = []
            self.traces.append((ctx._replay.journal, trace))
            try:
                await names["main"](ctx, trace)
            except* StepError:
                note(trace, "failed")
            await ctx.step(len, repr(trace))
            self.is_done.set()
            await ctx.receive("end")

        simulate(self._play(traced), rng)

    async def _play(self, function):
        world = World(self.rng, self.app, lambda: self.rng.choice(SECONDS))
        world.crashes, self.is_done, lost = self.crashes, asyncio.Event(), set()
        crash = world.crash

        def note_crash():
            lost.update(each._journal for each in world.worker._working.values())
            crash()

        world.crash = note_crash
        run = await world.start(function)
        for number in count():
            await asyncio.sleep(self.rng.choice(SECONDS))
            host = world.worker._host
            if world.loop.time() - host.awake._since.get(run._run, inf) > host.quiet_s + 1:
                self.breaches.append("a waiting run is not suspended")
            status = await run.status()
            if status.blocked or status.ended or self.is_done.is_set() or number > 300:
                break
            await run.send("message", number)
        if not (status.blocked or status.ended):
            await asyncio.sleep(1)
            world.crash()  # The last execution is a replay.
            await run.send("end")
            await asyncio.sleep(30)
        status, self.details = await run.status(), await run.details()
        world.worker.kill()
        self.ends, self.bank.log = [status.state], [trace for _, trace in self.traces]
        self.breaches += map(repr, world.errors)
        if status.state != "completed" or any(it.kind == "blocked" for it in self.details.notes):
            self.breaches.append(f"the run is {status.state}: {status.blocked or status.error}")
        last = self.traces[-1][1]
        if any(it != last[: len(it)] for journal, it in self.traces if journal not in lost):
            self.breaches.append("an execution has seen something else than the last one")
