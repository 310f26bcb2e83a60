"""A successful call of every route of Ironflow's port. Each function takes a `RouteCaller`."""

import json
from base64 import b64encode

from tests.ironflow.sql_kit import ADD, TABLE
from tests.support.waiting import until_sync

DATA = {"k": "a"}
FUTURE = "2100-01-01T00:00:00Z"
WORKER = "/api/v1/workers/{worker}"


def register(call, function):
    """Registers a function, which the event of its name starts, and a worker for it."""
    fields = {"triggers": [{"event": function}], "preferred_mode": "EXECUTION_MODE_PULL"}
    call("IronflowService/RegisterFunction", {"id": function, "recording": True, **fields})
    call.parts["worker"] = function
    for method in ("POST", "PUT"):
        call(f"{method} {WORKER}/register", {"function_ids": [function]})
        call(f"{method} {WORKER}/heartbeat", {})


def finish_job(call, status):
    """Takes a job as the registered worker, and ends its run after one step."""
    (job,) = until_sync(lambda: call(f"GET {WORKER}/jobs", wait=1))["jobs"]
    call.parts["job"], lease = job["job_id"], {"lease_token": job["lease_token"]}
    call(f"PUT {WORKER}/jobs/{{job}}/ack", lease)
    steps = [{"id": f"{job['run_id']}:one:0", "name": "one", "output": DATA}]
    ending = {"status": status, "output": DATA, "error": {"message": "no", "retryable": False}}
    call(f"PUT {WORKER}/jobs/{{job}}", {"steps": steps, **ending, **lease})


def probes(call):
    for path in ("/health", "/ready", "/metrics", "/api/v1/capabilities"):
        call(f"GET {path}")
    for method in ("Health", "Info"):
        call(f"IronflowService/{method}", {})


def runs(call):
    rpc = call.service("Ironflow")
    register(call, "ship")
    run = call.parts["id"] = rpc("InvokeFunction", function_id="ship", data=DATA)["runId"]
    finish_job(call, "failed")
    step = rpc("GetRunSteps", run_id=run)["steps"][0]["id"]
    rpc("PatchStep", step_id=step, output=DATA)
    call("POST /api/v1/steps/patch", {"step_id": step, "output": DATA})
    rpc("ResumeRun", run_id=run)
    rpc("PauseRun", run_id=run)
    rpc("GetPausedState", run_id=run)
    rpc("InjectStepOutput", run_id=run, step_id=step, new_output=b64encode(b"1").decode())
    call("POST /api/v1/runs/resume", {"run_id": run})
    finish_job(call, "failed")
    rpc("RetryRun", id=run)
    rpc("CancelRun", id=run)
    rpc("GetRun", id=run)
    assert rpc("ListRuns")["runs"]
    past = call.service("TimeTravel", run_id=run)
    past("GetRunTimeline")
    past("GetRunStateAt", timestamp=FUTURE)
    past("GetStepOutputAt", step_id=step, timestamp=FUTURE)
    call("AuditService/GetAuditTrail", {"run_id": run})
    for path in ("runs", "runs/{id}/streams", "workers", "functions", "audit", "audit/settings"):
        call(f"GET /api/v1/{path}")
    rpc("DeleteRun", id=run)
    rpc("DeleteRuns", function_id="ship", until=FUTURE)
    worker = {"worker_id": "streaming", "function_ids": ["ship"], "max_concurrent_jobs": 1}
    assert "registered" in call.first_duplex_message("WorkerService/Connect", register=worker)


def functions_and_events(call):
    rpc, event = call.service("Ironflow"), {"event": "bill", "data": DATA}
    register(call, "bill")
    call.parts["id"] = rpc("Trigger", **event)["eventId"]
    rpc("Emit", **event)
    rpc("TriggerBatch", events=[event])
    rpc("TriggerSync", **event, timeout_ms=1)
    rpc("InvokeFunctionSync", function_id="bill", data=DATA, timeout_ms=1)
    call("POST /api/v1/events", {"name": "bill", "data": DATA})
    for path in ("", "/names", "/{id}"):
        call(f"GET /api/v1/events{path}")
    rpc("GetFunction", id="bill")
    assert rpc("ListFunctions")["functions"]
    rpc("UpdateFunctionStatus", id="bill", status="FUNCTION_STATUS_PAUSED")
    rpc("DeleteFunction", id="bill")


