"""Routes of several keys, of a key's versions, and of parts of its value."""

from typing import Any, cast

from flo._rpc.errors import ONE_PARTITION
from flo._validation.kv_arguments import incr_with, put_with
from flo._validation.names import encode_key, encode_text
from flo.types import (
    GetResult,
    HistoryOptions,
    KVIncrOptions,
    KVMGetOptions,
    MGetEntry,
    PutOptions,
    ScanOptions,
    VersionEntry,
)
from flo.web import _inputs, _json
from flo.web._answers import (
    JSON,
    JSON_HEADERS,
    BufferedHttpResponse,
    Document,
    ProblemError,
    cursor_of,
    shown,
    value_fields,
)
from flo.web._conditions import tag_of
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    Field,
    IntInput,
    JsonObjectInput,
    ListInput,
    NameInput,
    value_in,
)
from flo.web._keys import BY, ETAG, FAILED, KEY, NEW_TTL, TTL, VERSION, versioned
from flo.web._route import PAGE, PREFIX, STALE, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, record, told, value
from flo.wire.limits import HISTORY_ENTRIES_MAX, JSON_PATH_BYTES_MAX, MGET_KEYS_MAX
from flo.wire.messages.access import READ
from flo.wire.messages.core import KvDelete, KvIncr, KvIncrTtl, KvPut, Value
from flo.wire.messages.kv import KvJsonGet
from flo.wire.messages.run import ExpectedVersion, KvCommitWithOutbox

OPERATIONS_MAX = 256

_VALUE = {
    **value("value"),
    "counter": told(INTEGER, "The value as an integer, if the key holds a counter."),
}
_ENTRY = record({**_VALUE, "version": INTEGER}, key=TEXT, found=FLAG)
_PATH = Field(
    "path",
    NameInput(JSON_PATH_BYTES_MAX),
    "A JSON path, such as $.items[0].name. Default: $, the whole document.",
    "$",
)
_IF_VERSION = Field(
    "if_version",
    VERSION,
    "Requires the key to be at this version; 0 requires that it does not exist.",
)
_PUT = JsonObjectInput(
    KEY,
    *_inputs.value_fields("value", "The value."),
    TTL,
    _IF_VERSION,
    one_of=("value", "value_base64"),
)
_OPERATION = JsonObjectInput(
    Field("put", _PUT, "Stores a value."),
    Field("delete", JsonObjectInput(KEY, _IF_VERSION), "Deletes a key."),
    Field("incr", JsonObjectInput(KEY, BY, NEW_TTL), "Adds to a counter."),
    one_of=("put", "delete", "incr"),
)
_READ = JsonObjectInput(
    KEY, Field("version", VERSION, "The version that was read; 0 for a missing key.", REQUIRED)
)

routes = Routes("Keys", KEY)


def _value_fields(found: GetResult | MGetEntry | VersionEntry) -> Document:
    counter = {} if found.counter is None else {"counter": found.counter}
    return {**value_fields(found.value, "value"), **counter, "version": found.version}


def _entry(found: MGetEntry) -> Document:
    return {"key": found.key, "found": found.found, **(_value_fields(found) if found.found else {})}


@routes.add(
    "GET /v1/kv",
    "Lists keys by name.",
    query=(
        PREFIX,
        Field("values", BoolInput(), "Also returns the keys' values, in `entries`.", False),
        Field("start", NameInput(), "Begins at this key, or at the next. Ignored with a cursor."),
        *PAGE,
        STALE,
    ),
    answer=record({"entries": array(_ENTRY)}, keys=array(TEXT), cursor=nullable(TEXT)),
)
async def list_keys(request: Request) -> Document:
    args = request.args
    options = ScanOptions(
        cursor=args["cursor"],
        limit=args["limit"],
        stale=args["stale"],
        values=args["values"],
        start=args["start"],
    )
    found = await request.client.kv.scan(args["prefix"], options)
    answer: Document = {"keys": found.names, "cursor": cursor_of(found.cursor)}
    return {**answer, "entries": list(map(_entry, found.entries))} if args["values"] else answer


@routes.add(
    "POST /v1/mget",
    "Reads several keys.",
    query=(STALE,),
    body=JsonObjectInput(
        Field("keys", ListInput(NameInput(), MGET_KEYS_MAX), "The keys.", REQUIRED)
    ),
    answer=record(entries=array(_ENTRY)),
    right=READ,
)
async def get_keys(request: Request) -> Document:
    # One request bounds the memory that the response takes in the node.
    options = KVMGetOptions(stale=request.args["stale"], split=False)
    found = await request.client.kv.mget(request.args["keys"], options)
    return {"entries": list(map(_entry, found))}


