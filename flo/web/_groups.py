"""Routes of consumer groups."""

from typing import TYPE_CHECKING, cast

from flo._validation.names import decode_key
from flo.stream_types import (
    FIRST_ID,
    StreamClaimResult,
    StreamGroupAckOptions,
    StreamGroupNackOptions,
    StreamGroupReadOptions,
    StreamGroupTouchOptions,
    StreamID,
)
from flo.streams import group_name
from flo.web._answers import Document, malformed, not_found
from flo.web._inputs import (
    REQUIRED,
    DurationInput,
    Field,
    IntInput,
    JsonObjectInput,
    ListInput,
    NameInput,
)
from flo.web._queues import ASKED, REMOVED
from flo.web._route import ALL, LIMIT, PAUSE, WAIT, Request, Routes
from flo.web._rows import rows_after
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told
from flo.web._streams import FROM, ID, MODE, RECORD, STREAM, record_fields
from flo.wire.limits import (
    GROUP_IDS_MAX,
    GROUP_NAME_BYTES_MAX,
    LEASE_MS_MAX,
    READ_LIMIT_MAX,
    U64_MAX,
)
from flo.wire.messages.access import ADMIN
from flo.wire.messages.export import (
    ENTRY_LEASED,
    ENTRY_PARKED,
    PENDING_DEAD_AT,
    PENDING_EXCUSED_COUNT_AT,
    PENDING_ID_AT,
    PENDING_STATE_AT,
    ExportRowKind,
)
from flo.wire.routing import stream_home

if TYPE_CHECKING:
    from flo.wire.messages.export import Place

_CLAIMED_IDS_MAX = 100
_PENDING_SHOWN = 100
_PENDING_PAGES_MAX = 40
"""Dead letters lie among the pending records, and are read too."""
_PAGE_BYTES = 32 << 10
_ROW_BYTES = 256

_NAME = NameInput(GROUP_NAME_BYTES_MAX)
_CONSUMER = Field("consumer", _NAME, "The consumer's name.", REQUIRED)
_HOLDER = _CONSUMER._replace(default="")
_IDS = Field("ids", ListInput(ID, GROUP_IDS_MAX), "The record ids.", REQUIRED)
_COUNT = Field("count", IntInput(1, READ_LIMIT_MAX), "The maximum number of items to return.", 100)
_PENDING = record(
    id=TEXT,
    consumer=TEXT,
    delivery_count=INTEGER,
    leased=told(FLAG, "False if the record was nacked or its acknowledgement timeout has expired."),
    delivered_ms=told(INTEGER, "When the record was last delivered, in Unix milliseconds."),
    due_ms=told(nullable(INTEGER), "When the record is due for redelivery, in Unix milliseconds."),
)
_GROUP = record(
    stream=TEXT,
    group=TEXT,
    mode=MODE,
    cursor=told(TEXT, "The id of the last record that was delivered."),
    pending=INTEGER,
    lag=INTEGER,
    dead=INTEGER,
    ack_timeout_ms=INTEGER,
    max_deliver=INTEGER,
    consumers=array(record(consumer=TEXT, pending=INTEGER, active=FLAG)),
    more_consumers=FLAG,
    pending_records=told(array(_PENDING), f"The first {_PENDING_SHOWN} unacknowledged records."),
)
_PAGE = record(
    records=array(RECORD),
    next=told(nullable(TEXT), "Pass this as `from` to get the next page; null on the last page."),
)
_AT = "/v1/streams/{stream}/groups/{group}"

routes = Routes("Groups", STREAM, Field("group", _NAME, "The consumer group.", REQUIRED))


def _page(found: StreamClaimResult) -> Document:
    following = None if found.done else str(found.next_cursor)
    return {"records": list(map(record_fields, found.records)), "next": following}


