"""Replies as the JavaScript SDKs read them: plain JSON, by the names that their pages show."""

import json
from base64 import b64decode, b64encode

import pytest

from tests.ironflow.kit import Poller, done

NODE = {"user-agent": "node"}
BROWSER = {"user-agent": "Mozilla/5.0"}
GENERATED = {"connect-protocol-version": "1"}


def ask(http, method, body, headers=NODE):
    answer = http.post(f"/ironflow.v1.{method}", json=body, headers=headers)
    assert answer.status_code == 200, answer.text
    return answer.json()


def started(http, data):
    ask(http, "IronflowService/RegisterFunction", {"id": "f", "triggers": [{"event": "go"}]})
    return ask(http, "IronflowService/Trigger", {"event": "go", "data": data})["runIds"][0]


@pytest.mark.parametrize("value", [[1, 2], "text", 0, False])
def test_a_payload_that_is_no_object_is_in_the_field_that_its_client_reads(http, value):
    run = started(http, value)

    def input_for(headers):
        found = ask(http, "IronflowService/GetRun", {"id": run}, headers)
        return {name: found[name] for name in ("input", "inputValue") if name in found}

    for plain in (NODE, BROWSER):
        assert input_for(plain) == {"input": value, "inputValue": value}
    for strict in ({}, NODE | GENERATED, BROWSER | GENERATED):
        assert input_for(strict) == {"inputValue": value}


def failed(http, step_count=1):
    run, worker = started(http, {}), Poller(http, "f")
    job = worker.job()
    steps = [done(job, f"s{number}", [number]) for number in range(step_count)]
    error = {"message": "no", "retryable": False}
    worker.put(job, status="failed", error=error, steps=steps).raise_for_status()
    return run


def test_time_travel_has_the_documented_fields_beside_the_standard_ones(http):
    run = failed(http)
    request = {"run_id": run, "step_id": f"{run}:s0:0", "timestamp": "2100-01-01T00:00:00.000Z"}
    step = {"id": request["step_id"], "name": "s0", "status": "completed", "output": [0]}
    for method, added in (
        ("GetRunStateAt", {"runId": run, "status": "failed", "steps": [step]}),
        ("GetStepOutputAt", {"outputValue": [0]}),
    ):
        standard = ask(http, f"TimeTravelService/{method}", request, GENERATED)
        added["timestamp"] = request["timestamp"]
        assert not added.keys() & standard.keys()
        assert ask(http, f"TimeTravelService/{method}", request) == standard | added


def test_an_audit_trail_has_all_entries_and_both_spellings(http):
    trail = ask(http, "AuditService/GetAuditTrail", {"run_id": failed(http, 110)})
    assert len(trail["entries"]) == trail["total_count"] == trail["totalCount"] > 110
    assert trail["entries"] == [
        {
            "id": it["id"],
            "type": it["event_type"],
            "timestamp": it["createdAt"],
            "data": it["payload"],
        }
        for it in trail["events"]
    ]


def test_a_resumed_run_has_both_spellings(http):
    run = http.post("/api/v1/runs/resume", json={"run_id": failed(http)}, headers=NODE).json()
    assert (run["functionId"], run["createdAt"]) == (run["function_id"], run["created_at"])


def test_a_schema_comes_with_its_document(http):
    path, document = "/api/v1/events/schemas", {"type": "object"}
    body = {"event_name": "a", "version": 1, "schema_json": '{"type":"object"}'}
    found = [http.post(path, json=body, headers=NODE).json()]
    found += [http.get(path + tail, headers=NODE).json() for tail in ("/a", "/a/1")]
    found += http.get(path, headers=NODE).json()["schemas"]
    assert [each["schema"] for each in found] == [document] * 4


def test_a_webhook_source_suits_the_older_and_the_newer_sdk(http):
    source = ask(http, "WebhookService/CreateWebhookSource", {"name": "shop", "event_prefix": "p"})
    assert (source["name"], source["eventPrefix"], source["event_prefix"]) == ("shop", "p", "p")


def test_each_sdk_finds_the_list_of_projections(http):
    ask(http, "ProjectionService/RegisterProjection", {"name": "total", "events": ["a"]})
    (listed,) = http.get("/api/v1/projections", headers=NODE).json()
    assert http.get("/api/v1/projections", headers=BROWSER).json()["projections"] == [listed]


def paused(http):
    run, worker = started(http, {}), Poller(http, "f")
    job = worker.job()
    sleep = {"step_id": f"{run}:z:0", "type": "sleep", "until": "2080-01-01T00:00:00Z"}
    steps = [done(job, "a", {"n": 1})]
    worker.put(job, status="yielded", steps=steps, **{"yield": sleep}).raise_for_status()
    ask(http, "IronflowService/PauseRun", {"run_id": run})
    return {"run_id": run, "step_id": f"{run}:a:0", "new_output": "2"}


def test_the_browser_finds_what_a_paused_run_has(http):
    request = paused(http)
    state = ask(http, "IronflowService/GetPausedState", request, BROWSER)
    assert (state["pause_reason"], state["next_step_hint"]) == ("requested", "z")
    assert state["steps"][0]["completed_at"]
    reply = ask(http, "IronflowService/InjectStepOutput", request, BROWSER)
    assert (reply["step_id"], reply["previous_output"]) == (request["step_id"], '{"n":1}')


def test_an_sdk_that_injects_base64_gets_the_previous_output_in_base64(http):
    request = paused(http) | {"new_output": b64encode(b'{"n":2}').decode()}
    reply = ask(http, "IronflowService/InjectStepOutput", request)
    assert b64decode(reply["previousOutput"]) == b'{"n":1}'
    assert ask(http, "IronflowService/InjectStepOutput", request, {})["previousOutput"] == '{"n":2}'


@pytest.mark.parametrize(
    "headers",
    [
        NODE | {"x-ironflow-sdk": "node/0.55.0"},
        BROWSER | {"x-user-agent": "ironflow-browser/0.48.0"},
        GENERATED | {"x-ironflow-sdk": "go/0.55.0"},
    ],
)
def test_an_sdk_that_names_its_version_gets_base64_and_whole_enums(http, headers):
    reply = ask(http, "IronflowService/InjectStepOutput", paused(http), headers)
    assert b64decode(reply["previousOutput"]) == b'{"n":1}'
    request = {"event": "go", "timeout_ms": 1}
    (result,) = ask(http, "IronflowService/TriggerSync", request, headers)["results"]
    assert result["status"] == "RUN_STATUS_WAITING"


def test_the_browser_can_decode_a_runs_state_with_atob(http):
    run = started(http, {"é": "🙂"})
    asked = {"runId": run, "timestamp": "2080-01-01T00:00:00Z"}
    state = ask(http, "TimeTravelService/GetRunStateAt", asked, BROWSER)["snapshot"]
    assert json.loads(b64decode(state["input"]).decode("latin-1")) == {"é": "🙂"}


def test_a_wait_that_times_out_has_the_duration_that_the_browser_requires(http):
    started(http, {})
    asked = {"event": "go", "timeout_ms": 1}
    assert ask(http, "IronflowService/TriggerSync", asked, BROWSER)["results"][0]["durationMs"] == 0
