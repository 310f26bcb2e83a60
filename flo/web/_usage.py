"""Routes of limits and usage."""

from dataclasses import asdict

from flo.web._answers import Document
from flo.web._inputs import REQUIRED, BoolInput, Field, IntInput, JsonObjectInput, NameInput
from flo.web._route import ANY_KEY, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, record, told
from flo.wire.limits import NAMESPACE_BYTES_MAX, QUOTA_MAX
from flo.wire.messages.access import ADMIN

_LIMIT = IntInput(0, QUOTA_MAX)
_MAX = told(nullable(INTEGER), "The configured limit; null if unlimited.")
_QUEUE = record(
    queue=TEXT,
    messages=INTEGER,
    payload_bytes=told(
        nullable(INTEGER),
        "The total payload size; null until messages stored before the upgrade to level 20 have "
        "been counted.",
    ),
    max_messages=_MAX,
    max_bytes=_MAX,
)
_NAMESPACE = record(
    namespace=TEXT,
    used_bytes=INTEGER,
    key_bytes=INTEGER,
    queue_bytes=INTEGER,
    stream_bytes=INTEGER,
    run_bytes=INTEGER,
    max_bytes=_MAX,
    counted_at_ms=INTEGER,
    complete=told(FLAG, "Whether all partitions have the same limit."),
)

routes = Routes(
    "Limits",
    Field("queue", NameInput(), "The queue.", REQUIRED),
    Field("name", NameInput(NAMESPACE_BYTES_MAX), "The namespace.", REQUIRED),
)


@routes.add(
    "GET /v1/queues/{queue}/usage",
    "Returns a queue's limits, message count and size, excluding dead letters.",
    answer=_QUEUE,
)
async def get_queue_usage(request: Request) -> Document:
    fields = asdict(await request.client.queue.usage(request.names[0]))
    return {"queue": fields.pop("name"), **fields}


@routes.add(
    "POST /v1/queues/{queue}/limits",
    "Updates a queue's limits; omitted limits are unchanged.",
    body=JsonObjectInput(
        Field("max_messages", _LIMIT, "The new limit; 0 removes it."),
        Field("max_bytes", _LIMIT, "The limit on total payload bytes; 0 removes it."),
    ),
    answer=record(queue=TEXT),
    right=ADMIN,
)
async def limit_queue(request: Request) -> Document:
    name, args, queue = request.names[0], request.args, request.client.queue
    await queue.set_limits(name, max_messages=args["max_messages"], max_bytes=args["max_bytes"])
    return {"queue": name}


@routes.add(
    "GET /v1/usage",
    "Lists sizes and limits of the namespaces that the API key may read, largest first.",
    query=(
        Field(
            "stale",
            BoolInput(),
            "Returns the last known sizes instead of waiting up to 2 s for a recount.",
            False,
        ),
    ),
    answer=record(
        namespaces=array(_NAMESPACE),
        uncounted=told(
            INTEGER,
            "The number of partitions that are still being counted and are missing from the sizes.",
        ),
    ),
    is_global=True,
    right=ANY_KEY,
)
async def get_usage(request: Request) -> Document:
    found = await request.client.namespaces.usage(stale=request.args["stale"])
    rows = [{"namespace": row.pop("name"), **row} for row in map(asdict, found.namespaces)]
    return {"namespaces": rows, "uncounted": found.uncounted}


@routes.add(
    "POST /v1/namespaces/{name}/limits",
    "Limits the size of a namespace.",
    body=JsonObjectInput(Field("max_bytes", _LIMIT, "The new limit; 0 removes it.", REQUIRED)),
    answer=record(namespace=TEXT),
    is_global=True,
    right=ADMIN,
)
async def limit_namespace(request: Request) -> Document:
    await request.client.namespaces.set_limit(request.names[0], max_bytes=request.args["max_bytes"])
    return {"namespace": request.names[0]}
