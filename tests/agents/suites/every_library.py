"""What holds for all adapters."""

import asyncio
from datetime import date

import pytest
from pydantic import BaseModel

from flo import App, Context, ValidationError, current_run, sync, testing
from flo.agents import current_context
from tests.agents.suites.scripted import BUILDERS, answer_of, calling, recorded, suspended

pytestmark = pytest.mark.parametrize("build", BUILDERS)
either_way = pytest.mark.parametrize("stream", [False, True])


async def approve(order: int) -> str:
    """Waits for a person."""
    return await current_context().receive(f"order {order}", str, timeout="3d", default="late")


def double(number: int) -> int:
    """Blocks."""
    return 2 * number


@either_way
async def test_parallel_calls_execute_once_and_keep_their_results(build, stream):
    calls, turns = [], [asyncio.Event() for _ in range(4)]
    turns[3].set()

    async def look(number: int) -> str:
        """The last call ends first."""
        await turns[number + 1].wait()
        calls.append(number)
        turns[number].set()
        return f"saw {number}"

    def script(results):
        calls.append("model")
        looks = [("look", {"number": each}) for each in range(3)]
        return calling(*looks, ("double", {"number": 4}))(results)

    assert await answer_of(build(script, [look, double], stream=stream)) == "saw 0, saw 1, saw 2, 8"
    assert calls == ["model", 2, 1, 0, "model"]


@either_way
@pytest.mark.parametrize("cached_runs", [0, 10])
async def test_waiting_tools_suspend_the_run(build, stream, cached_runs, flo_node, caplog):
    script = calling(*[("approve", {"order": it}) for it in (1, 2)], ("double", {"number": 4}))
    ask = build(script, [approve, double], inline_tools=["approve"], stream=stream)
    app, trees = App("agents", edition=2), []

    @app.function(cached_runs=cached_runs)
    async def function(ctx: Context) -> str:
        try:
            return await ask("go")
        finally:
            trees.append(ctx._replay.tree)

    async with flo_node:
        flo_node.serve(app)
        run = await flo_node.client().start(function)
        await suspended(run)
        await run.send("order 2", "yes")
        await suspended(run)
        await flo_node.clock.advance("3d")
        assert await run.result(30) == "late, yes, 8"
        chunks = [each.data async for each in run.output() if each.type == "data"]
        assert "".join(chunks) == "late, yes, 8" * stream
        assert not [task for tree in trees for task in tree.branches]
    assert not [
        each for each in caplog.records if not each.name.startswith(("flo.node", "cluster"))
    ]


async def test_a_timeout_around_a_waiting_agent_is_durable(build):
    ask = build(calling(("approve", {"order": 1})), [approve], inline_tools=["approve"])

    async def limited(prompt):
        try:
            async with asyncio.timeout(3600):
                return await ask(prompt)
        except TimeoutError:
            return "timed out"

    assert await answer_of(limited) == "timed out"
    assert await answer_of(limited, messages={"order 1": "yes"}) == "yes"


@either_way
async def test_failed_calls_are_retried_alone(build, stream):
    calls = []

    def fail_once(name):
        calls.append(name)
        if current_run().attempt == 1:
            raise ConnectionError

    async def flaky() -> str:
        """Fails once."""
        fail_once("tool")
        return "worked"

    def script(results):
        fail_once("model")
        return calling(("flaky", {}))(results)

    assert await answer_of(build(script, [flaky], stream=stream)) == "worked"
    assert calls == ["model", "model", "tool", "tool", "model", "model"]


async def test_a_tool_without_attempts_fails_the_run(build):
    attempts = []

    async def broken() -> str:
        """Always fails."""
        attempts.append(current_run().attempt)
        raise OSError("no disk")

    record = await recorded(build(calling(("broken", {})), [broken]))
    assert attempts == [1, 2, 3]
    assert record.error.startswith("StepError: ")
    assert record.error.endswith("broken failed: OSError: no disk")


@pytest.mark.parametrize(("status", "count"), [(401, 1), (429, 3), (503, 3)])
async def test_a_rejected_request_is_not_repeated(build, status, count):
    attempts = []

    def script(_results):
        attempts.append(current_run().attempt)
        error = RuntimeError("says the provider")
        error.status_code, error.headers = status, {"retry-after": "7"}
        raise error

    record = await recorded(build(script))
    assert len(attempts) == count
    assert "RuntimeError: says the provider" in record.error
    assert ("retry after 7 s" in record.error) is (count > 1)


class Trip(BaseModel):
    city: str
    day: date


@either_way
async def test_structured_output_keeps_its_type(build, stream):
    ask = build(lambda _: '{"city": "Oslo", "day": "2030-01-02"}', output=Trip, stream=stream)
    assert await answer_of(ask) == repr(Trip(city="Oslo", day=date(2030, 1, 2)))


@either_way
async def test_an_agent_also_runs_without_flo_and_inside_a_step(build, stream):
    ask = build(calling(("double", {"number": 4})), [double], stream=stream)
    assert await ask("go") == "8"
    record = await recorded(lambda prompt: current_context().step(ask, prompt))
    assert (record.output, [each.name for each in record.steps]) == ("8", ["ask", "sleep"])


async def test_agents_run_in_parallel_and_inside_an_inline_tool(build):
    inner = build(calling(("double", {"number": 4})), [double])

    async def delegate() -> str:
        """Asks another agent."""
        return await inner("go")

    outer = build(calling(("delegate", {})), [delegate], inline_tools=["delegate"])
    record = await recorded(lambda prompt: asyncio.gather(outer(prompt), inner(prompt)))
    assert record.output == "['8', '8']"
    assert [each.kind for each in record.steps].count("step") == 8


async def test_mistakes_name_their_remedy(build):
    record = await recorded(build(calling(("approve", {"order": 1})), [approve]))
    assert "name this tool in inline_tools" in record.error
    for wrong in ("approve", [approve]):
        with pytest.raises(ValidationError, match="a list of tool names"):
            build(calling(), inline_tools=wrong)

    @App("agents", edition=2).function
    def blocking(ctx: sync.Context) -> str:
        return asyncio.run(build(lambda _: "hello")("go"))

    assert "await it in an `async def` function" in (await testing.record(blocking)).error