@routes.add(
    "GET /v1/history/{key}",
    "Lists the versions of a key, newest first.",
    query=(
        Field(
            "limit", IntInput(1, HISTORY_ENTRIES_MAX), "The maximum number of items to return.", 10
        ),
    ),
    answer=record(entries=array(record(_VALUE, version=INTEGER, at_ms=INTEGER))),
)
async def get_history(request: Request) -> Document:
    options = HistoryOptions(limit=request.args["limit"])
    found = await request.client.kv.history(request.names[0], options)
    return {"entries": [{**_value_fields(each), "at_ms": each.at_ms} for each in found]}


@routes.add(
    "GET /v1/json/{key}",
    "Returns the value at a path in a JSON document.",
    query=(_PATH,),
    answer=RawBody("The JSON value at the path, exactly as stored.", (JSON,)),
    answer_headers=ETAG,
)
async def get_json(request: Request) -> BufferedHttpResponse:
    key, path = request.names[0], request.args["path"]
    caller, namespace = request.client._open_caller(), request.client.kv._default_namespace
    # Not `json_get`, which parses the part.
    body = KvJsonGet(namespace, encode_key(namespace, key), encode_text(path, "path"))
    found = cast(Value, await caller.call(body, partition=caller.partition_of(namespace, body.key)))
    return BufferedHttpResponse(200, [*JSON_HEADERS, (b"etag", tag_of(found.version))], found.value)


@routes.add(
    "PUT /v1/json/{key}",
    "Sets the value at a path in a JSON document.",
    query=(_PATH,),
    body=RawBody("The JSON value to set.", (JSON,)),
    answer=record(version=INTEGER),
    answer_headers=ETAG,
)
async def put_json(request: Request) -> BufferedHttpResponse:
    part = _json.checked(request.body)
    stored = await request.client.kv.json_set(request.names[0], request.args["path"], part)
    return versioned(stored.version)


@routes.add(
    "DELETE /v1/json/{key}",
    "Deletes the value at a path in a JSON document.",
    query=(_PATH,),
    answer=record(
        version=told(nullable(INTEGER), "The key's new version; null if the whole key was deleted.")
    ),
)
async def delete_json(request: Request) -> Document:
    left = await request.client.kv.json_del(request.names[0], request.args["path"])
    return {"version": None if left is None else left.version}


@routes.add(
    "POST /v1/transactions",
    "Atomically changes several keys of one partition.",
    body=JsonObjectInput(
        Field(
            "operations",
            ListInput(_OPERATION, OPERATIONS_MAX),
            "The operations, applied in order.",
            REQUIRED,
        ),
        Field(
            "reads",
            ListInput(_READ, OPERATIONS_MAX, least=0),
            "Keys that must still have these versions, or nothing is changed.",
        ),
    ),
    answer=record(operations=INTEGER, version=INTEGER),
    others=FAILED,
)
async def commit(request: Request) -> Document:
    gateway = request.client.runs._gateway
    namespace, partition_of = gateway.namespace, request.client._open_caller().partition_of
    changes = tuple(_change(namespace, each) for each in request.args["operations"])
    reads = tuple(
        ExpectedVersion(encode_key(namespace, each["key"]), each["version"])
        for each in request.args["reads"] or ()
    )
    partition = partition_of(namespace, changes[0].key)
    for key in [each.key for each in changes] + [each.key for each in reads]:
        if partition_of(namespace, key) != partition:
            raise ProblemError(
                400,
                "wrong_routing_key",
                f"{shown(changes[0].key)} and {shown(key)} are in different partitions: "
                "use the same hash tag in all keys of a transaction, for example "
                f"{{order:7}}state and {{order:7}}total. {ONE_PARTITION}",
            )
    version, _ = await gateway.write(
        KvCommitWithOutbox(namespace, partition, reads, changes), partition
    )
    return {"operations": len(changes), "version": version}


def _change(namespace: bytes, operation: dict[str, Any]) -> KvPut | KvDelete | KvIncr | KvIncrTtl:
    fields = operation["put"] or operation["delete"] or operation["incr"]
    key = encode_key(namespace, fields["key"])
    if operation["put"]:
        options = PutOptions(ttl_ms=fields["ttl"], cas_version=fields["if_version"])
        return put_with(namespace, key, value_in(fields, "value"), options)
    if operation["delete"]:
        return KvDelete(namespace, key, fields["if_version"])
    return incr_with(namespace, key, KVIncrOptions(delta=fields["by"], ttl_ms=fields["ttl"]))
