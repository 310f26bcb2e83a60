"""The permission that each served call needs in its environment.

It is that of the requests which the call stands for in Flo's own protocol. So `write` deletes runs,
entities, projections and groups, as it does there. A call with a handler that is not listed here
needs every permission.
"""

from flo.wire.messages.access import ADMIN, READ, WRITE

ANY_KEY = 0
PROBES = frozenset(("GET /health", "GET /ready", "GET /metrics", "GET /api/v1/capabilities"))
"""They tell nothing of any environment."""
INGEST = "POST /api/v1/webhooks/{provider}"
"""Its handler checks the sender by the source's own token or signature."""
PUBLIC = PROBES | {INGEST}
"""They need no key, and ignore one. Their handlers get the gateway of `default`."""


def _methods(service: str, names: str) -> list[str]:
    return [f"{service}Service/{name}" for name in names.split()]


def _rest(verbs: str, paths: str) -> list[str]:
    return [f"{verb} /api/v1/{path}" for verb in verbs.split() for path in paths.split()]


_BUCKET = "kv/buckets/{bucket}"
_KEY = _BUCKET + "/keys/{key*}"
_PROJECTION = "projections/{name}"

_READS = (
    *_methods("Ironflow", "Info GetFunction ListFunctions GetRun ListRuns GetRunSteps"),
    *_methods("PubSub", "ListTopics GetTopicStats Subscribe"),
    *_rest("GET", "functions runs workers config config/{name} secrets secrets/{name}"),
    *_rest("GET", f"kv/buckets {_BUCKET} {_BUCKET}/keys {_KEY}"),
    *_rest("WebSocket", f"{_BUCKET}/watch config/{{name}}/watch"),
    "WebSocket /ws",  # A subscription with a consumer group checks `write`.
    *_methods("PubSub", "GetConsumerGroup ListConsumerGroups"),
    *_methods("Ironflow", "GetPausedState"),
    *_methods("TimeTravel", "GetRunStateAt GetRunTimeline GetStepOutputAt"),
    *_methods("Audit", "GetAuditTrail"),
    *_rest("GET", "audit audit/settings events events/names events/{id}"),
    *_methods("EntityStream", "ReadStream GetStreamInfo ListStreams GetEntityHistory GetSnapshot"),
    *_rest("GET", "streams streams/{id}/history runs/{id}/streams"),
    *_methods("Projection", "GetProjection ListProjections GetProjectionStatus GetRebuildJob"),
    *_methods("Projection", "WaitProjectionCatchup WaitProjectionCatchupBatch WaitForEvent"),
    *_methods("Projection", "WaitProjectionCatchupStream QuerySQLProjection"),
    *_rest("GET", f"projections {_PROJECTION} {_PROJECTION}/status {_PROJECTION}/partitions"),
    *_rest("GET", f"{_PROJECTION}/rebuild {_PROJECTION}/catchup"),
    *_rest("POST", "projections/catchup/batch projections/wait-for-event events/upcast"),
    *_methods("Webhook", "GetWebhookSource ListWebhookSources ListWebhookDeliveries"),
    *_methods("EventSchema", "GetSchema ListSchemas TestUpcast CheckEnforcement"),
    *_rest("GET", "events/schemas events/schemas/{name} events/schemas/{name}/{version}"),
    *_methods("Environment", "GetEnvironment ListEnvironments"),
    *_rest("GET", "environments projects"),  # A key of one environment sees only that.
)
_WRITES = (
    *_methods("Ironflow", "RegisterFunction DeleteFunction InvokeFunction InvokeFunctionSync"),
    *_methods("Ironflow", "Emit Trigger TriggerSync TriggerBatch"),
    *_methods("Ironflow", "CancelRun RetryRun ResumeRun PatchStep"),
    *_methods("PubSub", "Emit Publish"),
    *_rest("POST", "events runs/resume steps/patch kv/buckets secrets"),
    *_rest("POST PUT", "workers/{worker}/register workers/{worker}/heartbeat"),
    *_rest("GET", "workers/{worker}/jobs"),  # It takes runs, and a job has the values of secrets.
    *_rest("PUT", "workers/{worker}/jobs/{job} workers/{worker}/jobs/{job}/ack"),
    *_rest("PUT DELETE", _KEY),
    *_rest("POST PATCH DELETE", "config/{name}"),
    *_rest("PUT PATCH DELETE", "secrets/{name}"),
    *_methods("Ironflow", "PauseRun InjectStepOutput UpdateFunctionStatus DeleteRun DeleteRuns"),
    *_methods("Worker", "Connect"),
    *_methods("PubSub", "SubscribeBidirectional JoinConsumerGroup AckEvent"),
    *_methods("PubSub", "CreateConsumerGroup UpdateConsumerGroup DeleteConsumerGroup"),
    *_methods("EntityStream", "AppendEvent CreateSnapshot DeleteStream"),
    *_methods("Projection", "RegisterProjection UnregisterProjection CreateSQLProjection"),
    *_methods("Projection", "AcquireProjectionLease RenewProjectionLease ReleaseProjectionLease"),
    *_methods("Projection", "PollProjectionEvents StreamProjectionEvents"),
    *_methods("Projection", "SaveProjectionState AckProjectionEvents"),
    *_methods("Projection", "RebuildProjection CancelRebuild PauseProjection ResumeProjection"),
    *_rest("DELETE", f"{_PROJECTION} events/schemas/{{name}}/{{version}}"),
    *_rest("POST", f"{_PROJECTION}/rebuild {_PROJECTION}/cancel events/schemas"),
    *_rest("POST", f"{_PROJECTION}/pause {_PROJECTION}/resume"),
    *_methods("Webhook", "CreateWebhookSource UpdateWebhookSource DeleteWebhookSource"),
    *_methods("Webhook", "RotateWebhookSecret ExpireWebhookSecretPrev RotateWebhookIngestToken"),
    *_methods("Webhook", "DisableWebhookSignatureVerification TestWebhookVerifyConfig"),
    *_methods("EventSchema", "RegisterSchema DeleteSchema"),
)

AUDITED = {f"DELETE /api/v1/{_BUCKET}": ("bucket_delete", "bucket")}
"""What needs `admin`, with its action in the audit and the part of the path that names its
object."""

OF_CLUSTER = frozenset(
    (
        *_rest("GET POST", "apikeys"),
        *_rest("GET DELETE", "apikeys/{id}"),
        *_rest("POST", "apikeys/{id}/rotate environments projects"),
        *_rest("PUT DELETE", "environments/{id} projects/{id}"),
        *_methods("Environment", "CreateEnvironment DeleteEnvironment RotateAPIKey"),
    )
)
"""What needs `admin` in all environments. The handlers see to the audit."""

RIGHTS: dict[str, int] = {
    "IronflowService/Health": ANY_KEY,
    **dict.fromkeys(_READS, READ),
    **dict.fromkeys(_WRITES, WRITE),
    **dict.fromkeys([*AUDITED, *OF_CLUSTER], ADMIN),
}
