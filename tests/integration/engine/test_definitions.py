"""Definitions of workflows on a node: their deployment, and their runs with real workers."""

import asyncio
import json

import msgpack
import pytest

from cluster.engine.work import TaskContext
from cluster.engine.workflows.deploy import _StoredWorkflow
from cluster.engine.workflows.interpreter import Interpreter
from cluster.testing import ClockedNode
from flo import App, Context, FloError, NonRetryableError, NotFoundError
from flo.functions._store import system_keys as _system
from flo.functions._store.schedules import FunctionScheduleStore
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.run import Task
from flo.wire.run_terms import NextRunAction
from flo.workflow_types import WorkflowStartOptions
from tests.integration.functions.kit import PATIENCE_S

DONE = "transitions: {success: flo.Completed, failure: flo.Failed}"


@pytest.fixture
async def node():
    async with ClockedNode() as node:
        yield node


@pytest.fixture
async def client(node):
    app, client = App(edition=2), node.client()
    tries = []

    @app.function(name="double")
    async def double(number: int) -> int:
        return 2 * number

    @app.function(name="flaky")
    async def flaky(value: object) -> int:
        tries.append(value)
        if len(tries) == 1:
            raise NonRetryableError("not yet")
        return len(tries)

    @app.function(name="review")
    def review(ctx: Context, amount: int) -> int:
        ctx.set_outcome("approved" if amount < 100 else "rejected")
        ctx.sleep(0)
        return amount

    async with client.new_worker(app, concurrency=50) as worker:
        serving = asyncio.create_task(worker.start())
        await client.call(double, 0)
        await node.clock.advance(0)
        yield client
        serving.cancel()


async def deploy(client, text, name="w", version="1"):
    await client.workflow.create(name, f"kind: Workflow\nname: {name}\nversion: {version}\n{text}")


async def ended(client, run):
    return await client.workflow.wait(run, timeout_ms=PATIENCE_S * 1000)


async def output_of(client, value="{}", name="w", **options):
    run = await client.workflow.start(name, value, WorkflowStartOptions(**options))
    return await client.runs.get(await client.workflow.id_of(run)).result(PATIENCE_S)


async def test_retries_signals_children_and_a_missing_action(node, client):
    child = f"start: {{run: '@actions/double', {DONE}}}\noutput: $.steps.start.output"
    await deploy(client, child, "child")
    await deploy(client, f"start: {{sleep: 0, {DONE}}}", "child", "2")
    await deploy(
        client,
        """
start: {run: "@actions/flaky", retry: {initial_delay_ms: 1h}, transitions: {success: ask}}
steps:
  ask: {waitForSignal: {type: number}, transitions: {success: child}}
  child: {run: "@workflow/child:1", input: $.steps.ask.output, transitions: {success: none}}
  none: {run: "@actions/none", transitions: {target_not_found: off}}
  off: {run: "@workflow/off", transitions: {target_disabled: flo.Completed}}
output: [$.flo.run_id, $.steps.start.output, $.steps.child.output]
""",
    )
    await deploy(client, child, "off")
    await client.workflow.disable("off")
    await client.workflow.start("w", "{}", WorkflowStartOptions(run_id="order-7"))
    await client.workflow.signal("order-7", "number", "21")
    await node.clock.advance(0)
    assert (await client.workflow.status("order-7"))["status"] == "waiting"
    await deploy(client, "start: {sleep: 0}", version="2")
    await node.clock.advance("1h")
    status = await ended(client, "order-7")
    assert (status["version"], json.loads(status["output"])) == ("1", ["order-7", 2, 42])
    kinds = {each.type for each in (await client.workflow.events("order-7")).events}
    assert {"step_retry", "signal_matched", "action_not_found", "action_disabled"} <= kinds


async def test_a_function_chooses_the_transition(client):
    ways = "transitions: {approved: flo.Completed, rejected: flo.Cancelled}"
    await deploy(client, f"start: {{run: '@actions/review', {ways}}}")
    runs = [await client.workflow.start("w", amount) for amount in ("7", "700")]
    ends = [(await client.workflow.wait(run))["status"] for run in runs]
    assert ends == ["completed", "cancelled"]


async def test_a_fan_out_over_a_thousand_items(client):
    step = f"{{run: '@actions/double', forEach: $.input, concurrency: 100, {DONE}}}"
    await deploy(client, f"start: {step}\noutput: $.steps.start.output")
    assert await output_of(client, json.dumps(list(range(1000)))) == list(range(0, 2000, 2))


