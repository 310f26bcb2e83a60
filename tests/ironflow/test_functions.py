"""Definitions of functions, their triggers and rules, and what a handler sees."""

import asyncio
import sys
import time

import pytest
from ironflow.rpc import v1
from ironflow.worker import NonRetryableError, RetryAfterError, function

import flo
from cluster.engine.ironflow.runs.definitions import LOSSES_MAX
from cluster.engine.ironflow.runs.inputs import path_into
from cluster.engine.ironflow.runs.outcomes import pause_ms
from tests.integration.kit import eventually
from tests.ironflow.kit import QUICK, Official, Poller, call

GO = [{"event": "go"}]


async def test_a_handler_sees_its_event_and_run(sdk, caplog):
    @function(id="look", triggers=GO)
    async def look(ctx):
        ctx.logger.warning("here")
        event, run = ctx.event, ctx.run
        return {
            "event": [event.id, event.name, event.version, event.idempotency_key, event.source],
            "given": [event.data, type(event.data["n"]).__name__, event.metadata],
            "time": event.timestamp.timestamp(),
            "run": [run.id, run.function_id, run.attempt, run.max_attempts],
        }

    async with sdk.worker(look):
        before, metadata = time.time(), {"trace": "t", "data": 1}
        sent = await sdk.emit("go", {"n": 7}, version=2, idempotency_key="k", metadata=metadata)
        output = await sdk.output(sent.run_ids[0])
    assert before - 1 <= output.pop("time") <= time.time() + 1
    assert output == {
        "event": [sent.event_id, "go", 2, "k", "api"],
        "given": [{"n": 7}, "int", metadata],
        "run": [sent.run_ids[0], "look", 1, 3],
    }
    assert [each.run_id for each in caplog.records if each.msg == "here"] == sent.run_ids


@pytest.mark.parametrize("data", [[1, "a"], "text", 1.5, {}, {"@event": {"name": "mine"}}])
def test_data_arrives_as_it_was_emitted(http, data):
    call(http, "RegisterFunction", id="f", triggers=GO)
    call(http, "Trigger", event="go", data=data)
    event = Poller(http, "f").job()["event"]
    assert (event["name"], event["data"]) == ("go", data)


async def test_a_definition_is_replaced_and_counted(sdk, http):
    first = call(http, "RegisterFunction", id="f", triggers=GO)
    same = call(http, "RegisterFunction", id="f", triggers=GO, description="")
    other = {"name": "Nice", "triggers": [{"event": "new"}], "recordingRetention": "forever"}
    second = call(http, "RegisterFunction", id="f", **other)
    assert [each.get("created", False) for each in (first, same, second)] == [True, False, False]
    assert [each["function"]["version"] for each in (first, same, second)] == [1, 1, 2]
    assert first["function"]["name"] == "f"
    assert (await sdk.rpc.functions.get(v1.GetFunctionRequest(id="f"))).name == "Nice"
    assert [len((await sdk.emit(name)).run_ids) for name in ("go", "new")] == [0, 1]
    for name in "gh":
        call(http, "RegisterFunction", id=name)
    page = await sdk.rpc.functions.list(v1.ListFunctionsRequest(limit=2))
    rest = await sdk.rpc.functions.list(v1.ListFunctionsRequest(cursor=page.next_cursor))
    assert [each.id for each in (*page.functions, *rest.functions)] == ["f", "g", "h"]
    await sdk.rpc.functions.delete(v1.DeleteFunctionRequest(id="f"))
    assert (await sdk.emit("new")).run_ids == []
    assert [each["id"] for each in http.get("/api/v1/functions").json()["functions"]] == ["g", "h"]
    assert "function not found" in call(http, "GetFunction", 404, id="f")["message"]


async def test_patterns_and_filters_choose_the_runs(sdk, http, endpoint, env):
    urgent = {"event": "order.*", "expression": "event.data.priority > 5"}
    call(
        http, "RegisterFunction", id="any", triggers=[{"event": "order.*"}, {"event": "order.paid"}]
    )
    call(http, "RegisterFunction", id="urgent", triggers=[urgent])
    for name, data, count in (
        ("order.paid", {"priority": 5}, 1),
        ("order.paid", {}, 1),
        ("user.new", {"priority": 9}, 0),
        ("order.paid", {"priority": 6}, 2),
    ):
        assert len((await sdk.emit(name, data)).run_ids) == count
    # Flo's own client evaluates no filter: the engine does so for it.
    async with flo.FloClient(endpoint, namespace=env) as client:
        for priority in (1, 9):
            assert list((await client.emit("order.paid", {"priority": priority})).runs) == ["any"]
    poller = Poller(http, "urgent")
    assert [poller.job()["event"]["data"]["priority"] for _ in range(2)] == [6, 9]
    assert call(http, "ListRuns", functionId="urgent")["totalCount"] == 2


