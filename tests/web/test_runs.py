"""The routes of functions, actions, runs and workers."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from flo import App, Context, NonRetryableError, current_run
from flo.web._blocked_runs import COUNTED_MAX
from tests.support.waiting import until_sync
from tests.web.support import events, ok, pages, refused


@pytest.fixture
def _worker(sdk, api):
    app = App(edition=2)

    def double(number: int) -> int:
        current_run().publish("a\r\nb")
        return 2 * number

    @app.function(name="order")
    async def order(ctx: Context, number: int) -> int:
        doubled = await ctx.step(double, number)
        if not await ctx.receive("approval"):
            raise NonRetryableError("not approved")
        return doubled

    worker = sdk.new_worker(app, labels={"gpu": True}, worker_id="w1")
    with ThreadPoolExecutor() as threads:
        working = threads.submit(worker.start)
        try:
            until_sync(lambda: ok(api.get("/v1/functions"))["functions"])
            yield
        finally:
            worker.stop()
            working.result()


def shown(api, run, state):
    return until_sync(lambda: (it := ok(api.get(f"/v1/runs/{run}")))["state"] == state and it)


@pytest.mark.usefixtures("_worker")
def test_output_is_followed_to_the_end_of_its_run_and_resumed(api, sdk):
    run = sdk.start("order", 1)
    path = f"/v1/runs/{run.id}/output"
    with api.stream("GET", path) as response:
        coming = events(response.iter_raw())
        told = [next(coming) for _ in range(3)]
        run.send("approval", True)
        told += coming
    assert [it.id for it in run.output()] == [number for number, _, _ in told[:3]]
    assert (json.loads(told[1][2])["data"], told[3][1:]) == ("a\r\nb", ("end", "completed"))
    for headers, first in (({}, 1), ({"Last-Event-ID": told[1][0]}, 2)):
        with api.stream("GET", f"{path}?after={told[0][0]}", headers=headers) as response:
            assert list(events(response.iter_raw())) == told[first:]
    refused(api.get(path, headers={"Last-Event-ID": "x"}), 400)
    refused(api.get(f"/v1/runs/r{'0' * 26}/output"), 404)


@pytest.mark.usefixtures("_worker")
def test_a_run_from_its_start_to_its_result(api):
    params = {"key": "7", "labels": '{"gpu": true}', "priority": 200}
    run = ok(api.post("/v1/functions/order/runs", params=params, content=b"\xef\xbb\xbf21\r\n"))[
        "id"
    ]
    assert ok(api.post("/v1/functions/order/runs?key=7", json=1)) == {"id": run, "existed": True}
    found = shown(api, run, "waiting")
    assert (found["input"], found["labels"], found["priority"]) == ("21", ["gpu=true"], 200)
    steps = [(each["kind"], each["status"], each["output"]) for each in found["steps"]]
    assert steps == [("step", "done", "42"), ("receive", "open", "")]
    assert "waits for the message 'approval'" in found["why"][0]
    assert ok(api.get(f"/v1/runs/{run}/result?wait=1ms"))["state"] is None
    clicks = [ok(api.post(f"/v1/runs/{run}/messages/approval?key=1", json=True)) for _ in range(2)]
    assert clicks == [{"id": run, "sent": "approval", "existed": each} for each in (False, True)]
    result = ok(api.get(f"/v1/runs/{run}/result?wait=50s"))
    assert result == {"id": run, "state": "completed", "output": "42", "error": None}
    assert shown(api, run, "completed")["output"] == "42"
    refused(api.post(f"/v1/runs/{run}/messages/approval"), 409)
    assert ok(api.get("/v1/functions"))["functions"][0]["counts"]["completed"] == 1
    (worker,) = until_sync(lambda: ok(api.get("/v1/workers"))["workers"])
    assert (worker["worker"], worker["functions"], worker["labels"]) == (
        "w1",
        ["order"],
        ["gpu=true"],
    )


@pytest.mark.usefixtures("_worker")
def test_a_failed_run_is_run_again(api):
    run = ok(api.post("/v1/functions/order/runs", json=1))["id"]
    ok(api.post(f"/v1/runs/{run}/messages/approval", json=False))
    result = ok(api.get(f"/v1/runs/{run}/result?wait=50s"))
    assert (result["state"], result["output"]) == ("failed", None)
    assert "not approved" in result["error"]
    assert ok(api.post(f"/v1/runs/{run}/retry?from_step=1"))["changed"]
    ok(api.post(f"/v1/runs/{run}/messages/approval", json=True))
    assert ok(api.get(f"/v1/runs/{run}/result?wait=50s"))["output"] == "2"


def test_a_rollback_is_stopped_and_continued(api, sdk):
    app = App(edition=2)

    @app.function(name="pay")
    async def pay(ctx: Context) -> None:
        ctx.compensate(print, "refund")
        await ctx.receive("never")

    worker = sdk.new_worker(app)
    run = sdk.start(pay).id
    with ThreadPoolExecutor() as threads:
        threads.submit(worker.start)
        try:
            assert shown(api, run, "waiting")["rollback"] is None
        finally:
            worker.stop()
    orders = ("rollback", "cancel", "cancel", "cancel?force=true")
    changed = [ok(api.post(f"/v1/runs/{run}/{each}"))["changed"] for each in orders]
    assert changed == [False, True, False, True]
    (listed,) = ok(api.get("/v1/runs"))["runs"]
    assert listed["rollback"] == "unfinished"
    assert "was stopped" in listed["not_undone"]
    assert ok(api.post("/v1/runs/retry?states=cancelled&dry_run=true"))["rolled_back"] == [run]
    assert ok(api.post(f"/v1/runs/{run}/rollback"))["changed"]
    assert shown(api, run, "ready")["rollback"] == "running"


def test_an_action_is_invoked_paused_and_cancelled(api, sdk):
    refused(api.post("/v1/actions/resize/invoke"), 404)
    sdk.action.register("resize")
    assert [each["action"] for each in ok(api.get("/v1/actions?prefix=r"))["actions"]] == ["resize"]
    run = ok(api.post("/v1/actions/resize/invoke", content=b"\xff"))["id"]
    found = shown(api, run, "ready")
    assert found["input_base64"] == "/w=="
    assert "No worker serves 'resize'" in found["why"][0]
    assert ok(api.post(f"/v1/runs/{run}/pause"))["changed"]
    assert shown(api, run, "ready")["paused"]
    assert [ok(api.post(f"/v1/runs/{run}/resume"))["changed"] for _ in range(2)] == [True, False]
    refused(api.post(f"/v1/runs/{run}/retry"), 409)
    assert ok(api.post(f"/v1/runs/{run}/cancel?reason=not+needed"))["changed"]
    assert shown(api, run, "cancelled")["error"] == "not needed"


def test_runs_are_listed_in_pages_while_new_ones_start(api, sdk):
    for name in ("a", "ab", "b"):
        sdk.action.register(name)
    with ThreadPoolExecutor(20) as threads:
        started = list(threads.map(sdk.start, ["a"] * 60 + ["ab", "b"] * 5))
    listed = []
    for page in pages(api, "/v1/runs", "runs", limit=7):
        listed += page
        sdk.start("b", delay="1h")
    assert sorted(each["id"] for each in listed) == sorted(each.id for each in started)
    times = [each["created_ms"] for each in listed]
    assert times == sorted(times, reverse=True)
    started[0].cancel()
    assert len(ok(api.get("/v1/runs?function=a"))["runs"]) == 60
    (ended,) = ok(api.get("/v1/runs?state=cancelled,failed"))["runs"]
    assert ended["id"] == started[0].id


def test_what_is_no_run(api):
    refused(api.get(f"/v1/runs/r{'0' * 26}"), 404)
    refused(api.get("/v1/runs/nonsense"), 400)
    refused(api.get("/v1/runs?function=missing"), 404)
    refused(api.get("/v1/runs?cursor=00"), 400)
    assert "ready or running" in refused(api.get("/v1/runs?state=asleep"), 400)
    refused(api.post("/v1/functions/missing/runs"), 404)
    refused(api.post("/v1/functions/missing/runs", content=b"Ada"), 400)
    refused(api.post("/v1/functions/missing/runs?labels=[]"), 400)


@pytest.mark.usefixtures("_worker")
def test_a_step_is_patched_and_the_history_tells(api):
    run = ok(api.post("/v1/functions/order/runs", json=21))["id"]
    shown(api, run, "waiting")
    ok(api.post(f"/v1/runs/{run}/pause"))
    patch = f"/v1/runs/{run}/steps/0/patch"
    assert ok(api.post(patch, params={"reason": "zu früh"}, json=7)) == {"id": run, "patched": 0}
    refused(api.post(patch, content=b"seven"), 400)
    refused(api.post(f"/v1/runs/{run}/steps/9/patch", json=7), 400)
    refused(api.post(f"/v1/runs/{run}/steps/0/accept"), 400)

    history = f"/v1/runs/{run}/history"
    entries = ok(api.get(history))["entries"]
    assert list(pages(api, history, "entries", limit=4)) == [entries[:4], entries[4:]]
    important = [each for each in entries if each["significant"]]
    assert list(pages(api, history, "entries", significant=True, limit=4)) == [important]
    edit = entries[-1]
    assert (edit["former"], edit["output"], edit["reason"]) == ("42", "7", "zu früh")
    refused(api.get(history, params={"cursor": "ab"}), 400)

    then = ok(api.get(f"/v1/runs/{run}", params={"at": edit["at_ms"] - 1}))
    assert [each["output"] for each in then["steps"]] == ["42", ""]
    refused(api.get(f"/v1/runs/{run}", params={"at": 1}), 404)
    ok(api.post(f"/v1/runs/{run}/resume"))
    ok(api.post(f"/v1/runs/{run}/messages/approval", json=True))
    assert shown(api, run, "completed")["output"] == "7"


def test_a_blocked_run_shows_its_reason(sdk, api):
    app, replays = App(edition=2), []

    @app.function
    async def order(ctx: Context) -> None:
        if replays:
            raise KeyError("setting")
        replays.append(None)
        await ctx.sleep(0)

    with ThreadPoolExecutor() as threads, sdk.new_worker(app) as worker:
        threads.submit(worker.start)
        run = sdk.start(order).id
        found = until_sync(lambda: (it := ok(api.get(f"/v1/runs/{run}")))["blocked"] and it)
        assert found["state"] == "delayed"
        assert found["blocked"].endswith("KeyError: 'setting'")
        assert found["why"][0] == f"The run is blocked: {found['blocked']}"
        until_sync(lambda: ok(api.get("/v1/runs"))["runs"][0]["blocked"])


def test_a_stored_step_is_accepted(sdk, api):
    app, charged = App(edition=2), []

    def charge(what: str) -> str:
        charged.append(what)
        return what

    @app.function
    async def order(ctx: Context) -> str:
        paid = await ctx.step(charge, "fee" if charged else "goods")
        await ctx.sleep(0)
        return paid

    with ThreadPoolExecutor() as threads, sdk.new_worker(app) as worker:
        threads.submit(worker.start)
        run = sdk.start(order).id
        assert "other arguments" in until_sync(lambda: ok(api.get(f"/v1/runs/{run}"))["blocked"])
        refused(api.post(f"/v1/runs/{run}/steps/1/accept"), 400)
        answer = ok(api.post(f"/v1/runs/{run}/steps/0/accept", params={"reason": "meant so"}))
        assert answer == {"id": run, "accepted": 0}
        assert (shown(api, run, "completed")["output"], charged) == ('"goods"', ["goods"])
    entries = ok(api.get(f"/v1/runs/{run}/history"))["entries"]
    assert "meant so" in [each["reason"] for each in entries]


def test_changed_arguments_are_accepted(sdk, api):
    app, prompts = App(edition=2), ["old"]

    @app.function
    async def agent(ctx: Context) -> list[int]:
        said = [await ctx.step(len, prompts[-1]) for _ in range(3)]
        await ctx.receive("go")
        return said

    with ThreadPoolExecutor() as threads, sdk.new_worker(app) as worker:
        threads.submit(worker.start)
        first, second = runs = [sdk.start(agent) for _ in range(2)]
        for run in runs:
            shown(api, run.id, "waiting")
        prompts.append("newer")
        for run in runs:
            run.send("go")
            until_sync(lambda run=run: run.status().blocked)
        of_run = f"/v1/runs/{first.id}/accept-arguments"
        of_function = "/v1/functions/agent/accept-arguments"
        counts = {"matched": 2, "changed": 0, "skipped": 0, "cursor": None}
        assert ok(api.post(of_run, params={"dry_run": "true"}))["accepted"]
        assert ok(api.post(of_function, params={"dry_run": "true"})) == counts
        assert ok(api.post(of_run)) == {"id": first.id, "accepted": True}
        assert first.result() == [3, 3, 3]
        assert ok(api.post(of_function, params={"reason": "a typo"}))["changed"] == 1
        assert second.result() == [3, 3, 3]
        assert (second.accept_arguments(), sdk.runs.accept_arguments(agent).matched) == (False, 0)
    assert "a typo" in [entry.reason for entry in second.history()]
    refused(api.post("/v1/functions/agnet/accept-arguments"), 404)


@pytest.mark.extended
def test_blocked_runs_are_counted_up_to_a_limit(api, sdk):
    def shipping(address: str) -> App:
        app = App(edition=2)

        @app.function
        async def ship(ctx: Context) -> None:
            await ctx.step(str.upper, address)
            await ctx.receive("packed")

        return app

    def serve(app: App, condition) -> None:
        worker = sdk.new_worker(app)
        with ThreadPoolExecutor() as threads:
            working = threads.submit(worker.start)
            try:
                until_sync(condition, pause_s=0.1)
            finally:
                worker.stop()
                working.result()

    def counted() -> list:
        return ok(api.get("/v1/blocked-runs"))["functions"]

    old = shipping("old")
    runs = [sdk.start(old.functions["ship"]) for _ in range(COUNTED_MAX + 1)]
    sdk.start("ship", delay="1h")
    serve(old, lambda: sdk.runs.functions()[0].counts["waiting"] == len(runs))
    assert counted() == []
    for some, count, more in (runs[:2], 2, False), (runs[2:], COUNTED_MAX, True):
        for run in some:
            run.send("packed")
        wanted = [{"function": "ship", "blocked": count, "more": more}]
        serve(shipping("new"), lambda wanted=wanted: counted() == wanted)


def test_only_the_changes_of_a_run_are_fetched(sdk, api):
    app = App(edition=2)

    @app.function
    async def chat(ctx: Context, prompt: str) -> None:
        for _ in range(2):
            for turn in range(20):
                await ctx.step(str, turn)
            await ctx.receive("go")

    def changes(before):
        return ok(api.get(f"/v1/runs/{run.id}/changes", params={"cursor": before["cursor"]}))

    with ThreadPoolExecutor() as threads, sdk.new_worker(app) as worker:
        threads.submit(worker.start)
        run = sdk.start(chat, "Be brief.")
        whole = shown(api, run.id, "waiting")
        first = ok(api.get(f"/v1/runs/{run.id}/changes"))
        assert (first["whole"], first["run"]) == (True, whole)
        same = changes(first)
        assert (same["whole"], same["run"]["input"]) == (False, "")
        assert (same["run"]["why"], same["run"]["steps"]) == (whole["why"], whole["steps"][20:])
        run.send("go")
        until_sync(lambda: run.status().step_count == 42)
        assert changes(same)["run"]["steps"] == shown(api, run.id, "waiting")["steps"][20:]
        run.send("go")
        whole, last = shown(api, run.id, "completed"), changes(same)
    assert (last["whole"], last["run"]) == (True, whole)
    assert changes(last) == {"run": None, "whole": False, "cursor": last["cursor"]}
    refused(api.get(f"/v1/runs/{run.id}/changes", params={"cursor": "AAAA"}), 400)
