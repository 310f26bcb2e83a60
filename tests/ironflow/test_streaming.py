"""Streaming workers: the official one, and one whose every message the test sends as JSON."""

import asyncio
import gzip
import json
import os
import signal
from functools import partial

import pytest
from ironflow.rpc import v1
from ironflow.worker import StreamingWorker, function

import flo
from bench.harness.local_cluster import LocalCluster
from cluster.engine.ironflow.calls import BidiStream
from cluster.engine.ironflow.http import probes
from cluster.engine.ironflow.http.bodies import BodyMemoryBudget, RequestBody
from cluster.engine.ironflow.http.connect import frame
from cluster.engine.ironflow.http.exchange import HttpExchange
from cluster.engine.ironflow.routes import ROUTES
from cluster.engine.ironflow.runs import presence, reports
from cluster.engine.ironflow.streaming import leases as seats
from cluster.engine.ironflow.streaming import session
from flo.functions._sourcing.log import EventLogReader
from flo.functions._store.topics import TOPICS
from tests.integration.kit import PATIENCE_S, eventually
from tests.ironflow import kit, test_steps
from tests.ironflow.kit import Official, Poller, call
from tests.ironflow.streaming_kit import open_stream
from tests.support.processes import children_of
from tests.support.waiting import until

GO = [{"event": "go"}]


@pytest.fixture(autouse=True)
def streaming(monkeypatch):
    monkeypatch.setattr(kit, "Worker", StreamingWorker)
    monkeypatch.setattr(seats, "TICK_S", 0.1)


@pytest.mark.parametrize(
    ("scenario", "arguments"),
    [
        (test_steps.test_steps_run_once_and_the_code_between_them_again, ()),
        (test_steps.test_a_step_times_out, ("20ms",)),
        (test_steps.test_a_wait_ends_with_the_first_later_event_that_matches, ()),
        (test_steps.test_a_wait_that_times_out_fails_the_run_and_can_be_resumed, ()),
        (test_steps.test_a_wait_that_could_never_end_fails_the_run_at_once, ()),
        (test_steps.test_branches_have_their_own_steps_and_sleeps, ()),
        (test_steps.test_invoke_and_publish_have_their_effect_once, ()),
        (test_steps.test_a_terminal_failure_compensates_in_reverse, (OSError, 3)),
    ],
    ids=range(8),
)
async def test_steps_are_as_with_a_polling_worker(sdk, scenario, arguments):
    await scenario(sdk, *arguments)


@pytest.fixture
def connect(url, env, http):
    call(http, "RegisterFunction", id="f", triggers=GO)
    return partial(open_stream, url, env)


async def stored(sdk, run, *names):
    async def has_them():
        return [each["stepId"].split(":")[1] for each in await sdk.steps(run)] == list(names)

    await eventually(f"the steps are {names}", has_them)


async def announced(endpoint, env, count):
    async with flo.FloClient(endpoint, namespace=env) as own:
        log, found = EventLogReader(own.secrets._gateway, TOPICS), []

        async def has_come():
            records = [json.loads(each.payload) for each in await log.read((0, 0), None)]
            found[:] = [each for each in records if each["name"].startswith("system.worker.")]
            return len(found) >= count

        await eventually("the changes are announced", has_come)
    return [(each["name"], each["data"]["transport"]) for each in found]


async def test_it_is_listed_keeps_to_its_seats_and_is_drained(sdk, client, endpoint, env):
    inside, gate = [], asyncio.Event()
    client.secrets_create({"name": "A", "value": "hidden"}, x_ironflow_environment_id=env)

    @function(id="f", triggers=GO, secrets=["A"])
    async def handle(ctx):
        inside.append(ctx.run.id)
        await gate.wait()
        return len(ctx.secrets["A"])

    async def is_busy():
        return client.workers_list()["workers"][0]["active_jobs"] == len(inside) == 2

    options = {"worker_id": "w", "max_concurrent_jobs": 2, "labels": {"zone": "a"}}
    async with sdk.worker(handle, **options) as worker:
        runs = [await sdk.start("go") for _ in range(3)]
        await eventually("two jobs run", lambda: is_busy() if inside else asyncio.sleep(0))
        (listed,) = client.workers_list()["workers"]
        assert (listed["transport"], listed["labels"]) == ("streaming", {"zone": "a"})
        assert listed["version"].keys() == {"sdk", "runtime"}
        async with flo.FloClient(endpoint, namespace=env) as own:
            await own.worker.drain("w")
        await until(lambda: worker.state == "draining")
        gate.set()
        await until(lambda: worker.state == "stopped")
    assert [await sdk.output(each) for each in inside] == [6, 6]
    assert await announced(endpoint, env, 2) == [
        ("system.worker.w.connected", "streaming"),
        ("system.worker.w.disconnected", "streaming"),
    ]
    assert client.workers_list()["workers"] == []
    async with sdk.worker(handle):
        await sdk.output(runs[2])
    assert inside == runs