def buckets(call):
    call.parts.update(bucket="b", key="k")
    bucket = "/api/v1/kv/buckets/{bucket}"
    key = bucket + "/keys/{key*}"
    call("POST /api/v1/kv/buckets", {"name": "b"})
    change = call.first_frame(f"WebSocket {bucket}/watch", then=lambda: call(f"PUT {key}", DATA))
    assert json.loads(change)["key"] == "k"
    for path in ("/api/v1/kv/buckets", bucket, f"{bucket}/keys", key):
        call(f"GET {path}")
    call(f"DELETE {key}")
    call(f"DELETE {bucket}")


def configs_and_secrets(call):
    call.parts["name"] = "mail"
    config = "/api/v1/config/{name}"
    change = call.first_frame(
        f"WebSocket {config}/watch", then=lambda: call(f"POST {config}", DATA)
    )
    assert json.loads(change)["data"] == DATA
    call("POST /api/v1/secrets", {"name": "mail", "value": "one"})
    call("PUT /api/v1/secrets/{name}", {"value": "two"})
    for path in ("/api/v1/config", "/api/v1/secrets"):
        call(f"PATCH {path}/{{name}}", {"description": "new"})
        call(f"GET {path}")
        call(f"GET {path}/{{name}}")
        call(f"DELETE {path}/{{name}}")


def entities(call):
    rpc = call.service("EntityStream", entity_id="cart-1", entity_type="cart")
    call.parts["id"] = "cart-1"
    rpc("AppendEvent", event_name="filled", data=DATA)
    rpc("CreateSnapshot", entity_version=1, state=DATA)
    for method in ("ReadStream", "GetStreamInfo", "ListStreams", "GetEntityHistory", "GetSnapshot"):
        assert rpc(method)
    call("GET /api/v1/streams")
    call("GET /api/v1/streams/{id}/history")
    rpc("DeleteStream")


def project(call, name, mode="managed"):
    """Registers a projection, and applies one event as its worker; returns that event."""
    rpc = call.service("Projection", name=name)
    rpc("RegisterProjection", events=[name], mode=mode)
    call("IronflowService/Emit", {"event": name, "data": DATA})
    lease = rpc("AcquireProjectionLease")["lease"]
    rpc("RenewProjectionLease", lease=lease)
    (event,) = until_sync(lambda: rpc("PollProjectionEvents", lease=lease).get("events"))
    call.first_message("ProjectionService/StreamProjectionEvents", name=name, lease=lease)
    position = {"last_event_id": event["id"], "last_event_seq": event["seq"], "lease": lease}
    if mode == "managed":
        rpc("SaveProjectionState", state=DATA, **position)
    else:
        rpc("AckProjectionEvents", **position)
    rpc("ReleaseProjectionLease", lease=lease)
    return event


def projections(call):
    name = call.parts["name"] = "stock"
    rpc, path = call.service("Projection", name=name), "/api/v1/projections/{name}"
    project(call, "mirror", "external")
    event = project(call, name)
    position = {"name": name, "minSeq": int(event["seq"])}
    assert rpc("WaitProjectionCatchup", **position)["caughtUp"]
    rpc("WaitProjectionCatchupBatch", items=[position])
    rpc("WaitForEvent", event_id=event["id"], projection=name)
    call.first_message("ProjectionService/WaitProjectionCatchupStream", **position)
    call(f"GET {path}/catchup", minSeq=event["seq"])
    call("POST /api/v1/projections/catchup/batch", {"items": [position]})
    call("POST /api/v1/projections/wait-for-event", {"eventId": event["id"], "projection": name})
    for verb in ("Get", "Pause", "Resume", "Rebuild"):
        rpc(f"{verb}Projection")
    for method in ("ListProjections", "GetProjectionStatus", "GetRebuildJob", "CancelRebuild"):
        rpc(method)
    for verb in ("pause", "resume", "rebuild"):
        call(f"POST {path}/{verb}", {})
    for end in ("", "/status", "/partitions", "/rebuild"):
        call(f"GET {path}{end}")
    call(f"POST {path}/cancel", {})
    call("GET /api/v1/projections")
    call(f"DELETE {path}")


def sql_projections(call):
    rpc = call.service("Projection", name="sums")
    rpc("CreateSQLProjection", table_sql=TABLE, event_handlers={"add": ADD}, events=["add"])
    call("PubSubService/Emit", {"event": "add", "data": DATA})
    until_sync(lambda: rpc("QuerySQLProjection").get("rows"))
    rpc("UnregisterProjection")