def test_a_node_without_the_library_of_filters_says_so(http, monkeypatch):
    monkeypatch.setitem(sys.modules, "cel_expr_python", None)
    triggers = [{"event": "go", "expression": "data.never_compiled"}]
    refusal = call(http, "RegisterFunction", 501, id="f", triggers=triggers)
    assert "flo-cluster[cel]" in refusal["message"]


async def test_each_cron_rule_starts_runs_with_its_own_event(http):
    rules = {"tick": "* * * * * *", "tock": "* * * * * *", "leap": "0 0 29 2 *"}
    triggers = [{"cron": rule, "event": event} for event, rule in rules.items()]
    call(http, "RegisterFunction", id="f", triggers=triggers)
    try:
        worker = Poller(http, "f")
        assert {worker.job()["event"]["name"] for _ in range(2)} == {"tick", "tock"}
    finally:
        call(http, "DeleteFunction", id="f")


async def test_cron_triggers_become_a_schedule(http, endpoint, env):
    triggers = [{"cron": rule, "event": "tick"} for rule in ("0 9 * * *", "30 17 * * 5")]
    call(http, "RegisterFunction", id="f", triggers=triggers)
    async with flo.FloClient(endpoint, namespace=env) as client:
        (schedule,) = await client.schedules.list()
        assert schedule.cron == "0 9 * * *;30 17 * * 5"
        await client.schedules.run("f")
        event = Poller(http, "f").job()["event"]
        assert (event["name"], event["source"], event["data"]) == ("tick", "cron", {})
        call(http, "RegisterFunction", id="f")
        assert await client.schedules.list() == []


async def test_a_retry_keeps_the_completed_steps(sdk):
    ran = []

    @function(id="flaky", triggers=GO, retry={"max_attempts": 4, **QUICK})
    async def flaky(ctx):
        def second():
            ran.append(ctx.run.attempt)
            if ctx.run.attempt == 1:
                raise OSError("not yet")
            if ctx.run.attempt == 2:
                raise RetryAfterError("later", "10ms")
            return "done"

        await ctx.step.run("first", lambda: ran.append("first"))
        await ctx.step.sleep("nap", "1ms")
        return await ctx.step.run("second", second)

    run = await sdk.once(flaky)
    assert (run["output"], run["attempt"], run["maxAttempts"]) == ("done", 3, 4)
    assert ran == ["first", 1, 2, 3]
    steps = [
        (each["stepType"], each["status"], each["attempt"]) for each in await sdk.steps(run["id"])
    ]
    assert steps == [
        ("invoke", "completed", 1),
        ("sleep", "completed", 1),
        ("invoke", "completed", 3),
    ]


def test_pauses_between_attempts_grow_up_to_their_limit():
    retry = {"initial_delay_ms": 1000, "backoff_factor": 3.0, "max_delay_ms": 20_000}
    pauses = [pause_ms(retry, attempt, None) for attempt in (1, 2, 3, 4, 5000)]
    assert pauses == [1000, 3000, 9000, 20_000, 20_000]
    assert [pause_ms(retry, 1, asked) for asked in (5, 10**400, -1, "x")] == [5, 20_000, 1000, 1000]


async def test_a_failed_attempt_waits_for_its_pause(http, endpoint, env):
    retry = {"initialDelayMs": 3_600_000, "maxDelayMs": 7_200_000}
    call(http, "RegisterFunction", id="f", triggers=GO, retry=retry)
    call(http, "Trigger", event="go")
    poller = Poller(http, "f")
    poller.put(job := poller.job(), status="failed", error={"message": "no", "retryable": True})
    async with flo.FloClient(endpoint, namespace=env) as client:
        status = await client.runs.get(job["run_id"]).status()
    assert 3_600_000 <= status.due_ms - status.taken_ms < 3_900_000


async def test_spent_attempts_may_pause_the_run(sdk):
    attempts = []

    @function(id="f", triggers=GO, retry={"max_attempts": 2, "on_exhausted": "pause", **QUICK})
    async def stubborn(ctx):
        attempts.append(ctx.run.attempt)
        if len(attempts) < 4:
            raise OSError("down")
        return "up"

    async with sdk.worker(stubborn):
        run = await sdk.until(await sdk.start("go"), "paused")
        assert (run["pauseReason"], run["error"]["message"]) == ("retries_exhausted", "down")
        await sdk.rpc.runs.resume(v1.ResumeRunRequest(run_id=run["id"]))
        assert await sdk.output(run["id"]) == "up"
    assert attempts == [1, 2, 1, 2]


