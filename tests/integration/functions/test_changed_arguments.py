"""An edited prompt changes the arguments of every step of an agent: the ways to go on."""

import asyncio
import json

import pytest
from click.testing import CliRunner

from flo import App, Context, NotFoundError
from flo.cli import main
from flo.functions.run_types import BulkResult
from tests.integration.kit import eventually
from tests.support.deploys import serve, serve_ready, take

asked = []


async def model(history: list[str], temperature: float = 0, **more) -> str:
    asked.append(len(history))
    return "an answer"


async def other_model(history: list[str], temperature: float = 0) -> str:
    raise AssertionError


other_model.__name__ = "model"


def agent_of(prompt, *, turns=3, last=model, options=None, keywords=None, **settings):
    """It takes its turns and waits, twice."""

    async def agent(ctx: Context) -> int:
        history, steps = [prompt], ctx.options(**options or {})
        for _ in range(2):
            for turn in range(turns):
                code = last if turn == turns - 1 else model
                history.append(await steps.step(code, history, **keywords or {"temperature": 1}))
            await ctx.receive("go")
        return len(history)

    return App("chat", edition=2).function(**settings)(agent)


@pytest.fixture
def begun(client):
    async def begun(agent, count=1):
        """Runs that have taken their first turns, and are ready."""
        runs = [await client.start(agent) for _ in range(count)]
        await serve_ready(client, agent)
        for run in runs:
            await run.send("go")
        asked.clear()
        return runs

    return begun


async def test_one_accept_covers_the_stored_steps_and_no_later_one(client, begun):
    (run,) = await begun(agent_of("Be helpfull.", turns=30))
    assert not await run.accept_arguments()
    fixed = agent_of("Be helpful.", turns=30)
    await serve_ready(client, fixed)
    assert f"`flo run accept {run.id} --arguments`" in (await run.status()).blocked
    assert await run.accept_arguments(dry_run=True)
    assert (await run.status()).blocked
    assert await run.accept_arguments("a typo")
    assert not await run.accept_arguments()
    await serve_ready(client, fixed)
    assert asked == list(range(31, 61))
    await run.send("go")
    await serve_ready(client, agent_of("Be brief.", turns=30))
    assert "(step:model#31 " in (await run.status()).blocked
    assert await run.accept_arguments()
    await serve_ready(client, agent_of("Be brief.", turns=30))
    assert (await run.result(), len(asked)) == (61, 30)
    assert "a typo" in [entry.reason for entry in await run.history()]


async def test_it_covers_what_the_old_code_has_added_since_the_first_block(client, begun):
    (run,) = await begun(agent_of("old"))
    for prompt in "new", "new", "old":
        await serve_ready(client, agent_of(prompt))
        await run.resume()
    await run.send("go")
    await serve_ready(client, agent_of("new"))
    assert [step.name for step in (await run.details()).steps].count("accept arguments") == 2
    assert await run.accept_arguments()
    await serve_ready(client, agent_of("new"))
    assert await run.result() == 7


@pytest.mark.parametrize("settings", [{}, {"compare_arguments": False}])
async def test_other_code_still_blocks(client, begun, settings):
    (run,) = await begun(agent_of("old"))
    new = agent_of("new", last=other_model, **settings)
    await serve_ready(client, new)
    assert await run.accept_arguments() == (not settings)
    await serve_ready(client, new)
    reason = (await run.status()).blocked
    assert "other_model instead" in reason
    assert "--arguments" not in reason
    assert not await run.accept_arguments()


async def test_all_blocked_runs_of_a_function(client, begun):
    runs = await begun(agent_of("old"), 5)
    misfit, tried, *others, _running = await take(client, "agent")
    await serve(client, agent_of("old", last=other_model), misfit)
    for task in tried, *others:
        await serve(client, agent_of("new"), task)
    await runs[1].resume()
    assert await client.runs.accept_arguments("agent", dry_run=True) == BulkResult(4, 0, 1)
    assert await client.runs.accept_arguments("agent", reason="a typo") == BulkResult(4, 3, 1)
    assert await client.runs.accept_arguments("agent") == BulkResult(1, 0, 1)
    await serve_ready(client, agent_of("new"))
    states = [(await run.status()).state for run in runs]
    assert states == ["delayed", "waiting", "waiting", "waiting", "running"]
    with pytest.raises(NotFoundError):
        await client.runs.accept_arguments("agnet")


@pytest.mark.parametrize(
    ("of_function", "of_step", "state"),
    [(False, None, "waiting"), (True, False, "waiting"), (False, True, "delayed")],
)
async def test_a_function_or_a_step_opts_out(client, begun, of_function, of_step, state):
    (run,) = await begun(agent_of("old"))
    options = {"compare_arguments": of_step}
    await serve_ready(client, agent_of("new", compare_arguments=of_function, options=options))
    assert (await run.status()).state == state
    assert asked == ([4, 5, 6] if state == "waiting" else [])


