"""Pauses, injections, time travel, audit trails and deletions of runs."""

import asyncio
import base64
import json
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import ironflow
import pytest
from ironflow.rpc import v1
from ironflow.worker import NonRetryableError, function

from cluster.engine.ironflow.history import audit, deletions
from cluster.engine.ironflow.values import time_text
from flo import App, Context, FloClient, NotFoundError
from tests.integration.kit import eventually
from tests.ironflow.kit import QUICK, Poller, call, done, plain, request
from tests.support.deploys import serve_ready

GO = [{"event": "go"}]
VERBS = ("started", "completed")


def ask(http, method, status=200, /, **body):
    answer = http.post(f"/ironflow.v1.{method}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


def timeline(http, run):
    return ask(http, "TimeTravelService/GetRunTimeline", run_id=run)["events"]


def trail(http, run, status=200, **fields):
    return ask(http, "AuditService/GetAuditTrail", status, run_id=run, **fields)


def before(text):
    return (datetime.fromisoformat(text) - timedelta(milliseconds=1)).isoformat()


def worked(http, *steps, name="f", status="completed", **definition):
    """The job of a new run, which has reported steps that give their names, and that status."""
    call(http, "RegisterFunction", id=name, preferredMode="pull", **definition)
    call(http, "InvokeFunction", functionId=name, data={"n": 1})
    poller = Poller(http, name)
    job = poller.job()
    reported = [done(job, each, each) for each in steps]
    ending = {"output": "end", "error": {"message": "broken"}}
    poller.put(job, status=status, steps=reported, step_offset=0, **ending).raise_for_status()
    return job


def paused(http, *steps):
    job = worked(http, *steps, status="progress")
    assert call(http, "PauseRun", run_id=job["run_id"]) == {"status": "pause_requested"}
    last = [done(job, "last")]
    assert Poller(http, "f").put(job, status="progress", steps=last).status_code == 409
    return job["run_id"]


async def test_a_worker_stops_at_its_next_step_and_replays_with_the_injected_output(sdk):
    began, go_on, stopped, ran = asyncio.Event(), asyncio.Event(), asyncio.Event(), []

    async def first():
        ran.append("price")
        began.set()
        await go_on.wait()
        return {"cents": 100}

    async def second(price):
        try:
            if not stopped.is_set():
                await asyncio.Future()
        finally:
            stopped.set()
        return price["cents"]

    @function(id="f", triggers=GO)
    async def order(ctx):
        price = await ctx.step.run("price", first)
        return await ctx.step.run("charge", lambda: second(price))

    runs = sdk.rpc.runs
    async with sdk.worker(order, checkpoint_interval=0.01):
        run = await sdk.start("go")
        await began.wait()
        state, pause = v1.GetPausedStateRequest(run_id=run), v1.PauseRunRequest(run_id=run)
        with pytest.raises(ironflow.IronflowError, match="pause it first"):
            await runs.get_paused_state(state)
        assert (await runs.pause(pause)).status == "pause_requested"
        assert (await sdk.run(run))["pauseRequested"]
        with pytest.raises(ironflow.IronflowError, match="next reports a step"):
            await runs.get_paused_state(state)
        go_on.set()
        await stopped.wait()
        assert (await sdk.until(run, "paused"))["pauseReason"] == "requested"
        assert (await runs.pause(pause)).status == "paused"

        (step,) = (await runs.get_paused_state(state)).steps
        assert (step.name, step.status, step.step_type) == ("price", "completed", "invoke")
        assert (json.loads(step.output), step.injected) == ({"cents": 100}, False)
        answer = await runs.inject_step_output(
            v1.InjectStepOutputRequest(
                run_id=run, step_id=step.id, new_output=b'{"cents": 80}', reason="a voucher"
            )
        )
        assert (answer.step_id, json.loads(answer.previous_output)) == (step.id, {"cents": 100})
        (step,) = (await runs.get_paused_state(state)).steps
        assert (json.loads(step.output), step.injected) == ({"cents": 80}, True)
        await runs.resume(v1.ResumeRunRequest(run_id=run))
        assert (await sdk.output(run), ran) == (80, ["price"])
        with pytest.raises(ironflow.IronflowError, match="only an unfinished run"):
            await runs.pause(pause)

    wanted = v1.GetAuditTrailRequest(run_id=run, event_type="step.injected")
    (event,) = (await sdk.rpc.audit.get_trail(wanted)).events
    said = event.payload.to_python()
    assert (event.step_id, event.function_id, said["reason"]) == (step.id, "f", "a voucher")
    assert (said["previous_output"], said["output"]) == ({"cents": 100}, {"cents": 80})
    assert (await sdk.steps(run))[0]["originalOutput"] == {"cents": 100}


async def test_a_run_without_attempts_goes_on_with_an_output_for_its_failed_step(sdk, http):
    def down():
        raise ConnectionError("down")

    @function(id="f", triggers=GO, retry={**QUICK, "max_attempts": 2, "on_exhausted": "pause"})
    async def order(ctx):
        return await ctx.step.run("charge", down)

    async with sdk.worker(order):
        await sdk.until(run := await sdk.start("go"), "paused")
        state = call(http, "GetPausedState", run_id=run)
        (step,) = state["steps"]
        assert (state["pauseReason"], state["nextStepHint"]) == ("retries_exhausted", "charge")
        assert (step["status"], json.loads(step["error"])) == ("failed", {"message": "down"})
        answer = call(http, "InjectStepOutput", run_id=run, step_id="charge", new_output="[1]")
        assert answer == {"stepId": step["id"]}
        call(http, "ResumeRun", run_id=run)
        assert await sdk.output(run) == [1]
    tries = ["step.started", "step.failed", "attempt.failed"] * 2
    assert [each["eventType"] for each in timeline(http, run)][2:] == [
        *tries,
        *("run.paused", "step.injected", "run.resumed", "run.status_changed"),
    ]


@pytest.mark.parametrize(
    ("behavior", "status"), [("hold", "waiting_for_capacity"), ("release", "waiting")]
)
async def test_a_paused_run_holds_its_slot_or_releases_it(sdk, http, behavior, status):
    rules = {"concurrency": {"limit": 1}, "pauseBehavior": behavior}
    call(http, "RegisterFunction", id="f", triggers=GO, preferredMode="pull", **rules)
    first, poller = await sdk.start("go"), Poller(http, "f")
    sleep = {"step_id": f"{first}:z:0", "type": "sleep", "until": "2080-01-01T00:00:00Z"}
    poller.put(poller.job(), status="yielded", **{"yield": sleep}).raise_for_status()
    await sdk.until(second := await sdk.start("go"), "waiting_for_capacity")
    assert call(http, "PauseRun", run_id=first) == {"status": "paused"}
    assert (await sdk.run(second))["status"] == status


def test_injections_at_once_each_get_the_output_that_they_replace(http):
    run = paused(http, "a")

    def inject(number, status=200, **fields):
        given = {"run_id": run, "step_id": f"{run}:a:0", "new_output": json.dumps({"n": number})}
        return call(http, "InjectStepOutput", status, **given | fields)

    with ThreadPoolExecutor(8) as threads:
        replaced = [json.loads(it["previousOutput"]) for it in threads.map(inject, range(8))]
    said = [each["payload"] for each in trail(http, run, event_type="step.injected")["events"]]
    assert [each["previous_output"] for each in said] == ["a", *[it["output"] for it in said[:-1]]]
    assert {it["output"]["n"]: it["previous_output"] for it in said} == dict(enumerate(replaced))
    assert "new_output is not valid JSON" in inject(0, 400, new_output="{")["message"]
    assert "new_output is empty" in inject(0, 400, new_output="")["message"]
    assert "step not found" in inject(0, 404, step_id="b")["message"]
    assert "at most" in inject(0, 413, new_output=json.dumps("x" * (1 << 20)))["message"]
    call(http, "CancelRun", id=run)
    assert "PatchStep" in inject(0, 400)["message"]


async def test_state_and_outputs_before_and_after_a_patch(sdk, http):
    def refuse():
        raise NonRetryableError("no card")

    @function(id="f", triggers=GO)
    async def order(ctx):
        price = await ctx.step.run("price", lambda: {"cents": 100})
        await ctx.step.sleep("nap", "20ms")
        return [price, await ctx.step.run("charge", refuse)]

    async with sdk.worker(order):
        await sdk.error(run := await sdk.start("go", {"id": 7}))
        price = f"{run}:price:0"
        for name, output in ("price", {"cents": 1}), ("price", {"cents": 2}), ("charge", {}):
            given = {"step_id": f"{run}:{name}:0", "output": output, "reason": f"wrong {name}"}
            step = plain(await sdk.rpc.runs.patch_step(request(v1.PatchStepRequest, **given)))
            assert step.get("originalOutput") == ({"cents": 100} if name == "price" else None)
        await sdk.rpc.runs.resume(v1.ResumeRunRequest(run_id=run))
        assert await sdk.output(run) == [{"cents": 2}, {}]

    travel = sdk.rpc.time_travel
    events = plain(await travel.get_run_timeline(v1.GetRunTimelineRequest(run_id=run)))["events"]
    told = [(it["eventType"], it.get("stepName"), it.get("significant", False)) for it in events]
    assert told == [
        ("run.created", None, True),
        ("run.started", None, True),
        *[(f"step.{verb}", name, False) for name in ("price", "nap") for verb in VERBS],
        ("step.started", "charge", False),
        ("step.failed", "charge", True),
        ("run.status_changed", None, True),
        *[("step.patched", name, True) for name in ("price", "price", "charge")],
        ("run.resumed", None, True),
        ("run.status_changed", None, True),
    ]
    times = [each["timestamp"] for each in events]
    assert (events[9]["stepId"], events[0].get("stepId")) == (price, None)
    assert events[9]["summary"] == "The step 'price' was patched: wrong price"
    assert step["patchedAt"] == times[11]

    async def state(at):
        given = request(v1.GetRunStateAtRequest, run_id=run, timestamp=at)
        found = (await travel.get_run_state_at(given)).snapshot
        assert json.loads(found.input) == {"id": 7}
        return found.status, [(each.name, each.status) for each in found.steps]

    assert await state(times[4]) == ("waiting", [("price", "completed"), ("nap", "sleeping")])
    steps = [("price", "completed"), ("nap", "completed")]
    assert await state(times[8]) == ("failed", [*steps, ("charge", "failed")])
    assert await state(times[-1]) == ("completed", [*steps, ("charge", "completed")])

    async def output(at):
        given = request(v1.GetStepOutputAtRequest, run_id=run, step_id=price, timestamp=at)
        found = await travel.get_step_output_at(given)
        return json.loads(found.output), json.loads(found.original_output or "null"), found.patched

    assert await output(before(times[9])) == ({"cents": 100}, None, False)
    assert await output(times[9]) == ({"cents": 1}, {"cents": 100}, True)
    assert await output(times[-1]) == ({"cents": 2}, {"cents": 100}, True)

    at = "TimeTravelService/GetStepOutputAt"
    assert ask(http, at, runId=run, stepId="charge", timestamp=times[3])["status"] == "pending"
    assert base64.b64decode(ask(http, at, runId=run, stepId=price)["output"]) == b'{"cents":2}'
    assert "step not found" in ask(http, at, 404, runId=run, stepId="none")["message"]
    early = ask(http, "TimeTravelService/GetRunStateAt", 404, runId=run, timestamp=before(times[0]))
    assert "did not exist at that time" in early["message"]


async def test_steps_that_a_retry_has_dropped_stay_in_the_history(sdk, http):
    ran = []

    @function(id="f", triggers=GO)
    async def order(ctx):
        number = await ctx.step.run("book", lambda: ran.append(1) or len(ran))
        if number == 1:
            ctx.step.compensate("book", lambda: None)
            raise NonRetryableError("sold out")
        return number

    async with sdk.worker(order):
        await sdk.error(run := await sdk.start("go"))
        call(http, "ResumeRun", run_id=run, from_step="book")
        assert await sdk.output(run) == 2
    events = trail(http, run)["events"]
    assert [(each["eventType"], each["payload"].get("output")) for each in events][2:] == [
        ("step.started", None),
        ("step.completed", 1),
        ("saga.compensation.started", None),
        ("saga.compensation.completed", None),
        ("run.status_changed", None),
        ("run.resumed", None),
        ("step.started", None),
        ("step.completed", 2),
        ("run.status_changed", 2),
    ]
    failed = events[6]
    assert (failed["payload"]["status"], failed["payload"]["error"]) == ("failed", "sold out")
    at = {"runId": run, "timestamp": failed["createdAt"]}
    then = ask(http, "TimeTravelService/GetRunStateAt", **at)["snapshot"]
    assert (then["status"], base64.b64decode(then["steps"][0]["output"])) == ("failed", b"1")


def test_a_trail_has_filters_and_pages(http, env):
    run = worked(http, *"abc", status="failed")["run_id"]
    body = {"step_id": f"{run}:b:0", "output": "x" * 100_000, "reason": "\x01" * 5000}
    for _ in range(2):
        http.post("/api/v1/steps/patch", json=body).raise_for_status()
    whole = trail(http, run)
    events = whole["events"]
    assert (whole["totalCount"], len({each["id"] for each in events})) == (11, 11)
    assert (events[0]["payload"]["input"], events[0]["environmentId"]) == ({"n": 1}, f"env_{env}")
    assert events[-1]["payload"]["previous_output"] == body["output"]
    assert events[-1]["payload"]["reason"] == "\x01" * 500

    paged, page = [], {"nextCursor": ""}
    for _ in range(4):
        page = trail(http, run, limit=3, cursor=page["nextCursor"])
        paged += page["events"]
    assert (paged, page["nextCursor"], page["totalCount"]) == (events, "", 11)
    assert trail(http, run, event_type="step.completed", limit=1)["totalCount"] == 3
    patched = events[-2]["createdAt"]
    assert trail(http, run, from_timestamp=patched)["events"] == events[-2:]
    assert trail(http, run, to_timestamp=before(patched))["events"] == events[:-2]
    for wrong, said in ("cursor", "invalid history cursor"), ("to_timestamp", "must be a time"):
        assert said in trail(http, run, 400, **{wrong: "x"})["message"]
    assert "is not a valid step id" in call(http, "PatchStep", 400, step_id="none")["message"]
    http.headers["X-Ironflow-Environment-ID"] += "-other"
    trail(http, run, 404)


def test_the_audit_of_an_environment_goes_through_all_runs(http, client, monkeypatch):
    runs = [worked(http, "a", name=name)["run_id"] for name in "fgfgf"]
    whole = client.audit_list()
    assert [each["run_id"] for each in whole["events"]] == [
        it for it in runs[::-1] for _ in "12345"
    ]
    assert (whole["total_count"], whole["next_cursor"]) == (25, "")
    assert client.audit_list(limit=1)["total_count"] == 25
    for runs_max, limit in (200, 5), (2, 7), (2, 100):
        monkeypatch.setattr(audit, "RUNS_MAX", runs_max)
        pages = [client.audit_list(limit=limit)]
        while pages[-1]["next_cursor"]:
            pages.append(client.audit_list(limit=limit, cursor=pages[-1]["next_cursor"]))
        assert [each for page in pages for each in page["events"]] == whole["events"]
        assert pages[-1]["total_count"] == 25
    monkeypatch.undo()
    found = client.audit_list(function_id="g", event_type="step.completed")["events"]
    assert [each["step_id"] for each in found] == [f"{runs[3]}:a:0", f"{runs[1]}:a:0"]
    assert client.audit_list(run_id=runs[0])["events"] == whole["events"][-5:]
    assert client.audit_list(run_id=runs[0], function_id="g")["events"] == []
    assert client.audit_list(from_=whole["events"][0]["created_at"])["total_count"] == 5
    assert client.audit_list(to=before(whole["events"][0]["created_at"]))["total_count"] == 20
    for query, status in ({"cursor": "x"}, 400), ({"limit": "x"}, 400), ({"action": "x"}, 501):
        assert http.get("/api/v1/audit", params=query).status_code == status
    settings = client.audit_list_settings()
    assert settings.keys() == ironflow.models.AuditSettingsResponse.__annotations__.keys()


async def test_a_history_is_kept_as_long_as_its_run(http, client, endpoint, env):
    for name, days in ("30d", 30), ("forever", 0):
        run = worked(http, name=name, recordingRetention=name)["run_id"]
        assert client.audit_list(run_id=run)["retention_days"] == days
    assert client.audit_list()["retention_days"] == 7

    app = App(edition=2)

    @app.function(keep="1s")
    async def brief() -> None: ...

    async with FloClient(endpoint, namespace=env) as flo:
        started = await flo.start(brief, delay="1h")
        assert trail(http, started.id)["totalCount"] == 1
        await started.cancel()

        async def is_gone():
            return not client.audit_list(function_id="brief")["events"]

        await eventually("the run's time is over", is_gone)
        with pytest.raises(NotFoundError):
            await started.history()


@pytest.mark.parametrize("edition", [1, 2])
async def test_a_paused_saga_resumes_from_a_step_unless_that_compensates(
    http, endpoint, env, edition
):
    done = []

    @App(edition=edition).function
    async def trip(ctx: Context) -> None:
        await ctx.options(name="book").step(done.append, "book")
        ctx.options(name="unbook").compensate(done.append, "unbook")
        await ctx.receive("go")

    async with FloClient(endpoint, namespace=env) as flo:
        run = await flo.start(trip)
        await serve_ready(flo, trip)
        await run.pause()
        if edition == 1:
            call(http, "ResumeRun", run_id=run.id, from_step="book")
        else:
            refusal = call(http, "ResumeRun", 400, run_id=run.id, from_step="book")
            assert "without from_step" in refusal["message"]
            call(http, "ResumeRun", run_id=run.id)
        await run.send("go")
        while await serve_ready(flo, trip):
            pass
        assert (await run.status()).state == "completed"
    assert done == (["book", "book"] if edition == 1 else ["book"])


def test_ended_runs_are_deleted(http, rpc, monkeypatch):
    ends = ["completed", "completed", "failed", "completed", "completed", "progress"]
    runs = [worked(http, "a", status=end)["run_id"] for end in ends]
    other = worked(http, name="g")["run_id"]

    def left():
        return [each["id"] for each in call(http, "ListRuns")["runs"]][::-1]

    def delete(**fields):
        return rpc.runs.delete_many(request(v1.DeleteRunsRequest, **fields)).deleted

    rpc.runs.delete(v1.DeleteRunRequest(id=runs[0]))
    assert call(http, "DeleteRun", 400, id=runs[5])["code"] == "failed_precondition"
    assert "filter by function_id, status or until" in call(http, "DeleteRuns", 400)["message"]
    assert "expected completed" in call(http, "DeleteRuns", 400, status="running")["message"]
    assert (delete(function_id="none"), delete(until=time_text(0))) == (0, 0)
    assert left() == [*runs[1:], other]
    assert delete(status="RUN_STATUS_FAILED") == 1
    assert delete(until=call(http, "GetRun", id=runs[3])["createdAt"]) == 1
    assert left() == [*runs[3:], other]
    monkeypatch.setattr(deletions, "DELETED_MAX", 1)
    assert [delete(function_id="f") for _ in range(3)] == [1, 1, 0]
    assert left() == [runs[5], other]
    trail(http, runs[0], 404)
