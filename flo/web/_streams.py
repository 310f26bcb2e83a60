"""Routes of streams."""

from codecs import BOM_UTF8
from collections.abc import Iterable
from typing import cast

from flo._validation.stream_arguments import appended_ids
from flo.client import FloClient
from flo.stream_types import (
    FIRST_ID,
    GroupSummary,
    StreamID,
    StreamInfo,
    StreamListOptions,
    StreamReadOptions,
    StreamRecord,
    StreamTrimOptions,
)
from flo.web._answers import (
    BYTES,
    EVENTS,
    Document,
    ProblemError,
    SseResponse,
    cursor_of,
    encoded,
    malformed,
    not_found,
    out_of_range,
    shown,
    value_fields,
)
from flo.web._events import event, following
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    ChoiceInput,
    Field,
    IntInput,
    NameInput,
    RecordIdInput,
)
from flo.web._route import FORCE, LIMIT, PAGE, PREFIX, WAIT, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told, value, words
from flo.wire.limits import APPEND_RECORDS_MAX, HEADERS_MAX, RETENTION_MAX, STREAM_PARTITIONS_MAX
from flo.wire.messages import stream as wire
from flo.wire.messages.access import ADMIN

LINES = "application/x-ndjson"
_HEADER = b"flo-header-"
_FOLLOW_COUNT = 100
_LINE_ENDS_MAX = 4 * APPEND_RECORDS_MAX
"""With those of blank lines."""

STREAM = Field("stream", NameInput(), "The stream.", REQUIRED)
ID = RecordIdInput()
FROM = Field("from", ID, "The record id to start from (inclusive).")
_TAIL = Field("tail", BoolInput(), "Reads only records that are appended from now on.", False)
_PARTITION = Field(
    "partition", IntInput(0, STREAM_PARTITIONS_MAX - 1), "The stream partition to use."
)

MODE = words("shared", "exclusive", "key_shared")
RECORD = record(
    value("payload"),
    id=TEXT,
    headers={"type": "object", "additionalProperties": TEXT},
    partition=INTEGER,
)
_GROUP = record(
    group=TEXT,
    mode=MODE,
    consumers=INTEGER,
    pending=INTEGER,
    lag=INTEGER,
    dead=INTEGER,
    kept=told(FLAG, "Whether the group's stream was deleted, leaving only the group's settings."),
)
_SIZE = {"stream": TEXT, "count": INTEGER, "bytes": INTEGER, "partitions": INTEGER, "last_id": TEXT}

routes = Routes("Streams", STREAM)


def record_fields(found: StreamRecord) -> Document:
    return {
        "id": str(found.id),
        **value_fields(found.payload, "payload"),
        "headers": found.headers or {},
        "partition": found.partition,
    }


def _groups(groups: Iterable[GroupSummary]) -> list[Document]:
    return [
        {
            "group": each.name,
            "mode": each.mode.name.lower(),
            "consumers": each.consumers,
            "pending": each.pending,
            "lag": each.lag,
            "dead": each.dead,
            "kept": each.kept,
        }
        for each in groups
    ]


@routes.add(
    "GET /v1/streams",
    "Lists streams with their sizes.",
    query=(PREFIX, *PAGE),
    answer=page("streams", record(None, **_SIZE)),
)
async def list_streams(request: Request) -> Document:
    args = request.args
    options = StreamListOptions(None, args["prefix"], args["limit"], args["cursor"])
    found = await request.client.stream.list(options)
    rows = [
        {
            "stream": each.name,
            "count": each.count,
            "bytes": each.bytes_size,
            "partitions": each.partition_count,
            "last_id": str(each.last_id),
        }
        for each in found.streams
    ]
    return {"streams": rows, "cursor": cursor_of(found.cursor)}


async def _info(client: FloClient, name: str) -> StreamInfo:
    info = await client.stream.info(name)
    if not info.count:
        # A missing stream looks like an empty one. If it exists, it is the first with its prefix.
        listed = await client.stream.list(StreamListOptions(prefix=name, limit=1))
        if not any(each.name == name for each in listed.streams):
            raise not_found("stream", name)
    return info


