"""Routes of single keys."""

from asyncio import get_running_loop
from typing import cast

from flo._kv_watch import START
from flo._validation.names import encode_key
from flo.client import FloClient
from flo.exceptions import NotFoundError
from flo.types import (
    Condition,
    DeleteOptions,
    GetOptions,
    GetResult,
    KVExpireOptions,
    KVIncrOptions,
    PutOptions,
)
from flo.web._answers import (
    BYTES,
    BYTES_HEADERS,
    EVENTS,
    JSON_HEADERS,
    NO_STORE,
    PROBLEM,
    BufferedHttpResponse,
    Document,
    ProblemError,
    SseResponse,
    malformed,
    not_found,
    shown,
)
from flo.web._conditions import IF_MATCH, matches, tag_of, version_in
from flo.web._events import event, following
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    ChoiceInput,
    DurationInput,
    Field,
    IntInput,
    NameInput,
    TextInput,
)
from flo.web._route import STALE, WAIT, RawBody, Request, Routes
from flo.web._schemas import FLAG, INTEGER, nullable, record
from flo.wire.counters import COUNTER_MARK, number_of
from flo.wire.limits import I64_MAX, I64_MIN, TTL_MS_MAX, U64_MAX
from flo.wire.messages.kv_watch import KvChange, KvChanges, KvWatch, KvWatchCursor

KEY = Field("key", NameInput(), "The key, which may contain slashes.", REQUIRED)
TTL = Field("ttl", DurationInput(TTL_MS_MAX), "The time to live; 0 means no expiry.", 0)
BY = Field("by", IntInput(I64_MIN, I64_MAX), "The amount to add.", 1)
NEW_TTL = Field("ttl", DurationInput(TTL_MS_MAX), "The time to live of a new counter.", 0)
VERSION = IntInput(0, U64_MAX)
FAILED = {412: RawBody("A precondition of the request failed.", (PROBLEM,))}
ETAG = {"ETag": "The key's version, in quotes."}
_EVENTS = EVENTS.encode()

routes = Routes("Keys", KEY)


@routes.add(
    "GET /v1/kv/{key}",
    "Returns a key's value. With `Accept: text/event-stream`, also streams its changes.",
    query=(
        WAIT,
        STALE,
        Field(
            "expires",
            BoolInput(),
            "Adds the Flo-Expires-Ms response header, at the cost of a second read.",
            False,
        ),
    ),
    headers=(
        Field("If-Match", TextInput(), "Returns 412 unless the key is at this version."),
        Field(
            "If-None-Match",
            TextInput(),
            'Returns 304 if the key is at this version, such as "7". With `wait`, first '
            "waits for a change.",
        ),
        Field(
            "Last-Event-ID",
            TextInput(),
            "For server-sent events: the last version that the client received.",
        ),
    ),
    answer=RawBody("The value.", (BYTES, EVENTS)),
    answer_headers={
        **ETAG,
        "Flo-Expires-Ms": "Milliseconds until the key expires; only with `expires` or HEAD.",
        "Flo-Counter": "The value as an integer, if the key holds a counter.",
    },
    others={
        304: RawBody("Not modified: the key is still at the version in If-None-Match.", ()),
        **FAILED,
    },
)
async def get_key(request: Request) -> BufferedHttpResponse | SseResponse:
    client, key, args, headers = request.client, request.names[0], request.args, request.headers
    if _EVENTS in headers.get(b"accept", b""):
        return await _follow(request)
    known = headers.get(b"if-none-match")
    if args["wait"] and args["stale"]:
        raise malformed("a stale read cannot wait: omit either stale or wait")
    if args["wait"] and known is not None:
        found = await _changed(client, key, known, args["wait"])
    elif args["wait"] or args["stale"]:
        found = await client.kv.get(key, GetOptions(wait_ms=args["wait"], stale=args["stale"]))
    else:
        found = await client.kv.get(key)
    if found is None:
        raise not_found("key", key)
    tag = tag_of(found.version)
    if b"if-match" in headers and not matches(headers[b"if-match"], tag, weakly=False):
        raise ProblemError(412, "cas_mismatch", f"If-Match failed: the version is {found.version}")
    if known is not None and matches(known, tag):
        return BufferedHttpResponse(304, [(b"etag", tag), NO_STORE])
    head = [*BYTES_HEADERS, (b"etag", tag)]
    if found.counter is not None:
        head.append((b"flo-counter", b"%d" % found.counter))
    if (args["expires"] or request.is_head) and (
        left_ms := await _left_ms(client, key)
    ) is not None:
        head.append((b"flo-expires-ms", b"%d" % left_ms))
    return BufferedHttpResponse(200, head, found.value)


async def _left_ms(client: FloClient, key: str) -> int | None:
    """For a key that has just been read: 0 if it is gone since."""
    try:
        return await client.kv.ttl(key)
    except NotFoundError:
        return 0


