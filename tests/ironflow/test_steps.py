"""The steps and sagas of the official worker."""

import asyncio
import time
from datetime import UTC, datetime, timedelta

import pytest
from ironflow.rpc import v1
from ironflow.worker import InvokeError, NonRetryableError, function

from tests.ironflow.kit import QUICK

GO = [{"event": "go"}]


async def test_steps_run_once_and_the_code_between_them_again(sdk):
    ran, begun = [], []

    @function(id="f", triggers=GO)
    async def sleeper(ctx):
        begun.append(time.time())
        found = [await ctx.step.run("a:b\\", lambda n=n: ran.append(n) or n) for n in range(2)]
        await ctx.step.sleep("na:p", "0.2s")
        await ctx.step.sleep_until("date", datetime.now(UTC) + timedelta(milliseconds=200))
        return found

    run = await sdk.once(sleeper)
    assert (run["output"], ran, len(begun) >= 3) == ([0, 1], [0, 1], True)
    assert begun[-1] - begun[0] >= 0.35
    ids = [each["stepId"].removeprefix(run["id"]) for each in await sdk.steps(run["id"])]
    assert ids == [r":a\:b\\:0", r":a\:b\\:1", r":na\:p:0", ":date:0"]


@pytest.mark.parametrize("own", [None, "20ms"])
async def test_a_step_times_out(sdk, own):
    default = "1h" if own else "20ms"

    @function(id="f", triggers=GO, step_timeout=default, retry={"max_attempts": 2, **QUICK})
    async def hang(ctx):
        await ctx.step.run("hang", asyncio.Event().wait, timeout=own)

    run = await sdk.once(hang)
    assert (run["error"]["code"], run["error"]["retryable"], run["attempt"]) == (
        "STEP_TIMEOUT",
        True,
        2,
    )


async def test_a_wait_ends_with_the_first_later_event_that_matches(sdk):
    @function(id="f", triggers=GO)
    async def waiter(ctx):
        paid = await ctx.step.wait_for_event("a", event="paid", match="data.order")
        sent = await ctx.step.wait_for_event(
            "b", event="sent", match="metadata.by", match_value="air"
        )
        return [paid.id, paid.name, paid.data, paid.metadata, sent.data]

    async with sdk.worker(waiter):
        await sdk.emit("paid", {"order": 7, "when": "early"})
        run = await sdk.start("go", {"order": 7})
        await sdk.waits(run)
        await sdk.emit("paid", {"order": 8})
        right = await sdk.emit("paid", {"order": 7, "when": "now"}, metadata={"m": "x"})
        await sdk.emit("paid", {"order": 7, "when": "late"})
        await sdk.waits(run, 2)
        await sdk.emit("sent", "wrong", metadata={"by": "sea"})
        await sdk.emit("sent", "right", metadata={"by": "air"})
        output = await sdk.output(run)
    assert output == [right.event_id, "paid", {"order": 7, "when": "now"}, {"m": "x"}, "right"]


async def test_a_wait_that_times_out_fails_the_run_and_can_be_resumed(sdk):
    timeouts = ["1h", "10ms"]

    @function(id="f", triggers=GO)
    async def waiter(ctx):
        timeout = timeouts.pop() if timeouts else "1h"
        return (await ctx.step.wait_for_event("a", event="paid", timeout=timeout)).data

    async with sdk.worker(waiter):
        error = await sdk.error(run := await sdk.start("go"))
        assert (error["code"], len(timeouts)) == ("TIMEOUT", 1)
        assert "'paid' timed out" in error["message"]
        assert [each["status"] for each in await sdk.steps(run)] == ["timed_out"]
        await sdk.rpc.runs.resume(v1.ResumeRunRequest(run_id=run))
        await sdk.waits(run)
        await sdk.emit("paid", {"a": 1})
        assert await sdk.output(run) == {"a": 1}


async def test_a_wait_that_could_never_end_fails_the_run_at_once(sdk):
    @function(id="f", triggers=GO)
    async def waiter(ctx):
        await ctx.step.run("before", lambda: 1)
        await ctx.step.wait_for_event("a", event="paid", match="data.typo")

    run = await sdk.once(waiter, {"order": 1})
    assert "no number at 'data.typo'" in run["error"]["message"]
    assert [each["status"] for each in await sdk.steps(run["id"])] == ["completed"]


async def test_branches_have_their_own_steps_and_sleeps(sdk):
    ran = []

    async def square(number, step, _index):
        result = await step.run("square", lambda: ran.append(number) or number**2)
        await step.sleep("rest", "1ms")
        return result

    @function(id="f", triggers=GO)
    async def fan(ctx):
        both = await ctx.step.parallel("p", [lambda step, n=n: square(n, step, 0) for n in (1, 2)])
        return [both, await ctx.step.map("m", [3, 4, 5], square, concurrency=2)]

    assert (await sdk.once(fan))["output"] == [[1, 4], [9, 16, 25]]
    assert sorted(ran) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(("on_error", "last"), [("fail_fast", 1), ("collect", 2)])
