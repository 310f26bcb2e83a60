"""A successful call of every route of the client port. Each function takes a `RouteCaller`."""

from tests.support.waiting import until_sync

WORKFLOW = """
kind: Workflow
name: {}
version: "1"
schedule: {{cron: "0 2 29 2 *"}}
start:
  wait_for_signal: {{type: verdict}}
  transitions: {{success: flo.Completed}}
"""
QUEUE = "/v1/queues/{queue}"
STREAM = "/v1/streams/{stream}"
GROUP = STREAM + "/groups/{group}"


def keys(call):
    call.parts["key"] = "document"
    call("PUT /v1/kv/{key}", {"a": 1})
    call("PUT /v1/json/{key}", [1.5], path="$.b")
    call("POST /v1/touch/{key}", ttl="1h")
    call("POST /v1/mget", {"keys": ["document", "absent"]})
    for path in ("kv", "kv/{key}", "json/{key}", "history/{key}"):
        call(f"GET /v1/{path}")
    call("DELETE /v1/json/{key}", path="$.b")
    call("DELETE /v1/kv/{key}")
    call("POST /v1/incr/{key}")
    call("POST /v1/transactions", {"operations": [{"incr": {"key": "document"}}]})


def fill_queue(call, name):
    """Leaves a ready, a leased and a dead message; returns the number of the leased one."""
    call.parts["queue"] = name
    dead, leased, _ = [call(f"POST {QUEUE}/messages", each)["seq"] for each in "abc"]
    call(f"POST {QUEUE}/dequeue", count=2, visibility="1h")
    call(f"POST {QUEUE}/nack", {"seqs": [dead], "dead": True})
    return leased


def queues(call):
    leased = fill_queue(call, "mails")
    for path in ("/v1/queues", QUEUE, f"{QUEUE}/messages", f"{QUEUE}/dead"):
        call(f"GET {path}")
    for verb in ("touch", "ack"):
        call(f"POST {QUEUE}/{verb}", {"seqs": [leased]})
    call(f"POST {QUEUE}/requeue", {"all": True})
    call(f"DELETE {QUEUE}/dead")
    call(f"POST {QUEUE}/purge")
    call(f"POST {QUEUE}/limits", {"max_messages": 0})
    call(f"GET {QUEUE}/usage")
    call("GET /v1/usage")
    call.parts["name"] = "unlimited"
    call("POST /v1/namespaces/{name}/limits", {"max_bytes": 0})
    call(f"DELETE {QUEUE}")


def fill_stream(call, name):
    """Leaves the group `g` with two pending records; returns their ids."""
    call.parts.update(stream=name, group="g")
    ids = [call(f"POST {STREAM}/records", each)["id"] for each in "ab"]
    assert len(call(f"POST {GROUP}/read", consumer="c", count=2)["records"]) == 2
    return ids


def streams(call):
    ids = fill_stream(call, "clicks")
    for path in ("/v1/streams", STREAM, f"{STREAM}/records", f"{STREAM}/groups"):
        call(f"GET {path}")
    for end in ("", "/pending", "/dead"):
        call(f"GET {GROUP}{end}")
    call.first_event(f"GET {STREAM}/follow")
    call(f"POST {GROUP}/claim", {"consumer": "c"})
    for verb in ("touch", "nack", "ack"):
        call(f"POST {GROUP}/{verb}", {"ids": ids})
    call(f"POST {GROUP}/requeue", {"all": True})
    call(f"DELETE {GROUP}/dead")
    call(f"DELETE {GROUP}")
    call(f"POST {STREAM}/trim", keep=1)
    call(f"DELETE {STREAM}", force=True)