async def test_the_silence_of_a_polling_worker_is_announced_once(http, endpoint, env, monkeypatch):
    monkeypatch.setattr(presence, "LOOK_S", 0.01)
    monkeypatch.setattr(presence, "SILENT_MS", -PATIENCE_S * 1000)
    Poller(http, "f", name="a")
    await announced(endpoint, env, 2)
    Poller(http, "f", name="b")
    assert sorted(await announced(endpoint, env, 4)) == [
        (f"system.worker.{name}.{change}", "polling")
        for name in "ab"
        for change in ("connected", "disconnected")
    ]


async def test_a_cancelled_run_stops_its_handler(sdk):
    seen = []

    @function(id="f", triggers=GO)
    async def hang(ctx):
        try:
            seen.append("begun")
            await asyncio.Event().wait()
        finally:
            seen.append("stopped")

    async with sdk.worker(hang):
        run = await sdk.start("go")
        await until(lambda: seen)
        await sdk.rpc.runs.cancel(v1.CancelRunRequest(id=run))
        await until(lambda: seen == ["begun", "stopped"])


async def test_a_refused_job_comes_again_and_so_does_one_that_a_heartbeat_lacks(sdk, connect):
    async with connect() as stream:
        run = await sdk.start("go", [1])
        stream.send("jobNack", await stream.get("job"), reason="JOB_NACK_REASON_AT_CAPACITY")
        job = await stream.job()
        assert (job["runId"], job["attempt"], job["event"]["dataValue"]) == (run, 1, [1])
        listed = {"jobId": job["jobId"], "runId": run, "executionSeq": job["executionSeq"]}
        stream.send("heartbeat", jobs=[listed])
        (lease,) = (await stream.get("leaseRefresh"))["segments"]
        assert (lease["runId"], lease["state"]) == (run, "LEASE_STATE_REFRESHED")
        stream.send("heartbeat")
        again = await stream.job()
        assert (again["runId"], again["attempt"]) == (run, 1)
        stream.send("jobCompleted", job, output="old")
        stream.send("jobCompleted", again, output="new")
        stream.outbox.put_nowait(None)
        await stream.get("end")
    assert (await sdk.run(run))["output"] == "new"


async def test_after_a_lost_stream_an_end_counts_and_steps_behind_a_gap_do_not(sdk, connect):
    async with connect() as stream:
        await sdk.start("go")
        await sdk.start("go")
        ended, going = await stream.job(), await stream.job()
        for job in (ended, going):
            stream.step(job, "a", 1)
            await stored(sdk, job["runId"], "a")
    async with connect() as stream:
        # One write, so that no tick comes between a step and the end.
        stream.step(ended, "b")
        stream.send("jobCompleted", ended, output="done")
        stream.step(going, "c")
        stream.outbox.put_nowait(b"".join([stream.outbox.get_nowait() for _ in range(3)]))
        assert (await stream.get("cancel"))["jobId"] == going["jobId"]
        again = await stream.job()
        assert (again["runId"], again["attempt"]) == (going["runId"], 1)
        assert [(each["name"], each["outputValue"]) for each in again["completedSteps"]] == [
            ("a", 1)
        ]
        assert await sdk.output(ended["runId"]) == "done"
        await stored(sdk, ended["runId"], "a", "b")


async def test_a_slow_report_holds_up_no_other_job(sdk, connect, monkeypatch):
    send, slow = reports.StepReportWriter._send, set()

    async def slowly(writer, *arguments):
        await until(lambda: writer.ticket.job_id not in slow)
        return await send(writer, *arguments)

    monkeypatch.setattr(reports.StepReportWriter, "_send", slowly)
    async with connect(maxConcurrentJobs=1) as stream:
        await sdk.start("go")
        await sdk.start("go")
        slow.add((first := await stream.job())["jobId"])
        names = [f"s{n}" for n in range(1100)]
        for name in names:
            stream.step(first, name, "x" * 1000)
        stream.send("jobCompleted", first, output=1)
        stream.send("jobCompleted", second := await stream.job(), output=2)
        assert await sdk.output(second["runId"]) == 2
        assert (await sdk.run(first["runId"]))["status"] == "running"
    slow.clear()
    assert await sdk.output(first["runId"]) == 1
    await stored(sdk, first["runId"], *names)


