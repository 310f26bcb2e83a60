"""Routes about the cluster, and the node that the application runs in."""

import time
from typing import Any

from flo._version import __version__
from flo.exceptions import FloError
from flo.namespace_types import NamespaceListOptions
from flo.web._answers import (
    JSON,
    JSON_HEADERS,
    NO_STORE,
    BufferedHttpResponse,
    Document,
    cursor_of,
    encoded,
    not_found,
)
from flo.web._context import AppContext
from flo.web._inputs import REQUIRED, Field, IntInput
from flo.web._route import ANY_KEY, NO_KEY, PAGE, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, NUMBER, TEXT, array, nullable, page, record, told, words
from flo.wire.limits import U64_MAX
from flo.wire.messages.access import ADMIN

routes = Routes("Cluster", Field("id", IntInput(0, U64_MAX), "The connection's id.", REQUIRED))

_READY = record(status=words("ready", "not_ready"), issues=array(TEXT))
_SERVING = record(status=words("serving", "not_serving"), issues=array(TEXT))
_OBJECTS = array({"type": "object"})
_STATUS = record(
    hosted=told(FLAG, "Whether this HTTP API is hosted by the node that reported the status."),
    cluster_id=TEXT,
    node_id=INTEGER,
    version=TEXT,
    partition_count=INTEGER,
    replication=INTEGER,
    nodes=_OBJECTS,
    partitions=_OBJECTS,
    reports=_OBJECTS,
    findings=_OBJECTS,
)
_SAMPLE = record(
    at_ms=INTEGER,
    requests_per_s=NUMBER,
    failures_per_s=NUMBER,
    p50_ms=nullable(NUMBER),
    p99_ms=nullable(NUMBER),
)
_CLIENT = record(
    id=INTEGER,
    protocol=TEXT,
    address=TEXT,
    library=nullable(TEXT),
    name=nullable(TEXT),
    connected_ms=INTEGER,
    unanswered=INTEGER,
    waiting=INTEGER,
    unsent_bytes=INTEGER,
    key=told(nullable(TEXT), "The name of the connection's API key."),
)


@routes.add(
    "GET /v1/cluster",
    "Returns the cluster's status.",
    answer=_STATUS,
    is_global=True,
    right=ANY_KEY,
)
async def get_cluster(request: Request) -> Document:
    return {**await request.client.cluster_status(), "hosted": request.site.node is not None}


@routes.add(
    "POST /v1/cluster/hand-over",
    "Transfers leadership of this node's partitions to other nodes.",
    answer=record(still_led=array(INTEGER)),
    is_global=True,
    right=ADMIN,
)
async def hand_over(request: Request) -> Document:
    request.audit("cluster.hand_over")
    return {"still_led": await (request.machine() or request.site.host()).hand_over()}


@routes.add(
    "GET /v1/namespaces",
    "Lists the namespaces that the API key may read.",
    query=PAGE,
    answer=page(
        "namespaces", record(namespace=TEXT, history_bytes=nullable(INTEGER), complete=FLAG)
    ),
    is_global=True,
    right=ANY_KEY,
)
async def list_namespaces(request: Request) -> Document:
    options = NamespaceListOptions(request.args["limit"], request.args["cursor"])
    found = await request.client.namespaces.list(options)
    rows = [
        {"namespace": each.name, "history_bytes": each.history_bytes, "complete": each.complete}
        for each in found.namespaces
    ]
    return {"namespaces": rows, "cursor": cursor_of(found.cursor)}


@routes.add(
    "GET /v1/rates",
    "Returns request rates and latencies for the last hour.",
    answer=record(samples=array(_SAMPLE)),
    is_global=True,
    right=ANY_KEY,
)
async def get_rates(request: Request) -> Document:
    return {"samples": request.site.host().rates()}


@routes.add(
    "GET /v1/clients",
    "Lists this node's client connections.",
    answer=record(clients=array(_CLIENT)),
    is_global=True,
    right=ADMIN,
)
async def list_clients(request: Request) -> Document:
    return {"clients": request.site.host().clients()}


@routes.add(
    "DELETE /v1/clients/{id}",
    "Closes a client connection.",
    answer=record(id=INTEGER),
    is_global=True,
    right=ADMIN,
)
async def end_client(request: Request) -> Document:
    if not request.site.host().end_client(request.names[0]):
        raise not_found("client", str(request.names[0]))
    request.audit("client.end", str(request.names[0]))
    return {"id": request.names[0]}


@routes.add(
    "GET /health",
    "Liveness check: returns 200 while the server is running.",
    answer=record(status=words("ok"), version=TEXT, timestamp=told(INTEGER, "Unix milliseconds.")),
    is_local=True,
    right=NO_KEY,
)
async def get_health(_: Request) -> Document:
    return {"status": "ok", "version": __version__, "timestamp": time.time_ns() // 1_000_000}


@routes.add(
    "GET /ready",
    "Readiness check: returns 200 if the node's replicas are up to date, or 503 with the reasons.",
    answer=_READY,
    others={503: _READY},
    is_local=True,
    right=NO_KEY,
)
async def get_ready(request: Request) -> Document | BufferedHttpResponse:
    site = request.site
    if (machine := request.machine()) is not None:
        issues = await machine.issues()
    else:
        issues = await _issues_of_cluster(site) if site.node is None else site.node.issues()
    return _verdict("ready", issues)


@routes.add(
    "GET /serving",
    "Load balancer check: returns 200 if the node can serve clients, or 503 with the reasons.",
    answer=_SERVING,
    others={503: _SERVING},
    is_local=True,
    right=NO_KEY,
)
async def get_serving(request: Request) -> Document | BufferedHttpResponse:
    site = request.site
    if site.node is None:
        return _verdict("serving", await _issues_of_cluster(site, needs_all=False))
    return _verdict("serving", site.node.serving_issues())


def _verdict(status: str, issues: list[str]) -> Document | BufferedHttpResponse:
    if not issues:
        return {"status": status, "issues": []}
    body = encoded({"status": f"not_{status}", "issues": issues})
    return BufferedHttpResponse(503, [*JSON_HEADERS, (b"retry-after", b"1")], body)


async def _issues_of_cluster(site: AppContext, *, needs_all: bool = True) -> list[str]:
    try:
        if not site.is_open:
            await site.open()
        status: dict[str, Any] = await site.client.cluster_status()
    except FloError as error:
        return [f"The cluster is not responding: {error}"]
    rows = [*status["partitions"], *status.get("elsewhere", ())]
    if not needs_all and any(row["leader"] for row in rows):
        return []
    return [f"Partition {row['partition']} has no leader." for row in rows if not row["leader"]]


@routes.add(
    "GET /metrics",
    "Returns Prometheus metrics.",
    answer=RawBody(
        "Prometheus text format, or OpenMetrics if the Accept header requests it.",
        ("text/plain", "application/openmetrics-text"),
    ),
    is_local=True,
    right=ANY_KEY,
)
async def get_metrics(request: Request) -> BufferedHttpResponse:
    accept = request.headers.get(b"accept", b"").decode("latin-1")
    body, kind = await (request.machine() or request.site.host()).metrics(
        accept, request.readable()
    )
    return BufferedHttpResponse(200, [(b"content-type", kind.encode()), NO_STORE], body)


@routes.add(
    "GET /openapi.json",
    "Returns this OpenAPI document.",
    answer=RawBody("OpenAPI 3.1.", (JSON,)),
    is_local=True,
    right=ANY_KEY,
)
async def get_openapi(request: Request) -> BufferedHttpResponse:
    return BufferedHttpResponse(200, JSON_HEADERS, request.site.describe())
