"""The engine's loop in a node of the test's process."""

import asyncio
import threading

import pytest

from cluster.engine import handlers
from cluster.engine.task import TaskExecution
from cluster.testing import ClockedNode
from flo.exceptions import UnavailableError
from flo.wire.messages import run as wire
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    NextRunAction,
    RunControlAction,
    RunState,
    StepKind,
    StepStatus,
)
from tests.integration.engine.loop_kit import Runs, inject, loader_of
from tests.support.waiting import until


@pytest.fixture
async def node():
    async with ClockedNode() as tested:
        yield tested


async def echo(work):
    return work.report(
        NextRunAction.COMPLETE, output=work.gateway.namespace + b":" + work.task.input
    )


async def test_the_engine_starts_when_needed_and_leaves_nothing_behind(monkeypatch):
    inject(monkeypatch, echo)
    tasks = asyncio.all_tasks()
    async with ClockedNode() as node:
        await node.client().kv.put("k", b"v")
        await node.clock.advance("1h")
        assert (await node.client().cluster_status())["vitals"]["engine"] == ""
        for slot in range(4):
            runs = Runs(node.client(f"space{slot}"))
            ended = await runs.ended(await runs.start(b"in", slot=slot))
            assert (ended.output, ended.summary.worker) == (b"space%d:in" % slot, b"engine-1")
        await until(lambda: node._running._core.engine.state.state == "up")
        assert (await node.client().cluster_status())["vitals"]["engine"] == "up"
    assert asyncio.all_tasks() == tasks
    assert not [each for each in threading.enumerate() if "engine" in each.name]


async def test_an_exception_counts_as_an_attempt_and_an_outage_does_not(node, monkeypatch):
    errors = [
        UnavailableError(),
        ExceptionGroup("", [UnavailableError()]),
        SystemExit(),
        KeyError(7),
    ]

    async def fail(work):
        raise errors.pop(0)

    inject(monkeypatch, fail)
    runs = Runs(node.client())
    ended = await runs.ended(await runs.start(attempts=2, backoff_first_ms=1))
    assert (ended.summary.state, ended.error, errors) == (RunState.FAILED, b"KeyError: 7", [])


async def test_a_function_without_a_handler_fails_alone(node, monkeypatch):
    inject(monkeypatch, echo)
    runs = Runs(node.client())
    ended = await runs.ended(await runs.start(name=b"@later/f", attempts=1))
    assert ended.error == b"LookupError: the engine has no function '@later/f'"
    assert (await runs.ended(await runs.start())).summary.state == RunState.COMPLETED


@pytest.mark.parametrize(
    "fields",
    [
        {"output": bytes(DATA_BYTES_MAX + 1)},
        {"output": "no bytes"},
        {"steps": (wire.NewStep(b"c", b"c", StepKind.CALL, StepStatus.OPEN),)},
    ],
    ids=["too large", "not encodable", "malformed"],
)
async def test_a_refused_report_fails_its_run(node, monkeypatch, fields):
    async def report(work):
        return work.report(NextRunAction.COMPLETE, **fields)

    inject(monkeypatch, report)
    runs = Runs(node.client())
    ended = await runs.ended(await runs.start())
    assert (ended.summary.state, ended.summary.attempt) == (RunState.FAILED, 1)
    assert b"Error: " in ended.error


async def test_a_run_that_is_deleted_during_its_task_is_no_failure(node, monkeypatch, caplog):
    runs, has_ended, execute = Runs(node.client()), asyncio.Event(), TaskExecution.run

    async def delete(work):
        for action in (RunControlAction.CANCEL, RunControlAction.DELETE):
            await runs.gateway.write(wire.RunControl(runs.namespace, work.task.run, action), 0)
        return await echo(work)

    async def watched(*arguments):
        await execute(*arguments)
        has_ended.set()

    inject(monkeypatch, delete)
    monkeypatch.setattr(TaskExecution, "run", watched)
    await runs.start(lease_ms=600_000)
    await has_ended.wait()
    assert "rejected its result" not in caplog.text


async def test_a_long_task_keeps_its_lease_until_its_run_is_cancelled(node, monkeypatch):
    seen = []

    async def wait(work):
        seen.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("interrupted")

    inject(monkeypatch, wait)
    runs = Runs(node.client())
    run = await runs.start(lease_ms=5000)
    await until(lambda: seen)
    for _ in range(2):
        await node.clock.jump("1h")
    summary = (await runs.get(run)).summary
    assert (summary.state, summary.failures, seen) == (RunState.HELD, 0, ["begun"])
    await runs.gateway.write(wire.RunControl(runs.namespace, run, RunControlAction.CANCEL), 0)
    await until(lambda: seen == ["begun", "interrupted"])


async def test_followers_run_in_each_partition_and_start_again(node, monkeypatch):
    begun = []

    async def follow(gateway_of, partition, _push):
        begun.append(partition)
        assert gateway_of(b"shop").namespace == b"shop"
        if begun.count(partition) == 1:
            raise ValueError("the first time")
        await asyncio.Event().wait()

    monkeypatch.setattr(handlers, "load_follow", loader_of(follow))
    inject(monkeypatch, echo)
    await Runs(node.client()).start()
    await until(lambda: sorted(begun) == [0, 0, 1, 1, 2, 2, 3, 3])


async def test_the_moved_clock_waits_for_the_engine(node, monkeypatch):
    times = []

    async def daily(work):
        times.append(work.gateway.now_ms())
        name = b"%d" % len(times)
        sleep = wire.NewStep(name, name, StepKind.SLEEP, StepStatus.OPEN, ms=86_400_000)
        return work.report(NextRunAction.WAIT, steps=(sleep,))

    inject(monkeypatch, daily)
    await Runs(node.client()).start()
    await node.clock.advance("3d12h")
    assert [round((each - times[0]) / 86_400_000, 1) for each in times] == [0, 1, 2, 3]


async def test_the_moved_clock_waits_for_followers(node, monkeypatch):
    finished = []

    async def follow(gateway_of, partition, _push):
        gateway = gateway_of(b"shop")
        for _ in range(100):
            await gateway.write(wire.RunTouch(b"shop", partition, b"w", ()), partition)
        finished.append(partition)
        await gateway.ask(
            wire.RunTaskPoll(
                b"shop", partition, (wire.ServedFunction(b"f"),), b"w", wait_ms=60_000
            ),
            partition,
            60_000,
        )

    monkeypatch.setattr(handlers, "load_follow", loader_of(follow))
    inject(monkeypatch, echo)
    await Runs(node.client()).start()
    await node.clock.advance("1s")
    assert sorted(finished) == [0, 1, 2, 3]
