"""Health, readiness, capabilities and metrics."""

import asyncio
from collections import Counter, defaultdict

from cluster.engine.ironflow.calls import (
    ApiContext,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
)
from cluster.engine.ironflow.values import time_text
from flo._version import __version__
from flo.exceptions import FloError
from flo.wire.messages.run import FunctionList

READY_S = 3.0
TRANSPORTS = ("connectrpc", "websocket", "http2")
"""Without "grpc-bidirectional", at which Go's SDK leaves WebSocket: Flo does not speak gRPC."""
FEATURES = {
    "streaming-workers": "WorkerService/Connect",
    "subscriptions": "PubSubService/Subscribe",
    "consumer-groups": "PubSubService/JoinConsumerGroup",
    "entity-streams": "EntityStreamService/AppendEvent",
    "projections": "ProjectionService/RegisterProjection",
    "webhooks": "WebhookService/CreateWebhookSource",
    "event-schemas": "EventSchemaService/RegisterSchema",
    "time-travel": "TimeTravelService/GetRunStateAt",
}
"""Each with a call that stands for it."""
_TEXT = ("content-type", "text/plain; version=0.0.4; charset=utf-8")


class CallCounters:
    """The calls of this engine, by their names in the catalog."""

    def __init__(self, site: ApiContext) -> None:
        self.under_way = 0
        self._answers: Counter[tuple[str, int]] = Counter()
        self._seconds: defaultdict[str, float] = defaultdict(float)

    def note(self, call: str, status: int, seconds: float) -> None:
        self._answers[call, status] += 1
        self._seconds[call] += seconds

    def text(self) -> str:
        answers = {f'{{call="{c}",status="{s}"}}': n for (c, s), n in self._answers.items()}
        seconds = {f'{{call="{call}"}}': total for call, total in self._seconds.items()}
        lines = []
        for name, kind, meaning, samples in (
            ("calls_total", "counter", "Completed Ironflow API calls.", answers),
            (
                "call_seconds_total",
                "counter",
                "Total duration of completed Ironflow API calls, in seconds.",
                seconds,
            ),
            (
                "calls_under_way",
                "gauge",
                "Ironflow API calls, polls and watches in progress.",
                {"": self.under_way},
            ),
        ):
            lines += [f"# HELP flo_ironflow_{name} {meaning}", f"# TYPE flo_ironflow_{name} {kind}"]
            lines += [
                f"flo_ironflow_{name}{labels} {samples[labels]}" for labels in sorted(samples)
            ]
        return "\n".join(lines) + "\n"


async def _health(call: Call) -> RestReply:
    now = time_text(call.gateway.now_ms())
    return RestReply({"status": "ok", "timestamp": now, "version": __version__})


async def _health_rpc(call: Call, request: Message) -> Message:
    return {"status": "ok", "timestamp": call.gateway.now_ms()}


async def _ready(call: Call) -> RestReply:
    found = await asyncio.gather(*(_issue(call, at) for at in range(call.gateway.partition_count)))
    if issues := [each for each in found if each]:
        message = f"not ready: {issues[0]}"
        return RestReply({"status": "not_ready", "issues": issues, "error": message}, 503)
    return RestReply({"status": "ready"})


async def _issue(call: Call, partition: int) -> str:
    gateway = call.gateway
    try:
        async with asyncio.timeout(READY_S):
            await gateway.ask(FunctionList(gateway.namespace, partition, b"", limit=1), partition)
    except FloError as error:
        return f"partition {partition}: {error}"
    except TimeoutError:
        return f"partition {partition} did not respond within {READY_S:g} s"
    return ""


async def _capabilities(call: Call) -> RestReply:
    return RestReply(
        {
            "transports": TRANSPORTS,
            "features": list(FEATURES),
            "version": __version__,
            "auth_required": call.site.is_closed,
        }
    )


async def _metrics(call: Call) -> RestReply:
    return RestReply(call.site.part(CallCounters).text().encode(), headers=(_TEXT,))


ROUTES: list[Route] = [
    RestRoute("GET", "/health", _health),
    RestRoute("GET", "/ready", _ready),
    RestRoute("GET", "/metrics", _metrics),
    RestRoute("GET", "/api/v1/capabilities", _capabilities),
    UnaryRpc("IronflowService/Health", _health_rpc),
]
