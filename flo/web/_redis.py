"""Routes of the numbered Redis databases: keys of any type, strings and sorted sets."""

import asyncio
import math
from collections.abc import Sequence
from typing import Any, TypeAlias

from flo._validation.names import decode_key
from flo.web import _inputs
from flo.web._answers import (
    BYTES_HEADERS,
    BufferedHttpResponse,
    Document,
    ProblemError,
    cursor_of,
    malformed,
    not_found,
    value_fields,
)
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    ChoiceInput,
    Field,
    InputType,
    IntInput,
    JsonObjectInput,
    ListInput,
    NameInput,
    RegexInput,
    value_in,
)
from flo.web._keys import FAILED, TTL
from flo.web._route import ANY_KEY, LIMIT, PAGE, RawBody, Request, Routes
from flo.web._schemas import (
    FLAG,
    INTEGER,
    NUMBER,
    TEXT,
    array,
    nullable,
    page,
    record,
    told,
    value,
    words,
)
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX, U32_MAX
from flo.wire.messages.redis import ATOMIC, DATABASES, TAG, TAGGED, RedisRead, RedisWrite
from flo.wire.resp import ReplyError, decode_reply
from flo.wire.shapes import pack

MEMBERS_MAX = 1000
_KEY_BYTES_MAX = KEY_WITH_NAMESPACE_BYTES_MAX - len(DATABASES[-1]) - len(TAG)
_INFINITE = ("inf", "-inf")
_SIZES = {
    "string": "STRLEN",
    "zset": "ZCARD",
    "hash": "HLEN",
    "set": "SCARD",
    "list": "LLEN",
    "stream": "XLEN",
}

Command: TypeAlias = tuple[bytes | str | int, ...]


class _ScoreInput(InputType):
    def __init__(self) -> None:
        finite = {"type": "number", "minimum": -1.7e308, "maximum": 1.7e308}
        self.schema = {"anyOf": [finite, words(*_INFINITE)]}
        self.wanted = 'a number from -1.7e308 to 1.7e308, "inf" or "-inf"'

    def of_json(self, name: str, given: object) -> object:
        if given in _INFINITE:
            return given
        if isinstance(given, bool) or not isinstance(given, int | float) or abs(given) > 1.7e308:
            raise self.wrong(name, given)
        return repr(float(given))


_SCORE = _ScoreInput()
_BOUND = RegexInput(
    r"\(?-?(?:inf|[0-9]{1,30}(?:\.[0-9]{1,30})?(?:e[-+]?[0-9]{1,2})?)",
    "a score, prefixed with ( for an exclusive bound",
    70,
)
_MEMBER = _inputs.value_fields("member", "The member.")
_ONE_FORM = ("member", "member_base64")
_ADDED = JsonObjectInput(
    *_MEMBER, Field("score", _SCORE, "The member's score.", REQUIRED), one_of=_ONE_FORM
)
_KEY = record(
    key=TEXT,
    type=words(*_SIZES),
    ttl_ms=nullable(INTEGER),
    size=told(
        INTEGER, "The length in bytes for a string, or the number of elements for other types."
    ),
)
AT = "/v1/redis/{database}"
NAMES = (
    Field("database", IntInput(0, len(DATABASES) - 1), "The Redis database number.", REQUIRED),
    Field("key", NameInput(_KEY_BYTES_MAX), "The key, which may contain slashes.", REQUIRED),
)

routes = Routes("Redis", *NAMES)


async def run(
    request: Request, database: int, commands: Sequence[Command], *, writes: bool = False
) -> list[Any]:
    """The replies. Writes are one transaction. Raises ProblemError for an error among them."""
    gateway = request.site.view(DATABASES[database].decode()).runs._gateway
    namespace, slot = gateway.namespace, gateway.home(TAG)
    rows = [[_bytes(word) for word in command] for command in commands]
    replies: list[Any] = []
    # A busy partition puts commands off.
    while rest := rows[len(replies) :]:
        if writes:
            body = RedisWrite(namespace, slot, TAGGED | ATOMIC, pack(rest))
            answer = await gateway.write(body, slot)
        else:
            answer = await gateway.ask(RedisRead(namespace, slot, TAGGED, pack(rest)), slot)
        replies += map(decode_reply, answer.replies)
    for reply in replies:
        if isinstance(reply, ReplyError):
            if reply.message.startswith("WRONGTYPE"):
                raise ProblemError(
                    409,
                    "wrong_type",
                    "the key holds a different Redis type than this route expects",
                )
            raise malformed(reply.message.removeprefix("ERR "))
    return replies