async def _changed(client: FloClient, key: str, known: bytes, wait_ms: int) -> GetResult | None:
    """The value, as soon as it has none of the known tags, or when the time is over."""
    now = get_running_loop().time
    end = now() + wait_ms / 1000
    while True:
        found = await client.kv.get(key)
        left_ms = int((end - now()) * 1000)
        if found is None or left_ms <= 0 or not matches(known, tag_of(found.version)):
            return found
        if not (await _watch(client, key, _place_at(found.version), left_ms)).changes:
            return found


def _place_at(version: int) -> KvWatchCursor:
    return KvWatchCursor(version, version, 0, None)


async def _watch(client: FloClient, key: str, place: KvWatchCursor, wait_ms: int) -> KvChanges:
    """One call of `kv.watch`, whose loop would hide both outages and quiet times."""
    caller, namespace = client._open_caller(), client.kv._default_namespace
    name = encode_key(namespace, key)
    partition = caller.partition_of(namespace, name)
    body = KvWatch(partition, namespace, name, True, place, wait_ms)
    return cast(KvChanges, await caller.call(body, partition=partition, wait_ms=wait_ms))


async def _follow(request: Request) -> SseResponse:
    if request.args["wait"] or request.args["stale"]:
        raise malformed("wait and stale cannot be used with server-sent events: omit them")
    last = request.headers.get(b"last-event-id")
    place = _place_at(cast(int, VERSION.of_text("Last-Event-ID", last))) if last else START

    async def fetch(wait_ms: int) -> bytes:
        nonlocal place
        answer = await _watch(request.client, request.names[0], place, wait_ms)
        place = answer.place
        return b"".join(map(_event_of, answer.changes))

    return following(fetch, await fetch(0))


def _event_of(change: KvChange) -> bytes:
    version = change.version & ~COUNTER_MARK
    if change.value is None:
        return event(version, b"", b"deleted")
    if change.version & COUNTER_MARK:
        return event(version, b"%d" % number_of(change.value), b"counter")
    return event(version, change.value)


@routes.add(
    "PUT /v1/kv/{key}",
    "Stores the request body as the key's value.",
    query=(
        TTL,
        Field(
            "if",
            ChoiceInput("present", "absent"),
            "Writes only if the key exists (present) or does not exist (absent).",
        ),
    ),
    headers=(
        IF_MATCH,
        Field("If-None-Match", ChoiceInput("*"), "Pass * to write only if the key does not exist."),
    ),
    body=RawBody("The value to store, with any content type."),
    answer=record(version=INTEGER),
    answer_headers=ETAG,
    others=FAILED,
)
async def put_key(request: Request) -> BufferedHttpResponse:
    args, headers, options = request.args, request.headers, None
    if args["ttl"] or args["if"] or b"if-match" in headers or b"if-none-match" in headers:
        options = _put_options(request)
    stored = await request.client.kv.put(request.names[0], request.body, options)
    return versioned(stored.version)


def versioned(version: int) -> BufferedHttpResponse:
    return BufferedHttpResponse(
        200, [*JSON_HEADERS, (b"etag", tag_of(version))], b'{"version": %d}\n' % version
    )


def _put_options(request: Request) -> PutOptions:
    state, absent = request.args["if"], request.headers.get(b"if-none-match")
    if [state, absent, request.headers.get(b"if-match")].count(None) < 2:
        raise malformed(
            "pass only one of the parameter `if` and the headers If-Match and If-None-Match"
        )
    if absent not in (None, b"*"):
        raise malformed(f"invalid value {shown(absent)} for If-None-Match: a write accepts only *")
    options = PutOptions(ttl_ms=request.args["ttl"], cas_version=version_in(request.headers))
    if absent or state == "absent":
        options.condition = Condition.IF_ABSENT
    elif state == "present" or request.headers.get(b"if-match") == b"*":
        options.condition = Condition.IF_PRESENT
    return options


@routes.add(
    "DELETE /v1/kv/{key}",
    "Deletes a key.",
    headers=(IF_MATCH,),
    answer=record(existed=FLAG),
    others=FAILED,
)
async def delete_key(request: Request) -> Document:
    options = DeleteOptions(cas_version=version_in(request.headers))
    existed = await request.client.kv.delete(request.names[0], options)
    if not existed and b"if-match" in request.headers:
        raise ProblemError(412, "condition_failed", "the key does not exist")
    return {"existed": existed}


@routes.add(
    "POST /v1/incr/{key}",
    "Adds to a counter.",
    query=(BY, NEW_TTL),
    answer=record(value=INTEGER, version=INTEGER),
)
async def increment(request: Request) -> Document:
    options = KVIncrOptions(delta=request.args["by"], ttl_ms=request.args["ttl"])
    found = await request.client.kv.incr(request.names[0], options)
    return {"value": found.value, "version": found.version}


@routes.add(
    "POST /v1/touch/{key}",
    "Sets a key's time to live.",
    query=(TTL._replace(default=REQUIRED),),
    headers=(IF_MATCH,),
    answer=record(ttl_ms=nullable(INTEGER)),
    others=FAILED,
)
async def touch_key(request: Request) -> Document:
    options = KVExpireOptions(cas_version=version_in(request.headers))
    await request.client.kv.expire(request.names[0], request.args["ttl"], options)
    return {"ttl_ms": request.args["ttl"] or None}
