"""Random programs that receive messages, and the order in which they must see them.

The rule: whenever all tasks rest, the earliest message that one of them awaits arrives.
`python -m tests.property.message_programs FIRST COUNT` tries seeds.
"""

import asyncio
import json
import logging
import sys
from contextlib import suppress
from random import Random

from flo import App, Context
from tests.property.sagas.world import World, simulate

TIMEOUT_S = 300
WAITS = ("first", "sleep", "timeout", "asyncio.timeout", "asyncio.wait")
HANDLERS = ("none", "none", "step", "two steps", "task", "queue")
SENDERS = ("one at a time", "before the start", "during an outage", "around an import")


def work():
    pass


class Program:
    """Each listener cycles through sets of names, so some messages are not awaited for a while."""

    def __init__(self, rng):
        names = list("abcdef")
        self.listeners = []
        for own in [names[at::count] for count in [rng.randint(1, 3)] for at in range(count)]:
            handler = rng.choice(HANDLERS)
            # A message that was passed over holds back nothing while steps execute.
            turns = rng.randint(1, 2) if handler == "none" else 1
            cycle = [rng.sample(own, rng.randint(1, len(own))) for _ in range(turns)]
            self.listeners.append((cycle, rng.choice(WAITS), handler))
        self.has_ticker, self.is_awake = rng.random() < 0.3, rng.random() < 0.2
        sent = rng.choices([*names, *names, "next", "junk"], k=rng.randint(3, 14))
        self.messages = [[name, at] for at, name in enumerate([*sent, "end"])]
        self.app = App("shop", edition=2)
        options = {"attempts": 9, "backoff": 0.3, "lease": 6, "cached_runs": rng.choice((0, 10))}

        @self.app.function(name="main", **options)
        async def main(ctx: Context, log: list) -> list:
            return await self._main(ctx, list(log))

        self.main = main

    def expected(self):
        log, unread, turns = [], list(self.messages), [0] * len(self.listeners)
        while True:
            awaited = {"next": None, "end": None}
            for at, (cycle, *_) in enumerate(self.listeners):
                awaited |= dict.fromkeys(cycle[turns[at] % len(cycle)], at)
            name, number = unread.pop([it[0] in awaited for it in unread].index(True))
            if name == "end":
                return log
            if name == "next":
                turns = [0] * len(turns)
            else:
                turns[awaited[name]] += 1
                log += [f"got {name}{number}", f"did {name}{number}"]

    async def _main(self, ctx, log):
        tasks = [asyncio.create_task(self._listen(ctx, log, *each)) for each in self.listeners]
        if self.has_ticker:
            tasks.append(asyncio.create_task(self._tick(ctx)))
        if self.is_awake:
            tasks.append(asyncio.create_task(asyncio.sleep(1e6)))
        name, _ = await ctx.first(ctx.receive("next"), ctx.receive("end"))
        for task in tasks:
            task.cancel()
        return log if name == "end" else await ctx.continue_as_new(log)

    async def _tick(self, ctx):
        while True:
            await ctx.sleep(TIMEOUT_S / 3)

    async def _listen(self, ctx, log, cycle, wait, handler):
        queue, tasks = asyncio.Queue(), []

        async def handle(text):
            for _ in range({"none": 0, "two steps": 2}.get(handler, 1)):
                await ctx.step(work)
            log.append(f"did {text}")

        async def consume():
            while True:
                await handle(await queue.get())

        if handler == "queue":
            tasks.append(asyncio.create_task(consume()))
        for turn in range(100):
            message = await self._receive(ctx, cycle[turn % len(cycle)], wait)
            text = "{}{}".format(*message or ("a timeout", ""))
            log.append(f"got {text}")
            if handler == "queue":
                queue.put_nowait(text)
            elif handler == "task":
                tasks.append(asyncio.create_task(handle(text)))
            else:
                await handle(text)

    async def _receive(self, ctx, names, wait):
        timeout = TIMEOUT_S if wait == "timeout" else None
        rivals = [ctx.receive(name, timeout=timeout, default=None) for name in names]
        if wait == "sleep":
            rivals.insert(0, ctx.sleep(TIMEOUT_S))
        if wait == "asyncio.wait":
            tasks = list(map(asyncio.ensure_future, rivals))
            done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in losers:
                task.cancel()
            return done.pop().result()
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S if wait == "asyncio.timeout" else None):
                return await (ctx.first(*rivals) if len(rivals) > 1 else rivals[0])


async def play(program, rng, sender):
    """Returns the program's log."""
    world = World(rng, program.app, lambda: rng.choice((0.001, 0.03, 0.4)))
    if sender == "before the start":
        world.worker.kill()
    run = await world.start(program.main, [])
    await asyncio.sleep(2)
    is_live = sender == "one at a time"
    if not is_live:
        world.worker.kill()
    for message in program.messages:
        await run.send(message[0], message)
        await asyncio.sleep(15 if sender == "one at a time" else rng.choice((0, 0, 0.05, 0.3)))
    if not is_live:
        # A lost lease has ended by then, and an outage may outlast all timeouts.
        await asyncio.sleep(rng.choice((10, 2 * TIMEOUT_S)))
        if sender == "around an import":
            world.move()
        world.crashes = {2 * world.reports + rng.randrange(2, 60) for _ in range(rng.randrange(3))}
        world.crash()
    status = await world.end_of(run)
    world.worker.kill()
    for partition in world.partitions:
        partition.audit()
    assert not world.errors
    return (
        json.loads((await run.details()).output) if status.state == "completed" else [str(status)]
    )


def breach_of(seed):
    program = Program(rng := Random(seed))
    for sender in (SENDERS[0], rng.choice(SENDERS[1:])):
        log, expected = simulate(play(program, rng, sender), rng), program.expected()
        while log and "timeout" in log[-1]:  # After the last message they are due.
            log.pop()
        if sender != "one at a time":  # A message may come while another one is being handled.
            log, expected = ([it for it in each if "got" in it] for each in (log, expected))
        if log != expected:
            return f"seed {seed}, sent {sender}: {log}, not {expected}; {vars(program)}"
    return None


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    first, count = map(int, sys.argv[1:])
    breaches = list(filter(None, map(breach_of, range(first, first + count))))
    print(*breaches, f"{len(breaches)} of {count} programs break the rule", sep="\n")  # noqa: T201
    sys.exit(bool(breaches))
