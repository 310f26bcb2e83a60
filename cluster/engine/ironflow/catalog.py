"""Every call of Ironflow's API by area, served or not. The responses 402 and 501 and the table in
docs/compatibility/ironflow.md all come from here."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from cluster.engine.ironflow.calls import RestRoute, Route, WatchRoute, WebSocketRoute

ANY = "*"
"""The verb of a whole group of REST routes."""
WEBSOCKET = "WebSocket"
ONE_RIGHT = (
    "an API key has one permission, for one environment or for all; see `flo key create --help`"
)

_PART = re.compile(r"\{[^}]*\}")


class ApiEndpointGroup(NamedTuple):
    name: str
    calls: tuple[str, ...]
    """Methods as "IronflowService/GetRun", and routes as "GET /api/v1/runs"."""
    instead: str = ""
    """Of an area of the enterprise edition, which answers 402: the way to do it in Flo."""


def _methods(service: str, names: str) -> list[str]:
    return [f"{service}Service/{name}" for name in names.split()]


def _rest(path: str, verbs: str) -> list[str]:
    return [f"{verb} /api/v1/{path}" for verb in verbs.split()]


def _groups(names: str) -> list[str]:
    return [f"{ANY} /api/v1/{name}" for name in names.split()]


def _area(name: str, *calls: list[str], instead: str = "") -> ApiEndpointGroup:
    return ApiEndpointGroup(name, tuple(call for each in calls for call in each), instead)


AREAS = (
    _area(
        "Health",
        _methods("Ironflow", "Health Info"),
        ["GET /health", "GET /ready", "GET /metrics"],
        _rest("capabilities", "GET"),
    ),
    _area(
        "Functions",
        _methods(
            "Ironflow",
            "RegisterFunction GetFunction ListFunctions UpdateFunctionStatus DeleteFunction"
            " InvokeFunction InvokeFunctionSync",
        ),
        _rest("functions", "GET"),
    ),
    _area(
        "Polling workers",
        _rest("workers", "GET"),
        _rest("workers/{id}/register", "POST PUT"),
        _rest("workers/{id}/heartbeat", "POST PUT"),
        _rest("workers/{id}/jobs", "GET"),
        _rest("workers/{id}/jobs/{job}", "PUT"),
        _rest("workers/{id}/jobs/{job}/ack", "PUT"),
    ),
    _area(
        "Events",
        _methods("Ironflow", "Emit Trigger TriggerSync TriggerBatch"),
        _methods("PubSub", "Emit"),
        _rest("events", "POST GET"),
        _rest("events/names", "GET"),
        _rest("events/{id}", "GET"),
    ),
    _area(
        "Runs",
        _methods(
            "Ironflow",
            "GetRun ListRuns GetRunSteps CancelRun RetryRun ResumeRun PatchStep DeleteRun"
            " DeleteRuns",
        ),
        _rest("runs", "GET"),
        _rest("runs/resume", "POST"),
        _rest("steps/patch", "POST"),
    ),
    _area("Topics", _methods("PubSub", "Publish ListTopics GetTopicStats Subscribe")),
    _area(
        "KV buckets",
        _rest("kv/buckets", "POST GET"),
        _rest("kv/buckets/{bucket}", "GET DELETE"),
        _rest("kv/buckets/{bucket}/keys", "GET"),
        _rest("kv/buckets/{bucket}/keys/{key*}", "GET PUT DELETE"),
        _rest("kv/buckets/{bucket}/watch", WEBSOCKET),
    ),
    _area(
        "Config",
        _rest("config", "GET"),
        _rest("config/{name}", "GET POST PATCH DELETE"),
        _rest("config/{name}/watch", WEBSOCKET),
    ),
    _area("Secrets", _rest("secrets", "POST GET"), _rest("secrets/{name}", "GET PUT PATCH DELETE")),
    _area("Streaming workers", _methods("Worker", "Connect")),
    _area(
        "Subscriptions, consumer groups",
        _methods(
            "PubSub",
            "SubscribeBidirectional AckEvent CreateConsumerGroup GetConsumerGroup"
            " ListConsumerGroups UpdateConsumerGroup DeleteConsumerGroup JoinConsumerGroup",
        ),
        [f"{WEBSOCKET} /ws"],
    ),
    _area("Pause and inject", _methods("Ironflow", "PauseRun GetPausedState InjectStepOutput")),
    _area(
        "Time travel, audit",
        _methods("TimeTravel", "GetRunStateAt GetRunTimeline GetStepOutputAt"),
        _methods("Audit", "GetAuditTrail"),
        _rest("audit", "GET"),
        _rest("audit/settings", "GET"),
    ),
    _area(
        "Entity streams",
        _methods(
            "EntityStream",
            "AppendEvent ReadStream GetStreamInfo ListStreams GetEntityHistory CreateSnapshot"
            " GetSnapshot DeleteStream",
        ),
        _rest("streams", "GET"),
        _rest("streams/{id}/history", "GET"),
        _rest("runs/{id}/streams", "GET"),
    ),
    _area(
        "Projections",
        _methods(
            "Projection",
            "RegisterProjection UnregisterProjection"
            " PollProjectionEvents StreamProjectionEvents SaveProjectionState AckProjectionEvents"
            " AcquireProjectionLease RenewProjectionLease ReleaseProjectionLease GetProjection"
            " ListProjections GetProjectionStatus RebuildProjection GetRebuildJob CancelRebuild"
            " PauseProjection ResumeProjection CreateSQLProjection QuerySQLProjection"
            " WaitProjectionCatchup WaitProjectionCatchupBatch WaitForEvent"
            " WaitProjectionCatchupStream",
        ),
        _rest("projections", "GET"),
        _rest("projections/{name}", "GET DELETE"),
        _rest("projections/{name}/rebuild", "GET POST"),
        *[
            _rest(f"projections/{{name}}/{end}", "GET")
            for end in ("status", "partitions", "catchup")
        ],
        *[_rest(f"projections/{{name}}/{end}", "POST") for end in ("pause", "resume", "cancel")],
        _rest("projections/catchup/batch", "POST"),
        _rest("projections/wait-for-event", "POST"),
    ),
    _area(
        "Webhooks",
        _methods(
            "Webhook",
            "CreateWebhookSource GetWebhookSource ListWebhookSources UpdateWebhookSource"
            " RotateWebhookSecret ExpireWebhookSecretPrev DisableWebhookSignatureVerification"
            " RotateWebhookIngestToken TestWebhookVerifyConfig DeleteWebhookSource"
            " ListWebhookDeliveries",
        ),
        _rest("webhooks/{provider}", "POST"),
    ),
    _area(
        "Event schemas",
        _methods(
            "EventSchema",
            "RegisterSchema GetSchema ListSchemas DeleteSchema TestUpcast CheckEnforcement",
        ),
        _rest("events/schemas", "POST GET"),
        _rest("events/schemas/{name}", "GET"),
        _rest("events/schemas/{name}/{version}", "GET DELETE"),
        _rest("events/upcast", "POST"),
    ),
    _area(
        "API keys",
        _rest("apikeys", "POST GET"),
        _rest("apikeys/{id}", "GET DELETE"),
        _rest("apikeys/{id}/rotate", "POST"),
    ),
    _area(
        "Projects, environments",
        _methods(
            "Environment",
            "CreateEnvironment GetEnvironment ListEnvironments DeleteEnvironment RotateAPIKey",
        ),
        *[_rest(kind, "POST GET") for kind in ("environments", "projects")],
        *[_rest(f"{kind}/{{id}}", "PUT DELETE") for kind in ("environments", "projects")],
    ),
    _area(
        "Organizations, tenants, platform",
        _groups("orgs tenants platform"),
        instead="create an environment for each tenant, and an API key with `flo key create "
        "--namespace`",
    ),
    _area(
        "Roles, policies",
        _groups("roles policies policy-set"),
        _rest("apikeys/{id}/roles", "PUT"),
        instead=ONE_RIGHT,
    ),
    _area(
        "Users", _groups("users"), instead="create an API key for each person with `flo key create`"
    ),
    _area(
        "Audit of authorization",
        _methods("Audit", "GetAuthAuditTrail"),
        instead="`flo audit` lists API key changes and other admin operations",
    ),
    _area(
        "Histories of definitions",
        _methods("Ironflow", "ListFunctionHistory GetFunctionAtVersion RollbackFunction"),
        _methods("Projection", "ListProjectionHistory GetProjectionRevision"),
        _methods("EventSchema", "ListSchemaHistory GetSchemaRevision"),
    ),
    _area(
        "Deployments",
        _methods(
            "Deployment",
            "RegisterDeployment GetDeployment ListDeployments GetFunctionExecutionRouting",
        ),
    ),
    _area("Redaction", _methods("Ironflow", "RedactEvent RedactStep RedactRun")),
    _area("SQL on the server's own tables", _methods("Query", "ExecuteSQL")),
    _area(
        "Agent tools", _methods("AgentTools", "RegisterTool InvokeTool UnregisterTool ListTools")
    ),
    _area("The cluster's token", _groups("cluster")),
    _area("Files", _groups("files")),
    _area(
        "Capacity, circuit breakers, debounce, flow graph, outbox",
        _groups("capacity circuit-breakers debounce flow outbox"),
    ),
)


def call_of(route: Route) -> str:
    """As `ApiEndpointGroup.calls` has it."""
    if isinstance(route, RestRoute):
        return f"{route.verb} {route.pattern}"
    return (
        f"{WEBSOCKET} {route.pattern}"
        if isinstance(route, WatchRoute | WebSocketRoute)
        else route.method
    )


def missing(routes: Iterable[Route]) -> dict[str, ApiEndpointGroup]:
    """The calls that have no handler. The names of a pattern's parts do not count."""
    served = {_PART.sub("{}", call_of(route)) for route in routes}
    return {
        call: area for area in AREAS for call in area.calls if _PART.sub("{}", call) not in served
    }