def test_a_run_may_be_paused_and_resumed_any_number_of_times(http):
    retry = {"maxAttempts": 1, "onExhausted": "pause"}
    call(http, "RegisterFunction", id="f", triggers=GO, retry=retry)
    call(http, "Trigger", event="go")
    poller = Poller(http, "f")
    for _ in range(LOSSES_MAX + 3):
        poller.put(job := poller.job(), status="failed", error={"retryable": True})
        assert call(http, "GetRun", id=job["run_id"])["status"] == "RUN_STATUS_PAUSED"
        call(http, "ResumeRun", runId=job["run_id"])
    assert job["completed_steps"] == call(http, "GetRunSteps", runId=job["run_id"])["steps"] == []


def test_a_dead_worker_does_not_fail_a_function_with_a_short_timeout(http):
    call(http, "RegisterFunction", id="f", triggers=GO, timeoutMs=100)
    call(http, "Trigger", event="go")
    first = Poller(http, "f").take()
    assert Poller(http, "f", name="w2").take()["run_id"] == first["run_id"]


async def test_an_execution_that_takes_too_long_fails_its_run(sdk):
    begun = []

    @function(id="slow", triggers=GO, timeout="100ms")
    async def slow(ctx):
        begun.append(ctx.run.attempt)
        await asyncio.Event().wait()

    run = await sdk.once(slow)
    assert (run["status"], run["error"]["code"]) == ("failed", "TIMEOUT")
    assert begun in ([1, 1], [1], [])  # Fewer if the machine has stalled before they began.


@pytest.mark.parametrize(
    ("rule", "admitted"),
    [
        ({"concurrency": {"limit": 2}}, [0, 1]),
        ({"concurrency": {"limit": 1, "key": "event.data.who"}, "pauseBehavior": "hold"}, [0, 2]),
        ({"concurrency": {"limit": 1, "key": "event.metadata.who"}}, [0, 2]),
        ({"actorKey": "data.who"}, [0, 2]),
    ],
)
async def test_runs_wait_for_capacity(sdk, http, rule, admitted):
    call(http, "RegisterFunction", id="f", triggers=GO, **rule)
    runs = [await sdk.start("go", {"who": who}, metadata={"who": who}) for who in "aab"]
    (held_back,) = set(runs) - {runs[at] for at in admitted}
    await sdk.until(held_back, "waiting_for_capacity")
    poller = Poller(http, "f")
    jobs = [poller.job(), poller.job()]
    assert [each["run_id"] for each in jobs] == [runs[at] for at in admitted]
    assert (await sdk.run(held_back))["status"] == "waiting_for_capacity"
    poller.put(jobs[0], status="completed")
    assert poller.job()["run_id"] == held_back


@pytest.mark.parametrize(
    ("concurrency", "admitted", "then"),
    [({"limit": 2, "key": "event.data.shop"}, [0, 2, 4], 3), ({"limit": 2}, [0, 2], 3)],
)
async def test_concurrency_and_actor_have_different_keys(sdk, http, concurrency, admitted, then):
    rules = {"concurrency": concurrency, "actorKey": "event.data.who"}
    call(http, "RegisterFunction", id="f", triggers=GO, **rules)
    runs = [await sdk.start("go", {"shop": s, "who": w}) for s, w in ("1a", "1a", "1b", "1c", "2d")]
    await sdk.until(runs[3], "waiting_for_capacity")
    poller = Poller(http, "f")
    jobs = {job["run_id"]: job for job in [poller.job() for _ in admitted]}
    assert set(jobs) == {runs[at] for at in admitted}
    for held_back in set(runs) - set(jobs):
        await sdk.until(held_back, "waiting_for_capacity")
    # This frees a slot of the shop, but not the actor for which the older run waits.
    poller.put(jobs[runs[2]], status="completed")
    assert poller.job()["run_id"] == runs[then]
    assert (await sdk.run(runs[1]))["status"] == "waiting_for_capacity"


async def test_a_debounce_keeps_the_last_event(sdk, http):
    debounce = {"periodMs": 3_600_000, "key": "who"}
    call(http, "RegisterFunction", id="f", triggers=GO, debounce=debounce)
    runs = [await sdk.start("go", {"who": who}) for who in "aba"]
    await sdk.until(runs[0], "cancelled")
    assert [(await sdk.run(each))["status"] for each in runs[1:]] == ["waiting", "waiting"]


async def test_errors_that_are_not_retried(sdk):
    @function(id="f", triggers=GO, schema=lambda data: int(data["n"]))
    async def strict(ctx):
        raise NonRetryableError(f"{ctx.event.data} is too many", code="QUOTA")

    async with sdk.worker(strict):
        runs = [await sdk.until(await sdk.start("go", {"n": n}), "failed") for n in ("x", "7")]
    assert [(each["error"]["code"], each["attempt"]) for each in runs] == [
        ("VALIDATION_ERROR", 1),
        ("QUOTA", 1),
    ]
    assert runs[1]["error"]["message"] == "7 is too many"


