"""The routes of workflows, schedules and events."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from flo import App
from tests.support.waiting import until_sync
from tests.web.support import ok, pages, refused

APPROVAL = b"""# caf\xc3\xa9
kind: Workflow
name: approval
version: "1"
schedule: {cron: "0 0 29 2 *", input: {who: timer}}
searchAttributes: [{name: who, from: input.who}]
start:
  waitForSignal: {type: approved}
  transitions: {success: flo.Completed}
output: {by: $.steps._start.output}
"""


@pytest.fixture
def _approval(api):
    assert ok(api.put("/v1/workflows/approval", content=APPROVAL)) == {"workflow": "approval"}


def shown(api, run, status):
    return until_sync(
        lambda: (it := ok(api.get(f"/v1/workflow-runs/{run}")))["status"] == status and it
    )


@pytest.mark.usefixtures("_approval")
def test_definitions_keep_their_texts(api):
    path, second = "/v1/workflows/approval", APPROVAL.replace(b'"1"', b'"2"')
    ok(api.put(path, content=second))
    assert api.get(path).content == second
    assert api.get(f"{path}?version=1").content == api.get(f"{path}?revision=1").content == APPROVAL
    for encoding in ("gzip, deflate", "identity"):
        answer = api.get(f"{path}/program?revision=1", headers={"accept-encoding": encoding})
        assert ("content-encoding" in answer.headers) == (encoding != "identity")
        assert (ok(answer)["version"], ok(answer)["steps"]["start"]["signal"]) == ("1", "approved")
    for missing in (f"{path}?version=3", f"{path}/program?revision=3", "/v1/workflows/approva"):
        refused(api.get(missing), 404)
    refused(api.get(f"{path}?version=1&revision=1"), 400)
    assert "flo.Complete" in refused(api.put(path, content=second.replace(b"ted}", b"te}")), 400)

    ok(api.post(f"{path}/disable"))
    (row,) = ok(api.get("/v1/workflows"))["workflows"]
    assert (row["workflow"], row["version"], row["disabled"]) == ("approval", "2", True)
    assert "disabled" in refused(api.post(f"{path}/runs"), 400, "refused")
    ok(api.post(f"{path}/enable"))
    ok(api.post(f"{path}/runs"))
    refused(api.post("/v1/workflows/other/disable"), 404)


@pytest.mark.usefixtures("_approval")
def test_runs_are_started_found_signalled_and_cancelled(api):
    start = "/v1/workflows/approval/runs"
    assert ok(api.post(f"{start}?name=a%2Fb", json={"who": "Ada"})) == {"run": "a/b"}
    other = ok(api.post(f"{start}?key=k"))["run"]
    assert ok(api.post(f"{start}?key=k"))["run"] == other
    refused(api.post(f"{start}?name=a%2Fb"), 409)
    refused(api.post(start, content=b"{"), 400)
    run = shown(api, "a%2Fb", "waiting")
    assert (run["signal"], run["revision"], run["attributes"]) == ("approved", 1, {"who": "Ada"})
    assert ok(api.get(f"/v1/runs/{run['id']}"))["function"] == "@workflow/approval"

    def listed(**query):
        found = pages(api, "/v1/workflow-runs", "runs", limit=1, **query)
        return [each["run"] for page in found for each in page]

    assert (listed(), listed(search="ADA")) == ([other, "a/b"], ["a/b"])
    ok(api.post("/v1/workflow-runs/a%2Fb/signals/approved", json="Alan"))
    assert shown(api, "a%2Fb", "completed")["output"] == '{"by":"Alan"}'
    refused(api.post("/v1/workflow-runs/a%2Fb/signals/approved"), 400)
    history = pages(api, "/v1/workflow-runs/a%2Fb/history", "events", limit=2)
    types = [each["type"] for page in history for each in page]
    assert (types[0], types[-1]) == ("workflow_started", "workflow_completed")
    ok(api.post(f"/v1/workflow-runs/{other}/cancel?reason=late"))
    assert shown(api, other, "cancelled")["error"] == "late"
    assert listed(workflow="approval", status="cancelled") == [other]
    refused(api.get("/v1/workflow-runs/nobody"), 404)


@pytest.mark.usefixtures("_approval")
def test_a_schedule_is_paused_and_run(api):
    path = "/v1/schedules/@workflow%2Fapproval"
    assert [ok(api.post(f"{path}/pause"))["changed"] for _ in range(2)] == [True, False]
    (row,) = ok(api.get("/v1/schedules"))["schedules"]
    assert (row["function"], row["paused"], row["next_ms"]) == ("@workflow/approval", True, None)
    assert ok(api.post(f"{path}/resume"))["changed"]
    run = shown(api, ok(api.post(f"{path}/run"))["id"], "waiting")
    assert run["attributes"] == {"who": "timer"}
    refused(api.post("/v1/schedules/approval/run"), 404)
    functions = ok(api.get("/v1/functions"))["functions"]
    assert [each["engine"] for each in functions] == [True] * 3


def test_an_event_starts_the_functions_that_listen(api, sdk):
    app = App(edition=2)

    @app.function(on="order.*", cancel_on={"gone": "id"}, concurrency=2, key="id")
    async def ship(order: dict) -> int:
        return order["id"]

    worker = sdk.new_worker(app)
    with ThreadPoolExecutor() as threads:
        working = threads.submit(worker.start)
        try:
            until_sync(lambda: ok(api.post("/v1/events/order.test", json={"id": 0}))["runs"])
            event = ok(api.post("/v1/events/order.placed?key=7", json={"id": 7}))
            assert sdk.runs.get(event["runs"][0]["id"]).result(60) == 7
        finally:
            worker.stop()
            working.result()
    assert ok(api.post("/v1/events/order.placed?key=7")) == event | {"existed": True}
    refused(api.post("/v1/events/order.*"), 400)
    ok(api.post("/v1/events/other", params={"schema_version": 2, "metadata": '{"by": "ü"}'}))
    (other,) = ok(api.get("/v1/events?name=other"))["events"]
    assert (other["schema_version"], other["metadata"]) == (2, '{"by":"ü"}')
    for wrong in ("metadata=7", "metadata={", "schema_version=0", 'metadata={"a":1e999}'):
        refused(api.post(f"/v1/events/other?{wrong}"), 400)
    for unreadable in (b"1e999", rb'"\ud800"'):
        refused(api.post("/v1/events/order.placed", content=unreadable), 400)
    refused(api.post("/v1/events/order.placed", json="x" * 600_000), 413)
    (row,) = ok(api.get("/v1/functions"))["functions"]
    assert (row["on"], row["concurrency"], row["key"]) == (["order.*"], 2, "id")
    assert row["cancel_on"] == [{"event": "gone", "field": "id"}]