@routes.add(
    "GET /v1/streams/{stream}",
    "Returns a stream's first and last ids, size and consumer groups.",
    answer=record(None, **_SIZE, first_id=TEXT, groups=array(_GROUP)),
)
async def get_stream(request: Request) -> Document:
    name = request.names[0]
    info = await _info(request.client, name)
    return {
        "stream": name,
        "count": info.count,
        "bytes": info.bytes_size,
        "partitions": info.partition_count,
        "first_id": str(info.first_id),
        "last_id": str(info.last_id),
        "groups": _groups(await request.client.stream.groups(name)),
    }


@routes.add(
    "DELETE /v1/streams/{stream}",
    "Deletes a stream.",
    query=(FORCE,),
    answer=record(existed=FLAG),
    right=ADMIN,
)
async def delete_stream(request: Request) -> Document:
    existed = await request.client.stream.delete(request.names[0], force=request.args["force"])
    return {"existed": existed}


@routes.add(
    "POST /v1/streams/{stream}/records",
    "Appends the request body to a stream. `Flo-Header-NAME` headers become record headers.",
    query=(
        Field("key", NameInput(), "Records with the same key go to one partition."),
        _PARTITION,
        Field(
            "dedup",
            NameInput(255),
            "A deduplication key for one record: further records with this key are skipped for "
            "five minutes.",
        ),
    ),
    body=RawBody(f"The payload. With {LINES}, each line is a record.", (BYTES, LINES)),
    answer=record(
        {"repeated": told(FLAG, "With `dedup`: whether the record was skipped as a duplicate.")},
        id=told(TEXT, "The id of the first appended record, or of the one that it repeats."),
        ids=array(TEXT),
    ),
)
async def append(request: Request) -> Document:
    kind = request.headers.get(b"content-type", b"").partition(b";")[0].strip().lower()
    payloads = lines_of(request.body) if kind == LINES.encode() else [request.body]
    headers, streams = _headers_of(request), request.client.stream
    # Each line repeats the headers, which must not multiply the request.
    size = sum(len(name) + len(text) for name, text in headers) * len(payloads)
    if size > request.site.body_bytes_max:
        raise ProblemError(
            413,
            "too_large",
            f"the headers are repeated for each line and total {size} bytes, over the request "
            "size limit: send fewer lines",
        )
    namespace, name = streams._place(request.names[0], None)
    key = request.args["key"] and request.args["key"].encode("utf-8", "surrogateescape")
    if request.args["dedup"]:
        if len(payloads) > 1:
            raise malformed("dedup applies to one record: send each line in its own request")
        dedup = request.args["dedup"].encode("utf-8", "surrogateescape")
        keyed = tuple(wire.KeyedItem(each, headers, key, dedup) for each in payloads)
        once = wire.StreamAppendKeyed(namespace, name, keyed, request.args["partition"])
        (of,) = appended_ids(await streams._write(once, name, None), 1)
        return {"id": str(of), "ids": [str(of)], "repeated": of.repeated}
    # Not `append_batch`, which may take several steps: these are appended all or none.
    items = tuple(wire.StreamItem(each, headers) for each in payloads)
    body = wire.StreamAppend(namespace, name, items, request.args["partition"], key)
    at_ms, first = cast(wire.Appended, await streams._write(body, name, None)).id
    ids = [f"{at_ms}-{number}" for number in range(first, first + len(items))]
    return {"id": ids[0], "ids": ids}


def lines_of(body: bytes) -> list[bytes]:
    """The lines that are not blank, without their ends. Raises ProblemError."""
    if body.count(b"\n") > _LINE_ENDS_MAX:
        raise out_of_range(f"the body has too many lines: at most {APPEND_RECORDS_MAX}")
    lines = [each.removesuffix(b"\r") for each in body.removeprefix(BOM_UTF8).split(b"\n")]
    lines = [each for each in lines if each.strip()]
    if not 1 <= len(lines) <= APPEND_RECORDS_MAX:
        raise out_of_range(
            f"the body has {len(lines)} lines that are not blank: expected 1 to "
            f"{APPEND_RECORDS_MAX}"
        )
    return lines