def topics(call):
    rpc, pattern = call.service("PubSub"), "topic:news"
    group = rpc("CreateConsumerGroup", name="g", pattern=pattern, ack_mode="ACK_MODE_MANUAL")
    rpc("Publish", topic="news", data=DATA)
    rpc("ListTopics")
    rpc("GetTopicStats", topic="news")
    call.first_message("PubSubService/Subscribe", pattern=pattern, options={"replay": 1})
    subscribe = json.dumps({"type": "subscribe", "subscription": {"pattern": pattern}})
    assert '"ok"' in call.first_frame("WebSocket /ws", send=subscribe)
    member = {"group_name": "g", "consumer_id": "c"}
    with call.stream("PubSubService/JoinConsumerGroup", **member) as event:
        holder = member | {"consumer_id": event["subscriptionId"]}
        rpc("AckEvent", **holder, event_id=event["eventId"], ack_type="ACK_TYPE_ACK")
    joined = call.first_duplex_message("PubSubService/SubscribeBidirectional", join=member)
    assert "joined" in joined
    rpc("UpdateConsumerGroup", group=group | {"maxInflight": 5}, update_mask="maxInflight")
    rpc("GetConsumerGroup", name="g")
    rpc("ListConsumerGroups")
    rpc("DeleteConsumerGroup", name="g")


def webhooks(call):
    source = call("WebhookService/CreateWebhookSource", {"name": "shop", "event_prefix": "shop"})
    rpc, call.parts["provider"] = call.service("Webhook", id=source["id"]), source["id"]
    call("POST /api/v1/webhooks/{provider}", DATA, token=source["ingest_token"])
    rpc("ListWebhookDeliveries", source_id=source["id"])
    rpc("UpdateWebhookSource", name="shop", verify_header="x-sig", verify_algorithm="hmac-sha256")
    for secret in ("one", "two"):
        rpc("RotateWebhookSecret", verify_secret=secret)
    config = {"signature_header": "x-sig", "signing_template": "{body}"}
    config |= {"encoding": "hex", "algorithm": "hmac-sha256"}
    rpc("TestWebhookVerifyConfig", verify_config=config, body="{}", verify_secret="one")
    rpc("ExpireWebhookSecretPrev")
    rpc("DisableWebhookSignatureVerification")
    rpc("RotateWebhookIngestToken")
    rpc("GetWebhookSource")
    rpc("ListWebhookSources")
    rpc("DeleteWebhookSource")


def schemas(call):
    rpc, path = call.service("EventSchema", event_name="paid"), "/api/v1/events/schemas"
    call.parts.update(name="paid", version=2)
    schema = {"event_name": "paid", "schema_json": '{"type": "object"}'}
    rpc("RegisterSchema", version=1, **schema)
    call(f"POST {path}", {"version": 2, **schema})
    upcast = {"event_name": "paid", "from_version": 1, "to_version": 2, "data": DATA}
    rpc("TestUpcast", **upcast)
    call("POST /api/v1/events/upcast", upcast)
    for method in ("GetSchema", "ListSchemas", "CheckEnforcement"):
        rpc(method)
    for end in ("", "/{name}", "/{name}/{version}"):
        call(f"GET {path}{end}")
    call(f"DELETE {path}/{{name}}/{{version}}")
    rpc("DeleteSchema", version=1)


def administration(call):
    call.parts["id"] = call("POST /api/v1/apikeys", {"name": "app"})["id"]
    call("GET /api/v1/apikeys")
    call("GET /api/v1/apikeys/{id}")
    call.parts["id"] = call("POST /api/v1/apikeys/{id}/rotate", {})["id"]
    call("DELETE /api/v1/apikeys/{id}")
    for path in ("/api/v1/projects", "/api/v1/environments"):
        call.parts["id"] = call(f"POST {path}", {"name": "trial"})["id"]
        call(f"GET {path}")
        call(f"PUT {path}/{{id}}", {"name": "trial"})
        call(f"DELETE {path}/{{id}}")
    made = call("EnvironmentService/CreateEnvironment", {"name": "staging"})
    for method in ("GetEnvironment", "ListEnvironments", "RotateAPIKey"):
        call(f"EnvironmentService/{method}", {"id": made["id"]})
    for key in call("GET /api/v1/apikeys"):
        if made["id"] in key.values():
            call.parts["id"] = key["id"]
            call("DELETE /api/v1/apikeys/{id}")
    call("EnvironmentService/DeleteEnvironment", {"id": made["id"]})


SCENARIOS = (
    *(probes, runs, functions_and_events, buckets, configs_and_secrets, entities),
    *(projections, sql_projections, topics, webhooks, schemas, administration),
)