async def test_on_error_decides_what_follows_a_failed_branch(sdk, on_error, last):
    ran = []

    def work(number):
        ran.append(number)
        if number == 1:
            raise NonRetryableError("bad")
        return number

    @function(id="f", triggers=GO)
    async def fan(ctx):
        def each(number, step, _index):
            return step.run("work", lambda: work(number))

        found = await ctx.step.map("m", [0, 1, 2], each, concurrency=1, on_error=on_error)
        return list(map(str, found))

    run = await sdk.once(fan)
    assert ran == list(range(last + 1))
    assert run.get("output") == (["0", "bad", "2"] if on_error == "collect" else None)


async def test_invoke_and_publish_have_their_effect_once(sdk):
    children = []

    @function(id="child", triggers=[{"event": "own"}])
    async def child(ctx):
        children.append(ctx.event.data)
        if ctx.event.data == "bad":
            raise NonRetryableError("no")
        if ctx.event.data == "slow":
            await ctx.step.sleep("long", "1h")
        return [ctx.event.data, ctx.event.source]

    @function(id="f", triggers=GO)
    async def parent(ctx):
        sent = await ctx.step.publish("news", {"a": 1})
        started = await ctx.step.invoke_async("child", "beside")
        found = [
            sent.sequence,
            started.run_id,
            await ctx.step.invoke("child", {"n": 1}, timeout="5m"),
        ]
        for name, given, timeout in (
            ("child", "bad", "5m"),
            ("child", "slow", "50ms"),
            ("nobody", 1, 1),
        ):
            try:
                await ctx.step.invoke(name, given, timeout=timeout)
            except InvokeError as error:
                found.append([error.function_id, error.child_run_id, error.cause])
        return found

    async with sdk.worker(parent, child):
        run = await sdk.start("go")
        sequence, beside, result, bad, slow, nobody = await sdk.output(run)
        assert await sdk.output(beside) == ["beside", "invoke"]
        await sdk.until(slow[1], "cancelled")
    assert result == [{"n": 1}, "invoke"]
    assert (await sdk.run(bad[1]))["parentRunId"] == run
    assert (bad[0], bad[2], nobody[1]) == ("child", "no", "")
    assert "timed out" in slow[2]
    assert "function not found: 'nobody'" in nobody[2]
    assert [children.count(each) for each in ("beside", {"n": 1}, "bad")] == [1, 1, 1]
    stats = await sdk.rpc.pubsub.get_topic_stats(v1.GetTopicStatsRequest(topic="news"))
    assert (stats.message_count, stats.last_seq) == (1, sequence)


@pytest.mark.parametrize(("error", "attempts"), [(NonRetryableError, 1), (OSError, 3)])
async def test_a_terminal_failure_compensates_in_reverse(sdk, error, attempts):
    ran = []

    def undo(name):
        ran.append(f"undo {name}")
        if name == "b":
            raise OSError("cannot undo")

    def fail():
        ran.append("fail")
        raise error("sold out")

    @function(id="f", triggers=GO, retry=QUICK)
    async def saga(ctx):
        for name in "abcd":
            await ctx.step.run(name, fail if name == "d" else lambda name=name: ran.append(name))
            ctx.step.compensate(name, lambda name=name: undo(name))

    run = await sdk.once(saga)
    assert ran == ["a", "b", "c", *["fail"] * attempts, "undo c", "undo b", "undo a"]
    assert (run["status"], run["error"]["message"], run["attempt"]) == (
        "failed",
        "sold out",
        attempts,
    )
    undone = [each for each in await sdk.steps(run["id"]) if each["stepType"] == "compensate"]
    assert [(each["compensationFor"], each["status"]) for each in undone] == [
        ("c", "completed"),
        ("b", "failed"),
        ("a", "completed"),
    ]


async def test_steps_that_exceed_one_report_are_all_stored(sdk):
    ran = []

    async def small():
        ran.append(1)

    @function(id="f", triggers=GO)
    async def large(ctx):
        for _ in range(1100):
            await ctx.step.run("small", small)
        for letter in "ab":
            await ctx.step.run("large", lambda letter=letter: ran.append(1) or letter * 900_000)
        await ctx.step.sleep("nap", "1ms")
        await ctx.step.run("too large", lambda: "x" * (1 << 20))

    run = await sdk.once(large, checkpoint_interval=0)
    assert len(ran) == 1102
    assert "the step 'too large' has 1048578 bytes: at most 1048576" in run["error"]["message"]
