"""Routes of limits and usage."""

from dataclasses import asdict

from flo.web._answers import Document
from flo.web._inputs import REQUIRED, Field, Flag, Integer, Name, Record
from flo.web._route import ANY_KEY, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, record, told
from flo.wire.limits import NAMESPACE_BYTES_MAX, QUOTA_MAX
from flo.wire.messages.access import ADMIN

_LIMIT = Integer(0, QUOTA_MAX)
_MAX = told(nullable(INTEGER), "Null without a limit.")
_QUEUE = record(
    queue=TEXT,
    messages=INTEGER,
    payload_bytes=told(nullable(INTEGER), "Null until messages from before level 20 are counted."),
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
    Field("queue", Name(), "The queue.", REQUIRED),
    Field("name", Name(NAMESPACE_BYTES_MAX), "The namespace.", REQUIRED),
)


@routes.add(
    "GET /v1/queues/{queue}/usage",
    "Messages and bytes of a queue without its dead letters, and its limits.",
    answer=_QUEUE,
)
async def get_queue_usage(request: Request) -> Document:
    fields = asdict(await request.client.queue.usage(request.names[0]))
    return {"queue": fields.pop("name"), **fields}


@routes.add(
    "POST /v1/queues/{queue}/limits",
    "Changes the given limits of a queue.",
    body=Record(
        Field("max_messages", _LIMIT, "0 removes the limit."),
        Field("max_bytes", _LIMIT, "Of the payloads; 0 removes the limit."),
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
    "Sizes and limits of the namespaces that the key may read, largest first.",
    query=(Field("stale", Flag(), "Does not wait up to 2 s for a new count.", False),),
    answer=record(
        namespaces=array(_NAMESPACE),
        uncounted=told(INTEGER, "Partitions that the sizes lack, as they are still being counted."),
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
    body=Record(Field("max_bytes", _LIMIT, "0 removes the limit.", REQUIRED)),
    answer=record(namespace=TEXT),
    is_global=True,
    right=ADMIN,
)
async def limit_namespace(request: Request) -> Document:
    await request.client.namespaces.set_limit(request.names[0], max_bytes=request.args["max_bytes"])
    return {"namespace": request.names[0]}