def _headers_of(request: Request) -> tuple[tuple[bytes, bytes], ...]:
    found = tuple(
        (name.removeprefix(_HEADER), text)
        for name, text in request.headers.items()
        if name.startswith(_HEADER)
    )
    if len(found) > HEADERS_MAX:
        raise out_of_range(
            f"the record has {len(found)} headers: at most {HEADERS_MAX} are allowed"
        )
    for name, text in found:
        if not name or text.decode(errors="replace").encode() != text:
            raise malformed(
                f"invalid record header {shown(name)}: Flo-Header-NAME needs a non-empty name and "
                "a UTF-8 value"
            )
    return found


def _check_start(request: Request) -> None:
    if request.args["tail"] and request.args["from"] is not None:
        raise malformed("the parameters from and tail cannot be combined: pass only one")


@routes.add(
    "GET /v1/streams/{stream}/records",
    "Reads records, oldest first.",
    query=(
        FROM,
        Field("to", ID, "The record id to stop at (inclusive)."),
        LIMIT,
        WAIT,
        _TAIL,
        _PARTITION,
    ),
    answer=record(
        records=array(RECORD),
        next=told(
            nullable(TEXT),
            "Pass this as `from` to continue reading; null if no records were returned.",
        ),
    ),
)
async def read_records(request: Request) -> Document:
    _check_start(request)
    args = request.args
    options = StreamReadOptions(
        None, args["from"], args["to"], args["tail"], args["partition"], args["limit"], args["wait"]
    )
    found = (await request.client.stream.read(request.names[0], options)).records
    following_id = str(found[-1].id.next()) if found else None
    return {"records": list(map(record_fields, found)), "next": following_id}


@routes.add(
    "GET /v1/streams/{stream}/follow",
    "Streams records as server-sent events until the client disconnects.",
    query=(
        FROM,
        _TAIL,
        _PARTITION,
        Field(
            "format",
            ChoiceInput("payload", "json"),
            "With `json`, each event holds the whole record instead of only its payload.",
        ),
    ),
    headers=(
        Field("Last-Event-ID", ID, "Resumes after this record id; overrides `from` and `tail`."),
    ),
    answer=RawBody("One server-sent event per record.", (EVENTS,)),
)
async def follow(request: Request) -> SseResponse:
    _check_start(request)
    args, name, streams = request.args, request.names[0], request.client.stream
    start: StreamID = args["from"] or FIRST_ID
    first = b""
    # Asked in any case: a refusal is told better by a status than by an event.
    end = (await streams.info(name)).last_id
    if last := request.headers.get(b"last-event-id"):
        start = cast(StreamID, ID.of_text("Last-Event-ID", last)).next()
    elif args["tail"]:
        # With this id, a browser that connects again before the first record misses none.
        start, first = end.next(), f"id: {end}\n\n".encode()

    async def fetch(wait_ms: int) -> bytes:
        nonlocal start
        options = StreamReadOptions(
            start=start, partition=args["partition"], count=_FOLLOW_COUNT, block_ms=wait_ms
        )
        found = (await streams.read(name, options)).records
        if found:
            start = found[-1].id.next()
        if args["format"] == "json":
            return b"".join(event(each.id, encoded(record_fields(each))[:-1]) for each in found)
        return b"".join(event(each.id, each.payload) for each in found)

    return following(fetch, first)


@routes.add(
    "POST /v1/streams/{stream}/trim",
    "Deletes all but the newest records.",
    query=(
        Field(
            "keep", IntInput(1, RETENTION_MAX), "The number of newest records to keep.", REQUIRED
        ),
    ),
    answer=record(removed=INTEGER),
)
async def trim(request: Request) -> Document:
    options = StreamTrimOptions(max_len=request.args["keep"])
    return {"removed": (await request.client.stream.trim(request.names[0], options)).removed}


@routes.add(
    "GET /v1/streams/{stream}/groups",
    "Lists consumer groups with their lag.",
    answer=record(groups=array(_GROUP)),
)
async def list_groups(request: Request) -> Document:
    return {"groups": _groups(await request.client.stream.groups(request.names[0]))}