async def _pending(
    request: Request, after: StreamID, limit: int
) -> tuple[list[Document], str | None]:
    """Pending records after an id, and the id to continue after."""
    namespace, name = request.client.stream._place(request.names[0], None)
    head = (ExportRowKind.PENDING.value, namespace, name, group_name(request.names[1], "group"))
    place: Place | None = (*head, (after.timestamp_ms, after.sequence))
    found: list[Document] = []
    last, size = None, min(_PAGE_BYTES, (limit + 8) * _ROW_BYTES)
    for _ in range(_PENDING_PAGES_MAX):
        if place is None:
            return found, None
        rows, place = await rows_after(request.client, name, stream_home(name), place, size)
        for row in rows:
            if row[:PENDING_ID_AT] != head:
                return found, None
            if len(found) == limit:
                return found, last
            last = str(StreamID(*row[PENDING_ID_AT]))
            state, due_ms, count, delivered_ms, consumer = row[
                PENDING_STATE_AT:PENDING_EXCUSED_COUNT_AT
            ]
            is_dead = len(row) > PENDING_DEAD_AT and row[PENDING_DEAD_AT]
            if state != ENTRY_PARKED and not is_dead:
                who = {"id": last, "consumer": decode_key(consumer), "delivery_count": count}
                times = {"delivered_ms": delivered_ms, "due_ms": due_ms}
                found.append({**who, "leased": state == ENTRY_LEASED, **times})
    return found, last


@routes.add(
    f"GET {_AT}", "Returns a consumer group's lag, consumers and pending records.", answer=_GROUP
)
async def get_group(request: Request) -> Document:
    stream, group = request.names
    streams = request.client.stream
    info = await streams.group_info(stream, group)
    if not info.consumers and all(each.name != group for each in await streams.groups(stream)):
        raise not_found("group", group)
    pending = (await _pending(request, FIRST_ID, _PENDING_SHOWN))[0] if info.pending else []
    return {
        "stream": stream,
        "group": group,
        "mode": info.mode.name.lower(),
        "cursor": str(info.cursor),
        "pending": info.pending,
        "lag": info.lag,
        "dead": info.dead,
        "ack_timeout_ms": info.ack_timeout_ms,
        "max_deliver": info.max_deliver,
        "consumers": [
            {"consumer": each.name, "pending": each.pending, "active": each.active}
            for each in info.consumers
        ],
        "more_consumers": info.has_more,
        "pending_records": pending,
    }


@routes.add(
    f"DELETE {_AT}",
    "Deletes a consumer group, but not the stream's records.",
    answer=record(existed=FLAG),
)
async def delete_group(request: Request) -> Document:
    return {"existed": await request.client.stream.group_delete(*request.names)}


@routes.add(
    f"GET {_AT}/pending",
    "Lists records that were delivered but not yet acknowledged.",
    query=(LIMIT, Field("cursor", ID, "The cursor returned with the previous page.", FIRST_ID)),
    answer=page("pending", _PENDING),
)
async def list_pending(request: Request) -> Document:
    found, cursor = await _pending(request, request.args["cursor"], request.args["limit"])
    return {"pending": found, "cursor": cursor}


@routes.add(
    f"POST {_AT}/read",
    "Delivers records to a consumer; creates the group if needed.",
    query=(_CONSUMER, _COUNT, WAIT),
    answer=record(records=array(RECORD)),
)
async def read_group(request: Request) -> Document:
    (stream, group), args = request.names, request.args
    options = StreamGroupReadOptions(None, args["count"], args["wait"])
    found = await request.client.stream.group_read(stream, group, args["consumer"], options)
    return {"records": list(map(record_fields, found.records))}


@routes.add(
    f"POST {_AT}/ack", "Acknowledges records.", body=JsonObjectInput(_IDS, _HOLDER), answer=ASKED
)
async def ack_records(request: Request) -> Document:
    (stream, group), args = request.names, request.args
    options = StreamGroupAckOptions(None, args["consumer"])
    await request.client.stream.group_ack(stream, group, args["ids"], options)
    return {"asked": len(args["ids"])}


@routes.add(
    f"POST {_AT}/nack",
    "Releases pending records for redelivery.",
    body=JsonObjectInput(_IDS, _HOLDER, PAUSE),
    answer=ASKED,
)
async def nack_records(request: Request) -> Document:
    (stream, group), args = request.names, request.args
    options = StreamGroupNackOptions(None, args["consumer"], args["delay"])
    await request.client.stream.group_nack(stream, group, args["ids"], options)
    return {"asked": len(args["ids"])}


