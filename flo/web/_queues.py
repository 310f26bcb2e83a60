"""Routes of queues."""

import asyncio

from flo._validation.names import encode_key
from flo.client import FloClient
from flo.queue_types import (
    DequeueOptions,
    DequeueResult,
    DlqListOptions,
    DlqRequeueOptions,
    EnqueueOptions,
    NackOptions,
    QueueInfo,
    QueueListOptions,
    QueueTouchOptions,
)
from flo.web._answers import Document, cursor_of, malformed, not_found, value_fields
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    DurationInput,
    Field,
    IntInput,
    JsonObjectInput,
    ListInput,
    NameInput,
)
from flo.web._route import ALL, FORCE, PAGE, PAUSE, PREFIX, WAIT, RawBody, Request, Routes
from flo.web._rows import rows_after
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told, value, words
from flo.wire.limits import (
    LEASE_MS_MAX,
    QUEUE_COUNT_MAX,
    QUEUE_SEQUENCES_MAX,
    TTL_MS_MAX,
    U8_MAX,
    U64_MAX,
)
from flo.wire.messages.access import ADMIN
from flo.wire.messages.export import (
    QUEUE_FIRST_PAUSE_MS_AT,
    QUEUE_VISIBILITY_MS_AT,
    ROW_NAMES_END,
    ExportRowKind,
)

_DETAILS_AT_ONCE = 16
_LEASE = DurationInput(LEASE_MS_MAX, least_ms=1)
_SEQS = Field(
    "seqs",
    ListInput(IntInput(0, U64_MAX), QUEUE_SEQUENCES_MAX),
    "The messages' sequence numbers.",
    REQUIRED,
)
_COUNTS = {
    "queue": TEXT,
    **dict.fromkeys(("ready", "delayed", "leased", "dead"), INTEGER),
    "delivery": words("lease", "consume"),
}
_DETAILS = {
    "last_seq": told(INTEGER, "The sequence number of the most recently enqueued message."),
    "oldest_ms": told(
        nullable(INTEGER),
        "When the next message to be delivered was enqueued, in Unix milliseconds.",
    ),
    "visibility_ms": INTEGER,
    "max_attempts": INTEGER,
}
_MESSAGE = record(
    value("payload"), seq=INTEGER, priority=INTEGER, delivery_count=INTEGER, enqueued_at_ms=INTEGER
)
_MESSAGES = record(messages=array(_MESSAGE))
ASKED = record(
    asked=told(
        INTEGER,
        "The number of items that the request selected, including any that were ignored because of "
        "their state.",
    )
)
REMOVED = record(removed=INTEGER)

routes = Routes("Queues", Field("queue", NameInput(), "The queue.", REQUIRED))


def _counts(info: QueueInfo) -> Document:
    return {
        "queue": info.name,
        "ready": info.ready,
        "delayed": info.delayed,
        "leased": info.leased,
        "dead": info.dead,
        "delivery": info.delivery.name.lower(),
    }


async def _details(client: FloClient, info: QueueInfo) -> Document:
    """Empty if the queue does not exist."""
    namespace = client.kv._default_namespace
    name = encode_key(namespace, info.name)
    rows, _ = await rows_after(
        client, name, name, (ExportRowKind.QUEUE.value, namespace, name[:-1]), 1
    )
    if not rows or rows[0][:ROW_NAMES_END] != (ExportRowKind.QUEUE, namespace, name):
        return {}
    visibility_ms, max_attempts, last_seq = rows[0][QUEUE_VISIBILITY_MS_AT:QUEUE_FIRST_PAUSE_MS_AT]
    first = (await client.queue.peek(info.name)).messages if info.ready else []
    return {
        "last_seq": last_seq,
        "oldest_ms": first[0].enqueued_at_ms if first else None,
        "visibility_ms": visibility_ms,
        "max_attempts": max_attempts,
    }


def _messages(found: DequeueResult) -> Document:
    rows = [
        {
            "seq": int(each.seq),
            **value_fields(each.payload, "payload"),
            "priority": each.priority,
            "delivery_count": each.delivery_count,
            "enqueued_at_ms": each.enqueued_at_ms,
        }
        for each in found.messages
    ]
    return {"messages": rows}


@routes.add(
    "GET /v1/queues",
    "Lists queues with their message counts.",
    query=(
        PREFIX,
        *PAGE,
        Field(
            "details",
            BoolInput(),
            "Includes each queue's details, as in GET /v1/queues/{queue}.",
            False,
        ),
    ),
    answer=page("queues", record(_DETAILS, **_COUNTS)),
)
async def list_queues(request: Request) -> Document:
    args, client = request.args, request.client
    found = await client.queue.list(
        QueueListOptions(None, args["prefix"], args["limit"], args["cursor"])
    )
    rows = list(map(_counts, found.queues))
    for start in range(0, len(rows) if args["details"] else 0, _DETAILS_AT_ONCE):
        some = found.queues[start : start + _DETAILS_AT_ONCE]
        details = await asyncio.gather(*(_details(client, each) for each in some))
        for at, each in enumerate(details, start):
            rows[at] |= each
    return {"queues": rows, "cursor": cursor_of(found.cursor)}


@routes.add(
    "GET /v1/queues/{queue}",
    "Counts ready, delayed, leased and dead messages.",
    answer=record(None, **_COUNTS, **_DETAILS),
)
async def get_queue(request: Request) -> Document:
    info = await request.client.queue.info(request.names[0])
    details = await _details(request.client, info)
    if not details:
        raise not_found("queue", info.name)
    return _counts(info) | details