def _bytes(word: bytes | str | int) -> bytes:
    return word if isinstance(word, bytes) else str(word).encode("utf-8", "surrogateescape")


async def _describe(request: Request, keys: Sequence[bytes]) -> list[Document]:
    """Those of the keys that still exist."""
    database = request.names[0]
    facts = await run(request, database, [(ask, key) for key in keys for ask in ("TYPE", "PTTL")])
    described = zip(keys, facts[::2], facts[1::2], strict=True)
    rows = [(key, kind, ttl) for key, kind, ttl in described if kind != b"none"]
    asks = [(_SIZES[kind.decode()], key) for key, kind, _ in rows]
    sizes = await run(request, database, asks)
    return [
        {"key": decode_key(key), "type": kind.decode(), "ttl_ms": _ttl(ms), "size": size}
        for (key, kind, ms), size in zip(rows, sizes, strict=True)
    ]


def _ttl(reply: int) -> int | None:
    return None if reply == -1 else max(reply, 0)


@routes.add(
    "GET /v1/redis",
    "Counts the keys of each non-empty Redis database.",
    answer=record(databases=array(record(database=INTEGER, keys=INTEGER))),
    is_global=True,
    right=ANY_KEY,
)
async def list_databases(request: Request) -> Document:
    only = request.readable()
    numbers = [at for at, name in enumerate(DATABASES) if only is None or name in only]
    sizes = await asyncio.gather(*(run(request, at, [("DBSIZE",)]) for at in numbers))
    rows = zip(numbers, sizes, strict=True)
    return {"databases": [{"database": at, "keys": n} for at, (n,) in rows if n]}


@routes.add(
    f"GET {AT}/keys",
    "Lists keys with type, size and time to live.",
    query=(
        Field("match", NameInput(), "A glob pattern as in Redis SCAN, such as user:*.", "*"),
        Field("type", ChoiceInput(*_SIZES), "Only keys of this type."),
        *PAGE,
    ),
    answer=page("keys", _KEY),
    in_database=True,
)
async def list_redis_keys(request: Request) -> Document:
    args = request.args
    kind = ("TYPE", args["type"]) if args["type"] else ()
    # SCAN without the node's table of cursors.
    scan = ("FLO.PAGE", args["cursor"] or b"", "MATCH", args["match"], "COUNT", args["limit"])
    ((cursor, keys),) = await run(request, request.names[0], [(*scan, *kind)])
    return {"keys": await _describe(request, keys), "cursor": cursor_of(cursor or None)}


@routes.add(
    f"GET {AT}/keys/{{key}}",
    "Returns a key's type, size and time to live.",
    answer=_KEY,
    in_database=True,
)
async def get_redis_key(request: Request) -> Document:
    found = await _describe(request, [_bytes(request.names[1])])
    if not found:
        raise not_found("key", request.names[1])
    return found[0]


@routes.add(
    f"DELETE {AT}/keys/{{key}}",
    "Deletes a key of any type.",
    answer=record(existed=FLAG),
    in_database=True,
)
async def delete_redis_key(request: Request) -> Document:
    database, key = request.names
    return {"existed": await run(request, database, [("DEL", key)], writes=True) == [1]}


@routes.add(
    f"POST {AT}/touch/{{key}}",
    "Sets a key's time to live.",
    query=(TTL._replace(default=REQUIRED),),
    answer=record(ttl_ms=nullable(INTEGER)),
    in_database=True,
)
async def touch_redis_key(request: Request) -> Document:
    (database, key), ms = request.names, request.args["ttl"]
    change: Command = ("PEXPIRE", key, ms) if ms else ("PERSIST", key)
    exists, _ = await run(request, database, [("EXISTS", key), change], writes=True)
    if not exists:
        raise not_found("key", key)
    return {"ttl_ms": ms or None}