async def test_what_cannot_be_stored_fails_its_run_alone(sdk, connect):
    async with connect() as stream:
        for _ in range(3):
            await sdk.start("go")
        large, empty, saga = [await stream.job() for _ in range(3)]
        stream.step(large, "a", "x" * 2**20)
        stream.send("stepYielded", empty, stepId=f"{empty['runId']}:a:0")
        stream.step(saga, "a")
        steps = [
            {"id": f"{saga['runId']}:{name}:0", "name": name, "type": kind, "status": "completed"}
            for name, kind in (("a", "invoke"), ("undo", "compensate"))
        ]
        stream.send("jobFailed", saga, error={"message": "no"}, steps=steps)
        assert (await stream.get("cancel"))["jobId"] == large["jobId"]
        for job, says in ((large, "at most 1048576"), (empty, "a yield needs"), (saga, "no")):
            assert says in (await sdk.error(job["runId"]))["message"]
        assert [each["attempt"] for each in await sdk.steps(saga["runId"])] == [1, 1]


async def test_a_wrong_message_or_silence_ends_the_stream(connect, monkeypatch):
    for name, kind, fields, says in (
        ("", "heartbeat", {}, "must be register"),
        ("", "register", {"functionIds": ["f"]}, "the worker's id"),
        ("", "register", {"workerId": "w"}, "function_ids has 0 entries"),
        ("w", "register", {}, "has registered already"),
        ("w", "jobAck", {"jobId": "x"}, "is not a valid job id"),
    ):
        async with connect(name) as stream:
            stream.send(kind, **fields)
            error = await stream.get("error")
            assert (error["code"], says in error["message"]) == ("invalid_argument", True), error
    monkeypatch.setattr(session, "SILENCE_MS_MIN", 1)
    monkeypatch.setattr("cluster.engine.ironflow.runs.feeds.LEASE_MS_MAX", 1)
    async with connect() as stream:
        assert "no heartbeat" in (await stream.get("error"))["message"]


async def test_no_stored_step_runs_again_when_the_engine_is_killed(tmp_path):
    ran, gate = [], asyncio.Event()

    @function(id="f", triggers=GO)
    async def work(ctx):
        await ctx.step.run("a", lambda: ran.append(ctx.event.data))
        await gate.wait()
        if ctx.event.data == "sleeps":
            await ctx.step.sleep("nap", "1ms")
        return ctx.event.data

    with LocalCluster(1, 1, tmp_path) as cluster:
        sdk = Official(cluster.ironflow_urls[1], "default")
        async with sdk.worker(work, reconnect_delay=0.1) as worker, sdk.rpc:
            runs = [await sdk.start("go", each) for each in ("ends", "sleeps")]
            for run in runs:
                await stored(sdk, run, "a")
            (engine,) = children_of(cluster.processes[1].pid)
            os.kill(engine, signal.SIGKILL)
            await until(lambda: worker.state == "connecting")
            gate.set()
            await until(lambda: worker.state == "connected")
            assert [await sdk.output(each) for each in runs] == ["ends", "sleeps"]
    assert sorted(ran) == ["ends", "sleeps"]


def test_the_capabilities_name_only_what_is_served(client):
    told = client.capabilities()
    assert told["transports"] == ["connectrpc", "websocket", "http2"]
    served = {getattr(each, "method", "") for each in ROUTES}
    assert [name for name, rpc in probes.FEATURES.items() if rpc in served] == told["features"]


async def test_other_calls_have_turns_between_the_messages_of_one_read():
    head = [(b"content-type", b"application/connect+json"), (b"connect-content-encoding", b"gzip")]
    scope, order = {"type": "http", "http_version": "2", "headers": head}, []

    async def receive():
        body = 2 * frame(gzip.compress(b"{}".ljust(100_000)), 1)
        return {"type": "http.request", "body": body}

    async def handle(_call, requests):
        async for _ in requests:
            order.append("message")
            asyncio.get_running_loop().call_soon(order.append, "other")
        yield {}

    exchange = HttpExchange(scope, receive, asyncio.Queue().put, RequestBody(BodyMemoryBudget()))
    await exchange.duplex(BidiStream("WorkerService/Connect", handle), None)
    assert order[:3] == ["message", "other", "message"]
