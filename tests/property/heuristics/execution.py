"""Executes a program in virtual time. Other Pythons and released workers serve this module in
a process of their own, so it uses only what all releases have."""

import asyncio
import json
import logging
import pickle
import re
import sys
import warnings
from contextlib import ExitStack, contextmanager, suppress
from copy import deepcopy
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from cluster.levels import NEWEST
from flo import App, Context, FloError
from flo.functions.run import Run
from flo.wire.messages.run import RunTaskPoll
from tests.property.sagas.world import World, simulate

_END_S = 120


class Shop:
    """The world outside the run, which outlasts a deploy."""

    def __init__(self, outcome):
        self._outcome, self._seats = outcome, {}

    async def effect(self, label, seen):
        await asyncio.sleep(0.1)
        self._outcome.effects.append((str(label), repr(seen)))
        return label

    async def hang_once(self, number):
        if number not in self._outcome.hung:
            self._outcome.hung.add(number)
            await asyncio.sleep(999)
        return 1

    def seats(self, number):
        """Taken until the part has had its effect."""
        is_free = str(number) in dict(self._outcome.effects)
        return self._seats.setdefault((number, is_free), asyncio.Semaphore(99 * is_free))


@contextmanager
def _replaced(**answers):
    """In every module of the runtime that has these names."""
    modules = [it for name, it in sys.modules.items() if name.startswith("flo.functions._runtime")]
    with ExitStack() as stack:
        for name, answer in answers.items():
            users = [each for each in modules if hasattr(each, name)]
            assert users, f"the runtime has no {name}"
            for each in users:
                stack.enter_context(patch.object(each, name, answer))
        yield


def _exposed():
    return _replaced(exposed_among=lambda targets, *_: (set(targets), 0))


def _opaque():
    """asyncio tells nothing about its tasks, so all that a task awaits counts as exposed."""
    return _replaced(
        awaited_by=lambda task: task,
        parts_of=lambda _: None,
        joined_by=lambda _: None,
        has_failed=lambda _: False,
    )


@contextmanager
def _wrappers():
    """As OpenTelemetry's instrumentation of asyncio."""

    async def trace_coroutine(work):
        return await work

    def traced(call):
        def wrap(each):
            return trace_coroutine(each) if asyncio.iscoroutine(each) else each

        return lambda *args, **options: call(*map(wrap, args), **options)

    places = [(asyncio, name) for name in ("create_task", "ensure_future", "gather", "wait_for")]
    with ExitStack() as stack:
        for owner, name in [*places, (asyncio.TaskGroup, "create_task")]:
            stack.enter_context(patch.object(owner, name, traced(getattr(owner, name))))
        yield


@contextmanager
def _factory():
    """As Sentry's integration of asyncio."""

    async def with_span(work):
        return await work

    asyncio.get_running_loop().set_task_factory(
        lambda loop, work, **options: asyncio.Task(with_span(work), loop=loop, **options)
    )
    yield


SETTINGS = {
    "plain": ExitStack,
    "renamed": ExitStack,
    "exposed": _exposed,
    "opaque": _opaque,
    "impatient": lambda: _replaced(CATCH_UP_S=0, _CATCH_UP_IDLE_S=0),
    "wrappers": _wrappers,
    "factory": _factory,
}


def execute(program, setting="plain", until_s=None, earlier=None):
    """`program` is a `Program.plan`. The worker stops at `until_s`, and a later call continues
    from that outcome, `earlier`."""
    new = {"effects": [], "hung": set(), "executions": 0, "errors": [], "sent": 0, "now_s": 1}
    outcome = SimpleNamespace(**deepcopy(earlier or new))

    async def main():
        await asyncio.sleep(outcome.now_s - 1)
        with SETTINGS[setting]():
            await _play(SimpleNamespace(**program), outcome, setting, until_s or _END_S)

    simulate(main(), Random(program["seed"] + outcome.now_s))
    return vars(outcome)


def _app_of(program, outcome, setting):
    app = App("shop", edition=program.edition)
    names, source = {"__name__": "program", "app": app, "shop": Shop(outcome)}, program.source
    if setting == "renamed":  # As by a new version of a library.
        for name in ("part", "work", "limited", "ask"):
            source = re.sub(rf"\b{name}(?=\d*\b)", f"new_{name}", source)
    exec(source, names)

    @app.function(**program.options)
    async def order(ctx: Context) -> list[int]:
        outcome.executions += 1
        return await names["main"](ctx)

    return app, order


async def _play(program, outcome, setting, until_s):
    app, function = _app_of(program, outcome, setting)
    world = World(Random(program.seed), app, lambda: 0.1, getattr(outcome, "level", NEWEST))
    if hasattr(outcome, "logs"):
        for partition, log in zip(world.partitions, outcome.logs, strict=True):
            partition.log = log
            while (done := partition.replica.applied_index) < len(log):
                partition.replica.apply(log[done:], len(log))
            world.enter(partition)
        run = Run(world.client, outcome.run, function._result, existed=True)
    else:
        run = await world.start(function)

    async def send():
        for at_s, name, value in sorted(program.messages, key=lambda it: it[0])[outcome.sent :]:
            if at_s >= until_s:
                return
            await asyncio.sleep(1 + at_s - world.loop.time())
            with suppress(FloError):  # The run has ended.
                await run.send(name, value)
            outcome.sent += 1

    sending = asyncio.create_task(send())
    while not ((status := await run.status()).ended or status.blocked):
        if (left_s := 1 + until_s - world.loop.time()) <= 0:
            break
        await asyncio.sleep(min(left_s, 2))
    if until_s < _END_S:
        await sending
        await _stop(world.worker)
    status, details = await run.status(), await run.details()
    world.worker.kill()
    # The status shows no block while a worker tries the run again.
    blocks = [it.detail for it in details.notes if it.kind == "blocked"]
    outcome.state = status.state if status.ended else "blocked" if blocks else "open"
    outcome.result = json.loads(details.output) if status.state == "completed" else None
    outcome.reason, outcome.run = status.error or blocks[-1:], run._run
    outcome.steps = [f"{it.id} {it.status} {it.output[:60]}" for it in details.steps]
    outcome.errors += map(repr, world.errors)
    outcome.now_s, outcome.level = world.loop.time(), world.partitions[0].replica.level
    outcome.logs = [each.log for each in world.partitions] if until_s < _END_S else None


async def _stop(worker):
    """Takes no further task, and lets the running steps end."""
    write = worker._gateway.write
    worker._gateway.write = lambda body, slot: (
        asyncio.Future() if isinstance(body, RunTaskPoll) else write(body, slot)
    )
    worker.stop()
    await asyncio.sleep(0.1)
    if worker._working:
        await asyncio.wait(worker._working, timeout=60)


def quieten():
    logging.disable(logging.CRITICAL)
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")


if __name__ == "__main__":
    quieten()
    with suppress(EOFError):
        while True:
            pickle.dump(execute(*pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
            sys.stdout.flush()