@routes.add(
    f"GET {AT}/strings/{{key}}",
    "Returns the value of a Redis string.",
    answer=RawBody("The value."),
    answer_headers={"Flo-Expires-Ms": "The milliseconds until the key expires, if it does."},
    in_database=True,
)
async def get_string(request: Request) -> BufferedHttpResponse:
    database, key = request.names
    found, left_ms = await run(request, database, [("GET", key), ("PTTL", key)])
    if found is None:
        raise not_found("key", key)
    expires = [] if left_ms < 0 else [(b"flo-expires-ms", b"%d" % left_ms)]
    return BufferedHttpResponse(200, [*BYTES_HEADERS, *expires], found)


@routes.add(
    f"PUT {AT}/strings/{{key}}",
    "Stores the request body as a Redis string, replacing any existing value.",
    query=(
        TTL,
        Field(
            "if",
            ChoiceInput("present", "absent"),
            "Writes only if the key exists (present) or does not exist (absent).",
        ),
    ),
    body=RawBody("The value to store, with any content type."),
    answer=record(ttl_ms=nullable(INTEGER)),
    others=FAILED,
    in_database=True,
)
async def put_string(request: Request) -> Document:
    (database, key), ms, state = request.names, request.args["ttl"], request.args["if"]
    condition = {None: (), "present": ("XX",), "absent": ("NX",)}[state]
    command = ("SET", key, request.body, *condition, *(("PX", ms) if ms else ()))
    if await run(request, database, [command], writes=True) == [None]:
        raise ProblemError(
            412, "condition_failed", f"the condition if={state} failed: the key is not {state}"
        )
    return {"ttl_ms": ms or None}


@routes.add(
    f"GET {AT}/zsets/{{key}}",
    "Reads members of a sorted set, by score.",
    query=(
        Field("min", _BOUND, "The minimum score; prefix it with ( for an exclusive bound.", "-inf"),
        Field("max", _BOUND, "The maximum score; prefix it with ( for an exclusive bound.", "inf"),
        Field("reverse", BoolInput(), "Returns the highest scores first.", False),
        Field("offset", IntInput(0, U32_MAX), "The number of items to skip.", 0),
        LIMIT,
    ),
    answer=record(
        count=told(INTEGER, "The total number of members in the sorted set."),
        members=array(record(value("member"), score={"anyOf": [NUMBER, words(*_INFINITE)]})),
    ),
    in_database=True,
)
async def get_members(request: Request) -> Document:
    (database, key), args = request.names, request.args
    ends = (args["max"], args["min"], "REV") if args["reverse"] else (args["min"], args["max"])
    read = ("ZRANGE", key, *ends, "BYSCORE", "WITHSCORES", "LIMIT", args["offset"], args["limit"])
    count, flat = await run(request, database, [("ZCARD", key), read])
    if not count:
        raise not_found("key", key)
    members = [
        {**value_fields(member, "member"), "score": str(score) if math.isinf(score) else score}
        for member, score in zip(flat[::2], map(float, flat[1::2]), strict=True)
    ]
    return {"count": count, "members": members}


@routes.add(
    f"POST {AT}/zsets/{{key}}",
    "Adds members to a sorted set or sets their scores, or removes members.",
    body=JsonObjectInput(
        Field("add", ListInput(_ADDED, MEMBERS_MAX), "Members with their scores."),
        Field(
            "remove",
            ListInput(JsonObjectInput(*_MEMBER, one_of=_ONE_FORM), MEMBERS_MAX),
            "Members.",
        ),
        one_of=("add", "remove"),
    ),
    answer=record(added=INTEGER, removed=INTEGER),
    in_database=True,
)
async def change_members(request: Request) -> Document:
    (database, key), added, removed = request.names, request.args["add"], request.args["remove"]
    if added:
        pairs = [word for each in added for word in (each["score"], value_in(each, "member"))]
        (count,) = await run(request, database, [("ZADD", key, *pairs)], writes=True)
        return {"added": count, "removed": 0}
    members = [value_in(each, "member") for each in removed]
    (count,) = await run(request, database, [("ZREM", key, *members)], writes=True)
    return {"added": 0, "removed": count}