@routes.add(
    f"POST {_AT}/touch",
    "Extends the acknowledgement deadline of pending records.",
    body=JsonObjectInput(
        _IDS,
        _HOLDER,
        Field(
            "extend",
            DurationInput(LEASE_MS_MAX),
            "The new acknowledgement timeout, from now. Default: the group's setting.",
        ),
    ),
    answer=ASKED,
)
async def touch_records(request: Request) -> Document:
    (stream, group), args = request.names, request.args
    options = StreamGroupTouchOptions(None, args["consumer"], args["extend"])
    await request.client.stream.group_touch(stream, group, args["ids"], options)
    return {"asked": len(args["ids"])}


@routes.add(
    f"POST {_AT}/claim",
    "Reassigns pending records to a consumer, selected by id or by idle time.",
    body=JsonObjectInput(
        _CONSUMER,
        Field(
            "ids",
            ListInput(ID, _CLAIMED_IDS_MAX),
            "The ids of the records to claim. Cannot be combined with `from` or `count`.",
        ),
        Field(
            "idle",
            DurationInput(LEASE_MS_MAX, least_ms=1),
            "Claims only records last delivered at least this long ago.",
            1,
        ),
        FROM,
        _COUNT._replace(default=None),
    ),
    answer=_PAGE,
)
async def claim(request: Request) -> Document:
    (stream, group), args, streams = request.names, request.args, request.client.stream
    who = (stream, group, args["consumer"], args["idle"])
    if args["ids"] is None:
        return _page(
            await streams.group_claim(*who, args["from"] or FIRST_ID, args["count"] or 100)
        )
    if args["from"] is not None or args["count"] is not None:
        raise malformed("ids cannot be combined with from or count")
    return {"records": await _claim_ids(request), "next": None}


async def _claim_ids(request: Request) -> list[Document]:
    """A claim takes the first idle record from an id on, so each id is looked up before."""
    (stream, group), args, client = request.names, request.args, request.client
    claimed: list[Document] = []
    for wanted in sorted(set(args["ids"])):
        pending, _ = await _pending(request, _before(wanted), 1)
        if not pending or pending[0]["id"] != str(wanted) or not pending[0]["leased"]:
            continue
        is_own = pending[0]["consumer"] == args["consumer"]
        idle_ms = client.runs._gateway.now_ms() - cast(int, pending[0]["delivered_ms"])
        if is_own or idle_ms > args["idle"]:
            who = (stream, group, args["consumer"], 0 if is_own else args["idle"])
            claimed += map(
                record_fields, (await client.stream.group_claim(*who, wanted, 1)).records
            )
    return claimed


def _before(of: StreamID) -> StreamID:
    if of.sequence or not of.timestamp_ms:
        return StreamID(of.timestamp_ms, max(of.sequence - 1, 0))
    return StreamID(of.timestamp_ms - 1, U64_MAX)


@routes.add(
    f"GET {_AT}/dead", "Lists a consumer group's dead letters.", query=(FROM, LIMIT), answer=_PAGE
)
async def list_dead_records(request: Request) -> Document:
    (stream, group), args = request.names, request.args
    start = args["from"] or FIRST_ID
    return _page(await request.client.stream.group_dlq_list(stream, group, start, args["limit"]))


@routes.add(
    f"POST {_AT}/requeue",
    "Requeues dead letters for delivery to the group.",
    body=JsonObjectInput(_IDS._replace(default=None), ALL, PAUSE, one_of=("ids", "all")),
    answer=ASKED,
)
async def requeue_records(request: Request) -> Document:
    (stream, group), args, streams = request.names, request.args, request.client.stream
    asked = await streams.group_dlq_requeue(stream, group, args["ids"], delay_ms=args["delay"])
    return {"asked": asked}


@routes.add(
    f"DELETE {_AT}/dead", "Clears a consumer group's dead letters.", answer=REMOVED, right=ADMIN
)
async def purge_dead_records(request: Request) -> Document:
    return {"removed": await request.client.stream.group_dlq_purge(*request.names)}
