"""Emitting, waiting for runs, listing them, and changing them from outside."""

import pytest
from ironflow.rpc import v1
from ironflow.worker import NonRetryableError, function

from tests.ironflow.kit import Poller, call, plain, request

GO = [{"event": "go"}]


async def test_a_key_makes_one_event_by_every_way_to_emit(sdk, http):
    call(http, "RegisterFunction", id="f", triggers=GO)
    given = {"event": "go", "idempotency_key": "k"}
    first = await sdk.rpc.runs.trigger(v1.TriggerRequest(**given))
    again = await sdk.rpc.pubsub.emit(v1.EmitRequest(**given))
    rest = http.post("/api/v1/events", json={"name": "go", "idempotencyKey": "k"}).json()
    assert (again.event_id, again.run_ids) == (first.event_id, first.run_ids)
    assert rest == {"id": first.event_id, "event_id": first.event_id, "run_ids": first.run_ids}
    events = [given, {"event": "a b"}, {"event": "go"}]
    same, bad, new = plain(
        await sdk.rpc.runs.trigger_batch(request(v1.TriggerBatchRequest, events=events))
    )["results"]
    assert (same["eventId"], bad["error"]["code"]) == (first.event_id, "VALIDATION_ERROR")
    await sdk.run(new["runIds"][0])
    assert call(http, "ListRuns")["totalCount"] == 2


@pytest.mark.parametrize(
    ("fields", "status", "words"),
    [
        ({"event": ""}, 400, "event name"),
        ({"event": "a.*"}, 400, "full event name"),
        ({"data": "x" * (512 << 10)}, 413, "at most 524288"),
        ({"metadata": {"a": "x" * 9000}}, 400, "at most 8192"),
        ({"version": -1}, 400, "version"),
    ],
)
def test_a_wrong_event_is_refused(http, fields, status, words):
    assert words in call(http, "Trigger", status, **{"event": "go"} | fields)["message"]


async def test_a_call_waits_for_the_end_of_its_runs(sdk, http):
    @function(id="f", triggers=GO, cancel_on=[{"event": "stop", "match": "data.do"}])
    async def moody(ctx):
        if ctx.event.data["do"] == "fail":
            raise NonRetryableError("no")
        if ctx.event.data["do"] == "sleep":
            await ctx.step.sleep("long", "1h")
        return ctx.event.data

    async def result(do, timeout_ms=50_000, **fields):
        given = request(
            v1.TriggerSyncRequest, event="go", data={"do": do}, timeout_ms=timeout_ms, **fields
        )
        (found,) = plain(await sdk.rpc.runs.trigger_sync(given))["results"]
        return found

    async with sdk.worker(moody):
        good, bad = await result("well"), await result("fail")
        assert (good["functionId"], good["status"], good["output"]) == (
            "f",
            "completed",
            {"do": "well"},
        )
        assert (bad["status"], bad["error"]["message"]) == ("failed", "no")
        assert (await result("sleep", 50, idempotency_key="k"))["waitTimedOut"]
        await sdk.emit("stop", {"do": "sleep"})
        assert (await result("sleep", idempotency_key="k"))["status"] == "cancelled"
        given = request(
            v1.InvokeFunctionSyncRequest, function_id="f", data={"do": "it"}, timeout_ms=50_000
        )
        assert (await sdk.rpc.runs.invoke_function_sync(given)).result.output.to_python() == {
            "do": "it"
        }
    assert call(http, "TriggerSync", event="nobody").get("results", []) == []


async def test_an_invocation_with_a_key_is_one_run(sdk, http):
    call(http, "RegisterFunction", id="f")
    given = request(v1.InvokeFunctionRequest, function_id="f", data=[1], idempotency_key="k")
    first, again = [await sdk.rpc.functions.invoke(given) for _ in range(2)]
    job = Poller(http, "f").job()
    assert (again.run_id, again.event_id) == (first.run_id, first.event_id)
    assert (job["run_id"], job["event"]["id"], job["event"]["data"]) == (
        first.run_id,
        first.event_id,
        [1],
    )
    assert "function not found" in call(http, "InvokeFunction", 404, functionId="g")["message"]


async def test_a_run_is_read_and_cancelled(sdk, http):
    call(http, "RegisterFunction", id="f", triggers=GO)
    sent = await sdk.emit("go", {"a": "b"})
    run = await sdk.run(sent.run_ids[0])
    assert (run["status"], run["functionId"], run["input"]) == ("waiting", "f", {"a": "b"})
    assert (run["eventId"], run["eventName"], "endedAt" in run) == (sent.event_id, "go", False)
    Poller(http, "f").job()
    run = await sdk.run(run["id"])
    assert (run["status"], run["workerId"]) == ("running", "w1")
    assert "status is running" in call(http, "ResumeRun", 400, runId=run["id"])["message"]
    for _ in range(2):
        run = plain(await sdk.rpc.runs.cancel(v1.CancelRunRequest(id=run["id"], reason="why not")))
        assert (run["status"], run["error"]["message"]) == ("cancelled", "why not")
    assert run["endedAt"]
    for unknown in ("nonsense", "r" + "0" * 26):
        assert call(http, "GetRun", 404, id=unknown)["code"] == "not_found"


