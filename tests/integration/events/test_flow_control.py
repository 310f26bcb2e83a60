"""Concurrency, debounce and throttle, with the moved clock."""

import asyncio
from dataclasses import dataclass

from flo import App, Context, RetryAfterError
from flo.functions._history.reasons import reasons


@dataclass
class Job:
    user: str
    number: int = 0


async def test_concurrency_counts_for_each_key_also_while_runs_sleep(node, client, app):
    @app.function(on="job", concurrency=2, key="user")
    async def work(ctx: Context, job: Job) -> None:
        await ctx.sleep("1h")

    await node.serve(app).announce()
    runs = [client.runs.get((await client.emit("job", Job(user))).runs["work"]) for user in "aaab"]
    await node.clock.advance("30m")
    states = [(await run.status()).state for run in runs]
    assert states == ["waiting", "waiting", "delayed", "waiting"]
    assert "concurrency" in reasons(await runs[2].details())[0]
    await node.clock.advance("1h")
    states = [(await run.status()).state for run in runs]
    assert states == ["completed", "completed", "waiting", "completed"]


async def test_debounce_runs_the_last_one_and_no_later_than_its_longest_wait(node, client, app):
    done = []

    @app.function(debounce=("1h", "150m"), key="user")
    async def work(job: Job) -> None:
        done.append((job.user, job.number))

    node.serve(app)
    await client.start(work, Job("b"))
    for number in range(5):
        await client.start(work, Job("a", number))
        await node.clock.advance("40m")
    assert done == [("b", 0), ("a", 3)]
    await node.clock.advance("30m")
    assert done[2:] == [("a", 4)]
    assert len(await client.runs.list(states=["cancelled"])) == 3


async def test_throttle_spaces_runs_evenly(node, client, app):
    done = []
    work = app.function(name="work", throttle=(4, "4h"))(lambda number: done.append(number))
    node.serve(app)
    for number in range(4):
        await client.start(work, number)
    await node.clock.advance("90m")
    assert done == [0, 1]
    await node.clock.advance("2h")
    assert done == [0, 1, 2, 3]


async def test_runs_that_await_approval_can_free_their_slots(node, client, app):
    @app.function(concurrency=1, release_waiting=True)
    async def approve(ctx: Context) -> str:
        return await ctx.receive("approval", str)

    node.serve(app)
    runs = [await client.start(approve) for _ in range(3)]
    await node.clock.advance("1m")
    assert [(await run.status()).state for run in runs] == ["waiting"] * 3
    await runs[2].send("approval", "yes")
    assert await runs[2].result(30) == "yes"


async def test_failing_jobs_do_not_stop_the_others(node, client):
    app = App(edition=2)

    @app.function(concurrency=2, backoff=("1h", "1h"))
    async def divide(number: int) -> float:
        return 1 / number

    node.serve(app)
    runs = [await client.start(divide, number) for number in (0, 0, 4)]
    assert await runs[-1].result(30) == 0.25
    (listed,) = await client.runs.functions()
    assert listed.limits == {"concurrency": 2, "release_waiting": True}


async def test_a_throttle_can_count_the_retries_of_a_step(node, client, app):
    tries = []

    def ask() -> None:
        tries.append(len(tries))
        raise RetryAfterError("1s")

    @app.function(throttle=(1, "1h"), throttle_retries=True)
    async def work(ctx: Context) -> None:
        await ctx.step(ask)

    node.serve(app)
    await client.start(work)
    await node.clock.advance("150m")
    assert tries == [0, 1, 2]


async def test_it_counts_each_retry_of_parallel_steps(node, client, app):
    tries = []

    async def ask(name: str) -> None:
        tries.append(name)
        raise RetryAfterError("1ms")

    async def outlast_pauses() -> None:
        while all(it.status != "elapsed" for it in (await run.details()).steps):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    @app.function(throttle=(1, "1h"), throttle_retries=True)
    async def work(ctx: Context) -> None:
        await asyncio.gather(ctx.step(ask, "a"), ctx.step(ask, "b"), ctx.step(outlast_pauses))

    run = await client.start(work)
    node.serve(app)
    await node.clock.advance("30m")
    assert tries == ["a", "b"]
    for count in (3, 4, 5):
        await node.clock.advance("1h")
        assert len(tries) == count