@routes.add(
    "DELETE /v1/queues/{queue}",
    "Deletes a queue.",
    query=(FORCE,),
    answer=record(existed=FLAG),
    right=ADMIN,
)
async def delete_queue(request: Request) -> Document:
    existed = await request.client.queue.delete(request.names[0], force=request.args["force"])
    return {"existed": existed}


@routes.add(
    "POST /v1/queues/{queue}/messages",
    "Enqueues the request body as a message.",
    query=(
        Field(
            "priority",
            IntInput(0, U8_MAX),
            "The message's priority; lower values are delivered first.",
            0,
        ),
        Field("delay", DurationInput(TTL_MS_MAX), "Delays delivery by this duration.", 0),
        Field(
            "dedup",
            NameInput(255),
            "A deduplication key: further messages with this key are skipped for five minutes.",
        ),
    ),
    body=RawBody("The message payload, with any content type."),
    answer=record(
        {"repeated": told(FLAG, "With `dedup`: whether the message was skipped as a duplicate.")},
        seq=INTEGER,
    ),
)
async def enqueue(request: Request) -> Document:
    args = request.args
    dedup = args["dedup"] and args["dedup"].encode("utf-8", "surrogateescape")
    options = EnqueueOptions(None, args["priority"], args["delay"], dedup)
    seq = await request.client.queue.enqueue(request.names[0], request.body, options)
    return {"seq": int(seq), "repeated": seq.repeated} if dedup else {"seq": int(seq)}


@routes.add(
    "GET /v1/queues/{queue}/messages",
    "Returns the next messages without leasing or removing them.",
    query=(
        Field(
            "limit",
            IntInput(1, QUEUE_COUNT_MAX),
            "The maximum number of items to return.",
            QUEUE_COUNT_MAX,
        ),
    ),
    answer=_MESSAGES,
)
async def peek(request: Request) -> Document:
    return _messages(await request.client.queue.peek(request.names[0], request.args["limit"]))


@routes.add(
    "POST /v1/queues/{queue}/dequeue",
    "Leases messages, which are redelivered unless acknowledged in time.",
    query=(
        Field("count", IntInput(1, QUEUE_COUNT_MAX), "The maximum number of items to return.", 1),
        WAIT,
        Field("visibility", _LEASE, "The lease duration. Default: the queue's setting."),
    ),
    answer=_MESSAGES,
)
async def dequeue(request: Request) -> Document:
    args = request.args
    options = DequeueOptions(None, args["wait"], args["visibility"])
    return _messages(await request.client.queue.dequeue(request.names[0], args["count"], options))


@routes.add(
    "POST /v1/queues/{queue}/ack",
    "Acknowledges leased messages, which deletes them.",
    body=JsonObjectInput(_SEQS),
    answer=ASKED,
)
async def ack_messages(request: Request) -> Document:
    await request.client.queue.ack(request.names[0], request.args["seqs"])
    return {"asked": len(request.args["seqs"])}


@routes.add(
    "POST /v1/queues/{queue}/nack",
    "Releases leased messages for redelivery, or dead-letters them.",
    body=JsonObjectInput(
        _SEQS,
        Field(
            "dead", BoolInput(), "Dead-letters the messages instead of redelivering them.", False
        ),
        PAUSE,
    ),
    answer=ASKED,
)
async def nack_messages(request: Request) -> Document:
    args = request.args
    if args["dead"] and args["delay"]:
        raise malformed(
            "dead and delay cannot be combined, because dead letters are not redelivered"
        )
    options = NackOptions(None, args["dead"], args["delay"])
    await request.client.queue.nack(request.names[0], args["seqs"], options)
    return {"asked": len(args["seqs"])}


@routes.add(
    "POST /v1/queues/{queue}/touch",
    "Extends the leases of messages.",
    body=JsonObjectInput(
        _SEQS,
        Field(
            "visibility", _LEASE, "The new lease duration, from now. Default: the queue's setting."
        ),
    ),
    answer=ASKED,
)
async def touch_messages(request: Request) -> Document:
    options = QueueTouchOptions(None, request.args["visibility"])
    await request.client.queue.touch(request.names[0], request.args["seqs"], options)
    return {"asked": len(request.args["seqs"])}


@routes.add(
    "POST /v1/queues/{queue}/purge",
    "Deletes all of a queue's messages except dead letters.",
    answer=REMOVED,
    right=ADMIN,
)
async def purge(request: Request) -> Document:
    return {"removed": await request.client.queue.purge(request.names[0])}


@routes.add(
    "GET /v1/queues/{queue}/dead",
    "Lists a queue's dead letters, oldest first.",
    query=PAGE,
    answer=page("messages", _MESSAGE),
)
async def list_dead_messages(request: Request) -> Document:
    options = DlqListOptions(None, request.args["limit"], request.args["cursor"])
    found = await request.client.queue.dlq_list(request.names[0], options)
    return {**_messages(found), "cursor": cursor_of(found.cursor)}


@routes.add(
    "POST /v1/queues/{queue}/requeue",
    "Moves dead letters back into the queue.",
    body=JsonObjectInput(_SEQS._replace(default=None), ALL, PAUSE, one_of=("seqs", "all")),
    answer=ASKED,
)
async def requeue_messages(request: Request) -> Document:
    args, queue = request.args, request.client.queue
    options = DlqRequeueOptions(None, args["delay"])
    return {"asked": await queue.dlq_requeue(request.names[0], args["seqs"], options)}


@routes.add(
    "DELETE /v1/queues/{queue}/dead", "Deletes all dead letters.", answer=REMOVED, right=ADMIN
)
async def purge_dead_messages(request: Request) -> Document:
    return {"removed": await request.client.queue.dlq_purge(request.names[0])}
