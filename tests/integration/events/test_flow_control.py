"""Concurrency, debounce and throttle, with the moved clock."""

from dataclasses import dataclass

from flo import Context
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