async def test_a_map_opts_out(client):
    job = App("jobs", edition=2).function(name="job")(lambda value: value)

    def mapping(value):
        async def agent(ctx: Context) -> list[str]:
            return await ctx.options(compare_arguments=False).map(job, [value])

        return App("chat", edition=2).function(agent)

    run = await client.start(mapping("old"))
    for function in mapping("old"), job:
        await serve_ready(client, function)
    await eventually("the child's result arrives", lambda: serve_ready(client, mapping("new")))
    assert (await run.status()).state == "completed"
    assert await run.result() == ["old"]


@pytest.mark.parametrize(
    ("prompt", "keywords", "said"),
    [
        ("new", {"temperature": 1, "user": "a"}, "(changed: history)"),
        ("old", {"temperature": 2, "user": "b"}, "(changed: temperature, user)"),
        ("old", {"temperature": 1, "seed": 7, "user": "a"}, "(changed: seed; more than before)"),
        ("old", {"temperature": 1}, "(fewer than before)"),
    ],
)
async def test_the_reason_names_the_argument(client, begun, prompt, keywords, said):
    (run,) = await begun(agent_of("old", keywords={"temperature": 1, "user": "a"}))
    await serve_ready(client, agent_of(prompt, keywords=keywords))
    assert f"with other arguments {said}. " in (await run.status()).blocked


async def test_the_commands(node, client, begun):
    async def flo(*arguments):
        given = ["--host", node.endpoint, *arguments]
        ran = await asyncio.to_thread(CliRunner().invoke, main, given)
        return ran.exit_code, (ran.stdout or ran.stderr).strip()

    async def accept(*arguments):
        return await flo("run", "accept", *arguments)

    run, *_ = await begun(agent_of("old"), 3)
    await serve_ready(client, agent_of("new"))
    done = "changed arguments for all stored steps"
    assert await accept(run.id, "--arguments", "--dry-run") == (0, f"would accept {done}")
    assert await accept(run.id, "--arguments") == (0, f"accepted {done}")
    code, text = await accept(run.id, "--arguments")
    assert (code, "flo run show" in text) == (1, True)
    for_all = "--function", "agent", "--arguments"
    assert await accept(*for_all, "--dry-run") == (0, "would accept changed arguments in 2 runs")
    _, text = await flo("--format", "json", "run", "accept", *for_all)
    assert json.loads(text) == {"matched": 2, "changed": 2, "skipped": 0, "dry_run": False}
    mistakes = (), (run.id,), (run.id, "0", "--arguments"), (run.id, "0", "--dry-run")
    for mistake in (*mistakes, for_all[:2], (run.id, *for_all)):
        assert (await accept(*mistake))[0] == 2


OLD_WORKER = """
import asyncio, sys
import flo

async def model(history, temperature=0):
    return "an answer"

def app_with(prompt):
    app = flo.App("chat", edition=2)

    @app.function
    async def agent(ctx: flo.Context) -> None:
        history = [prompt]
        for _ in range(2):
            for _ in range(210):
                history.append(await ctx.step(model, history, temperature=1))
                if len(history) == 207:
                    await ctx.checkpoint()
            await ctx.receive("go")

    return app

async def main():
    async with flo.FloClient(sys.argv[1]) as client:
        run = client.runs.get(sys.argv[2])
        for prompt, state in ("new", "delayed"), ("old", "waiting"):
            await run.resume()
            async with client.new_worker(app_with(prompt)) as worker:
                working = asyncio.create_task(worker.start())
                while (status := await run.status()).state != state:
                    await asyncio.sleep(0.02)
                print(status.step_count, "with other arguments. " in (status.blocked or ""))
            await working

asyncio.run(main())
"""


async def test_a_worker_of_0_17_compares_and_keeps_the_marks(node, client, begun, release_0_17):
    async def agent(ctx: Context) -> None:
        history, steps = ["old"], ctx.options(name="model")
        for half in range(2):
            for turn in range(210):
                temperature = 2 if (half, turn) == changed else 1
                history.append(await steps.step(model, history, temperature))
                if turn == 205 and not half:
                    await ctx.checkpoint()
            await ctx.receive("go")

    changed, function = None, App("chat", edition=2).function(agent)
    (run,) = await begun(function)
    ran = await asyncio.to_thread(release_0_17.python, "-c", OLD_WORKER, node.endpoint, run.id)
    assert ran.stdout.splitlines() == ["213 True", "424 False"], ran.stderr
    await run.send("go")
    named = " (changed: temperature). "
    for changed, said in ((0, 3), named), ((0, 208), named), ((1, 3), ". "):  # noqa: B007
        await run.resume()
        await serve_ready(client, function)
        assert f"with other arguments{said}" in (await run.status()).blocked