async def test_pages_of_runs_miss_and_repeat_none_while_new_ones_come(sdk, http):
    for name in "abc":
        call(http, "RegisterFunction", id=name, triggers=GO)
    sent = call(http, "TriggerBatch", events=[{"event": "go"}] * 12)["results"]
    runs = [run for each in sent for run in each["runIds"]]
    for run in runs[-3:]:
        await sdk.run(run)
    for run in runs[:2]:
        call(http, "CancelRun", id=run)

    async def page(**fields):
        return plain(await sdk.rpc.runs.list(request(v1.ListRunsRequest, **fields)))

    whole = await page()
    assert (whole["totalCount"], sorted(each["id"] for each in whole["runs"])) == (36, sorted(runs))
    seen, cursor = [], ""
    while not seen or cursor:
        found = await page(limit=5, cursor=cursor)
        seen, cursor = seen + found["runs"], found.get("nextCursor")
        await sdk.emit("go")
    assert seen == whole["runs"]
    cancelled = await page(status="RUN_STATUS_CANCELLED")
    assert ({each["id"] for each in cancelled["runs"]}, cancelled["totalCount"]) == ({*runs[:2]}, 2)
    assert [
        each["id"] for each in call(http, "ListRuns", functionId="a", status="cancelled")["runs"]
    ] == runs[:1]
    assert {each["id"] for each in (await page(event_id=sent[3]["eventId"]))["runs"]} == {
        *sent[3]["runIds"]
    }
    assert [each["id"] for each in (await page(search=runs[5]))["runs"]] == [runs[5]]
    newest = whole["runs"][0]["createdAt"]
    assert (await page(until=newest, offset=30))["runs"][-1] == whole["runs"][-1]
    assert await page(since="2999-01-01T00:00:00Z") == await page(status="RUN_STATUS_PAUSED") == {}
    assert len(http.get("/api/v1/runs?limit=3").json()["runs"]) == 3
    assert "invalid cursor" in call(http, "ListRuns", 400, cursor="x")["message"]
    assert call(http, "Info")["functionCount"] == 3


async def test_a_failed_run_is_retried_patched_and_resumed(sdk, http):
    ran = []

    def fail():
        ran.append("c")
        raise NonRetryableError("broken")

    @function(id="f", triggers=GO)
    async def three(ctx):
        found = [
            await ctx.step.run(name, lambda name=name: ran.append(name) or name) for name in "ab"
        ]
        return [*found, await ctx.step.run("c", fail)]

    async with sdk.worker(three):
        await sdk.error(run := await sdk.start("go"))
        for again, steps in (
            (lambda: call(http, "RetryRun", id=run), ["c"]),
            (lambda: call(http, "RetryRun", id=run, fromStep="b"), ["b", "c"]),
            (
                lambda: http.post(
                    "/api/v1/runs/resume", json={"run_id": run, "from_step": f"{run}:a:0"}
                ),
                [*"abc"],
            ),
        ):
            ran.clear()
            again()
            await sdk.error(run)
            assert ran == steps
        assert "step not found" in call(http, "RetryRun", 404, id=run, fromStep="z")["message"]
        first, _, last = await sdk.steps(run)
        assert (last["status"], last["error"]["message"]) == ("failed", "broken")
        patched = plain(
            await sdk.rpc.runs.patch_step(
                request(v1.PatchStepRequest, step_id=last["id"], output={"x": "y"})
            )
        )
        assert (patched["status"], patched["output"]) == ("completed", {"x": "y"})
        answer = http.post("/api/v1/steps/patch", json={"step_id": first["id"], "output": "A"})
        assert answer.json()["original_output"] == "a"
        ran.clear()
        await sdk.rpc.runs.resume(v1.ResumeRunRequest(run_id=run))
        assert (await sdk.output(run), ran) == (["A", "b", {"x": "y"}], [])


async def test_a_patch_opens_no_wait_twice_and_may_end_one(sdk, http):
    @function(id="f", triggers=GO)
    async def waiter(ctx):
        first = await ctx.step.run("a", lambda: "old")
        return [first, (await ctx.step.wait_for_event("b", event="paid")).data]

    async with sdk.worker(waiter):
        await sdk.waits(run := await sdk.start("go"))
        call(http, "PatchStep", stepId=f"{run}:a:0", output="new")
        await sdk.until(run, "waiting")
        while (
            http.post(
                "/api/v1/steps/patch", json={"step_id": f"{run}:b:0", "output": 5}
            ).status_code
            == 412
        ):
            pass  # The API server holds the run for a moment.
        assert await sdk.output(run) == ["new", 5]
    assert [each["attempt"] for each in await sdk.steps(run)] == [1, 1]
