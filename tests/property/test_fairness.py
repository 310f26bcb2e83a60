"""At equal priority no backlog starves another function, and priorities keep their order."""

import asyncio
from collections import deque
from itertools import islice, pairwise
from random import Random

import pytest

from cluster.testing import ClockedNode
from flo import ActionInvokeOptions, App
from flo._worker import priorities, rotation
from flo.functions._runtime.worker import loop
from tests.support.cases import for_each
from tests.support.waiting import until


@for_each(range(100))
def test_a_ready_function_waits_for_a_bounded_number_of_takes(seed):
    """Against a model of a partition. Other partitions win some seats, never two in a row."""
    random = Random(seed)
    names = range(random.randint(2, 6))
    turns, ready = rotation.FunctionRoundRobin(names), {name: deque() for name in names}
    limit, take_s = random.randint(1, 4), random.choice([0.1, 5])
    is_cut = random.random() < 0.2  # Large runs fill each response before its limit.
    most = (2 * len(names) + 2) * (17 if is_cut else 4 + rotation.IDLE_S / take_s)
    since, has_lost = {}, False
    ready[0].extend([0] * 10_000)
    for number in range(1, int(3 * most)):
        if random.random() < 0.1:
            ready[random.choice(names)].extend([number] * random.choice([1, 1, 300]))
        since = {name: since.get(name, number) for name in names if ready[name]}
        assert number - min(since.values()) <= most
        now_s = number * take_s
        asked = turns.extra(now_s)
        heads = [(age, name) for name in asked or names for age in islice(ready[name], limit)]
        taken = [name for _, name in sorted(heads)[: 1 if is_cut else limit]]
        if asked:
            turns.note_extra(set(taken), now_s - take_s / 4, now_s, is_outranked=False)
        else:
            turns.note_usual(set(taken), is_full=len(taken) == limit)
        has_lost = not has_lost and not is_cut and random.random() < 0.3
        for name in taken:
            if has_lost:
                turns.note_given_back(name, was_extra=bool(asked))
            else:
                ready[name].popleft()
                since.pop(name, None)


async def order_of(runs, concurrency, *, job_s=0.0):
    """Starts the (function, priority) pairs, then a worker. Returns them as they began."""
    app, begun = App(edition=2), []

    async def job(number: int) -> None:
        begun.append(number)
        await asyncio.sleep(job_s)

    functions = {name: app.function(name=name)(job) for name in dict(runs)}
    async with ClockedNode() as node:
        client = node.client()
        for number, (name, priority) in enumerate(runs):
            await client.start(functions[name], number, priority=priority)
        node.serve(app, concurrency=concurrency)
        await until(lambda: len(begun) == len(runs))
    return [runs[number] for number in begun]


async def order_of_actions(runs, concurrency, *, job_s=0.0):
    begun = []

    async def handle(ctx):
        begun.append(int(ctx.input()))
        await asyncio.sleep(job_s)

    async with ClockedNode() as node:
        client = node.client()
        worker = client.new_action_worker(concurrency=concurrency)
        for name in dict(runs):
            await client.action.register(name)
            worker.register_action(name, handle)
        for number, (name, priority) in enumerate(runs):
            await client.action.invoke(name, b"%d" % number, ActionInvokeOptions(priority=priority))
        async with asyncio.TaskGroup() as tasks, worker:
            tasks.create_task(worker.start())
            await until(lambda: len(begun) == len(runs))
    return [runs[number] for number in begun]


WORKERS = [(order_of, 0), (order_of, 1), (order_of, 2), (order_of_actions, 3)]


@pytest.mark.parametrize(("order_of", "seed"), WORKERS)
@pytest.mark.extended(after=1)
async def test_a_worker_serves_the_others_during_a_backlog(order_of, seed, monkeypatch):
    # Jobs outlast the worker's patience, so partitions compete for each seat.
    monkeypatch.setattr(loop, "_PATIENCE_S", 0.002)
    monkeypatch.setattr(rotation, "IDLE_S", 0)
    random = Random(seed)
    backlogs = [(f"{{{tag}}}bulk", 10) for tag in "ab"[: random.randint(1, 2)] for _ in range(50)]
    others = [
        (f"{{{tag}}}other{n}", 10) for n, tag in enumerate(["a", "a", *random.sample("abcd", 3)])
    ]
    order = await order_of(backlogs + others, random.randint(1, 3), job_s=0.02)
    last = max(map(order.index, others))
    assert order[last:].count(backlogs[0]) > 10
    assert set(backlogs) <= set(order[: len(order) * 3 // 4])


@pytest.mark.parametrize(("order_of", "seed"), WORKERS[1:])
async def test_a_partition_hands_out_by_priority(order_of, seed, monkeypatch):
    monkeypatch.setattr(rotation, "IDLE_S", 0)
    monkeypatch.setattr(rotation, "OUTRANKED_S", 0)
    monkeypatch.setattr(priorities, "_READ_S", 60)
    random = Random(seed)
    runs = [(f"{{a}}{random.choice('xxxyz')}", random.choice([5, 10, 200])) for _ in range(40)]
    order = await order_of(runs, 1)
    assert all(one[1] >= other[1] for one, other in pairwise(order))