async def test_a_handler_gets_the_secrets_that_it_declares(sdk, http):
    for name in ("A", "B"):
        http.post("/api/v1/secrets", json={"name": name, "value": name * 3}).raise_for_status()

    @function(id="f", triggers=GO, secrets=["A", "MISSING"])
    async def tell(ctx):
        return dict(ctx.secrets)

    assert (await sdk.once(tell))["output"] == {"A": "AAA"}


async def test_an_event_cancels_matching_runs_of_its_environment(sdk, url, env):
    @function(id="f", triggers=GO, cancel_on=[{"event": "stop", "match": "data.id"}])
    async def patient(ctx):
        return (await ctx.step.wait_for_event("end", event="end")).data

    other = Official(url, env + "-other")
    async with other.rpc, sdk.worker(patient), other.worker(patient):
        one, two, foreign = [
            await it.start("go", {"id": n}) for it, n in ((sdk, 1), (sdk, 2), (other, 1))
        ]
        for it, run in ((sdk, one), (sdk, two), (other, foreign)):
            await it.waits(run)
        await sdk.emit("stop", {"id": 1})
        await sdk.emit("end", {"from": "own"})
        await sdk.until(one, "cancelled")
        assert await sdk.output(two) == {"from": "own"}
        await other.emit("end", {"from": "other"})
        assert await other.output(foreign) == {"from": "other"}
        with pytest.raises(Exception, match="run not found"):
            await other.run("r" + "0" * 26)
        listed = await other.rpc.runs.list(v1.ListRunsRequest())
        assert [each.id for each in listed.runs] == [foreign]


async def test_functions_of_an_app_and_of_ironflow_call_each_other(sdk, endpoint, env):
    app = flo.App(edition=2)

    @app.function
    async def double(number: int) -> int:
        return 2 * number

    @app.function(on="go")
    async def listen(ctx: flo.Context, order: dict) -> list:
        return [order, await ctx.wait_for("paid")]

    @function(id="outer")
    async def outer(ctx):
        return await ctx.step.invoke("double", ctx.event.data["n"], timeout="5m") + 1

    async with flo.FloClient(endpoint, namespace=env) as client, sdk.worker(outer):
        async with client.new_worker(app) as worker:
            serving = asyncio.create_task(worker.start())

            runs = []

            async def is_defined():
                if len(await client.runs.functions()) == 3:
                    runs.extend((await sdk.emit("go", {"a": 1})).run_ids)
                return runs

            await eventually("the app's functions are defined", is_defined)
            assert await client.call("outer", {"n": 4}) == 9
            await sdk.waits(runs[0])
            await sdk.emit("paid", {"b": 2}, metadata={"x": 1, "data": 2})
            assert await sdk.output(runs[0]) == [{"a": 1}, {"b": 2}]
        await serving


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("event.data.a.b", b"a.b"),
        ("$.data.a", b"a"),
        ("name", b"name"),
        ("event.name", b"@event.name"),
        ("metadata.a", b"@event.metadata.a"),
        ("data", b"@event.data"),
    ],
)
def test_paths_lead_into_the_input(text, path):
    assert path_into("key", text) == path


@pytest.mark.parametrize(
    ("fields", "status", "words"),
    [
        ({"id": ""}, 400, "the function's id"),
        ({"id": "@deploy"}, 400, "engine's own"),
        ({"triggers": [{}]}, 400, "an event or a cron rule"),
        ({"triggers": [{"event": "a b"}]}, 400, "no spaces"),
        ({"triggers": [{"event": "a", "expression": "1 +"}]}, 400, "1 +"),
        ({"triggers": [{"cron": "61 * * * *"}]}, 400, "cron rule"),
        ({"triggers": GO * 65}, 400, "64"),
        ({"retry": {"maxAttempts": -1}}, 400, "max_attempts"),
        ({"retry": {"backoffFactor": 0.5}}, 400, "backoff_factor"),
        ({"retry": {"onExhausted": "cry"}}, 400, "fail, pause"),
        (
            {"concurrency": {"limit": 1, "key": "a"}, "debounce": {"periodMs": 1}},
            400,
            "different keys",
        ),
        ({"concurrency": {"limit": 1, "key": "a + b"}}, 400, "the path of a field"),
        ({"cancelOn": [{"match": "a"}]}, 400, "event name"),
        ({"preferredMode": "push"}, 400, "endpoint_url"),
        ({"metadata": {"a": "x" * 20_000}}, 400, "shorten"),
        ({"pauseBehavior": "drop"}, 400, "hold, release"),
    ],
)
def test_a_wrong_definition_is_refused_whole(http, fields, status, words):
    assert words in call(http, "RegisterFunction", status, **{"id": "f"} | fields)["message"]
    assert http.get("/api/v1/functions").json()["functions"] == []