def runs(call):
    """Needs `parts` with a function, an action and a failed run with one step."""
    call.parts.update(step=0, message="m", event="e")
    for end in ("", "/result", "/history", "/changes"):
        call(f"GET /v1/runs/{{run}}{end}")
    call.first_event("GET /v1/runs/{run}/output")
    call("POST /v1/runs/{run}/steps/{step}/patch", {})
    # Only a blocked run has a step to accept, but this response comes from reading the run.
    refused = call.http.request(*call._target("POST /v1/runs/{run}/steps/{step}/accept"))
    assert "the run is not blocked on step" in refused.text
    assert not call("POST /v1/runs/{run}/accept-arguments")["accepted"]
    assert call("POST /v1/functions/{function}/accept-arguments")["matched"] == 0
    call("POST /v1/runs/{run}/retry")
    call("POST /v1/runs/{run}/messages/{message}", {})
    for verb in ("pause", "resume", "cancel", "rollback"):
        call(f"POST /v1/runs/{{run}}/{verb}")
    for path in ("functions/{function}/runs", "actions/{action}/invoke", "events/{event}"):
        call(f"POST /v1/{path}", {})
    for path in ("functions", "runs", "actions", "workers", "events"):
        assert call(f"GET /v1/{path}")[path]
    assert call("GET /v1/blocked-runs") == {"functions": []}
    for verb in ("retry", "cancel"):
        assert call(f"POST /v1/runs/{verb}", key="unused")["matched"] == 0


def start_workflow(call, name):
    """Returns the id of a run that waits for a signal."""
    call.parts["workflow"] = name
    call("PUT /v1/workflows/{workflow}", WORKFLOW.format(name))
    call.parts["run"] = call("POST /v1/workflows/{workflow}/runs", {})["run"]
    until_sync(lambda: call("GET /v1/workflow-runs/{run}")["status"] == "waiting")
    return call.parts["run"]


def workflows(call):
    start_workflow(call, "review")
    for end in ("s", "s/{workflow}", "s/{workflow}/program", "-runs", "-runs/{run}/history"):
        call(f"GET /v1/workflow{end}")
    call.parts["signal"] = "other"
    call("POST /v1/workflow-runs/{run}/signals/{signal}", {})
    call("POST /v1/workflow-runs/{run}/cancel")
    schedules = until_sync(lambda: call("GET /v1/schedules")["schedules"])
    call.parts["function"] = schedules[0]["function"]
    for verb in ("pause", "resume", "run"):
        call(f"POST /v1/schedules/{{function}}/{verb}")
    for verb in ("disable", "enable"):
        call(f"POST /v1/workflows/{{workflow}}/{verb}")


def redis_types(call):
    database, fields = "/v1/redis/{database}", [{"field": "a", "value": "b"}]
    for kind, method, body in (
        ("strings", "PUT", "a"),
        ("zsets", "POST", {"add": [{"member": "a", "score": 1.5}]}),
        ("hashes", "POST", {"set": fields}),
        ("sets", "POST", {"add": [{"member": "a"}]}),
        ("lists", "POST", {"append": [{"value": "a"}]}),
        ("streams", "POST", {"fields": fields}),
    ):
        call.parts.update(database=1, key=kind)
        call(f"{method} {database}/{kind}/{{key}}", body)
        call(f"GET {database}/{kind}/{{key}}")
        call(f"GET {database}/keys/{{key}}")
    call.parts["key"] = "strings"
    call(f"POST {database}/touch/{{key}}", ttl="1h")
    call("GET /v1/redis")
    call(f"GET {database}/keys")
    call(f"DELETE {database}/keys/{{key}}")


def administration(call):
    call.parts.update(name="reader", key="style.css")
    call("POST /v1/keys", {"name": "reader", "allow": "read", "expires": "1h"})
    call("PUT /v1/access", {"required": True})
    for path in ("cluster", "namespaces", "rates", "access", "keys", "audit"):
        call(f"GET /v1/{path}")
    for path in (
        "",
        "health",
        "ready",
        "serving",
        "metrics",
        "openapi.json",
        "docs",
        "console/{key}",
    ):
        call(f"GET /{path}")
    call("DELETE /v1/keys/{name}")


SCENARIOS = (keys, queues, streams, runs, workflows, redis_types, administration)