async def test_a_failed_run_can_be_retried(client):
    await deploy(client, f"start: {{run: '@actions/flaky', {DONE}}}\noutput: $.steps.start.output")
    run = await client.workflow.start("w")
    assert (await ended(client, run))["status"] == "failed"
    await client.runs.get(run).retry()
    assert await client.runs.get(run).result(PATIENCE_S) == 2


async def test_an_event_empties_the_cache_of_a_plan(client):
    executor = "{name: a, run: flaky, retry: {backoff_ms: 0}}"
    plan = f"{{executors: [{executor}], cache: {{invalidate_on: [a.*]}}}}"
    step = f"{{run: '@plan/p', {DONE}}}"
    await deploy(client, f"plans: {{p: {plan}}}\nstart: {step}\noutput: $.steps.start.output")
    assert await output_of(client) == 2
    await client.emit("b.changed", {})
    assert await output_of(client) == 2
    await client.emit("a.changed", {})
    assert await output_of(client) == 3


async def test_a_deployment_keeps_the_switch_and_moves_schedule_and_trigger(node, client):
    gateway = client.runs._gateway

    async def function():
        (found,) = await gateway.functions(gateway.home(b"@workflow/w"), b"@workflow/w")
        return found

    async def inputs():
        await node.clock.advance(0)
        runs = (await client.workflow.runs()).runs
        return sorted([(await client.workflow.status(each.run_id))["input"] for each in runs])

    text = f"start: {{sleep: 0, {DONE}}}\nschedule: {{interval: 1h}}\ntrigger: {{stream: s}}"
    await deploy(client, text)
    first = await function()
    await deploy(client, text)
    assert (await function()).revision == first.revision
    await client.workflow.disable("w")
    await deploy(client, text, version="2")
    assert (await function()).rules[:3] == (True, 2, True)
    await client.stream.append("s", b"7")
    await node.clock.advance("2h")
    assert await inputs() == []
    await client.workflow.enable("w")
    await node.clock.advance("1h")
    assert await inputs() == [b"7", b"{}"]
    await deploy(client, "start: {sleep: 0}", version="3")
    assert (await FunctionScheduleStore(gateway, b"@workflow/w").read())[0] is None


async def test_no_record_is_lost_while_a_workflow_is_being_disabled(node):
    client = node.client()
    await deploy(client, f"start: {{sleep: 0, {DONE}}}\ntrigger: {{stream: s}}")
    # The engine has got this far, and dies.
    await _StoredWorkflow(client.runs._gateway, b"w").switch(disabled=True)
    await client.stream.append("s", b"7")
    await node.clock.advance(0)
    await client.workflow.enable("w")
    await node.clock.advance(0)
    assert len((await client.workflow.runs()).runs) == 1


async def test_mistakes_are_refused_and_change_nothing(client):
    with pytest.raises(FloError, match=r"line 4, column 9: .*'slep'.* lists all 2 mistakes"):
        await deploy(client, "start: {slep: 0, sleep: x}")
    differs = "line 2, column 1: the workflow's name 'a' differs from 'b'"
    with pytest.raises(FloError, match=differs):
        await client.workflow.create("b", "kind: Workflow\nname: a\nversion: 1\nstart: {sleep: 0}")
    with pytest.raises(NotFoundError):
        await client.workflow.disable("w")
    assert b"not a workflow deployment" in await client.call("@deploy", b"\xc1")
    assert not (await client.workflow.definitions()).definitions


async def test_a_serial_that_is_used_again_has_its_own_text(node):
    client = node.client()
    gateway, forget = (
        client.runs._gateway,
        SystemKeyChange(system_key(b"@workflow/w", b"head"), None),
    )
    for output in (1, 2):
        await deploy(client, f"start: {{sleep: 0, {DONE}}}\noutput: {output}")
        assert await output_of(client) == output
        await _system.commit(gateway, gateway.home(b"@workflow/w"), {}, (forget,))


async def test_a_run_of_a_later_release_is_left_alone(node):
    memo = msgpack.packb([2])
    task = Task(bytes(16), 1, b"@workflow/w", b"", 1, 1, 0, 0, 0, b"", b"", memo, 0, 0, ())
    report = await Interpreter().serve(TaskContext(node.client().runs._gateway, task, b"engine"))
    assert (report.next, report.amount, report.memo) == (NextRunAction.RELEASE, 5000, None)
