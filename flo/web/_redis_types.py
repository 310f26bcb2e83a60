"""Routes of the hashes, sets, lists and streams in numbered Redis databases."""

import re
from typing import Any

from flo.web import _inputs
from flo.web._answers import Document, cursor_of, malformed, not_found, value_fields
from flo.web._inputs import (
    BoolInput,
    Field,
    IntInput,
    JsonObjectInput,
    ListInput,
    NameInput,
    value_in,
)
from flo.web._redis import AT, MEMBERS_MAX, NAMES, Command, run
from flo.web._route import LIMIT, PAGE, Request, Routes
from flo.web._schemas import INTEGER, TEXT, array, nullable, record, told, value
from flo.wire.limits import U32_MAX


def _one(name: str) -> JsonObjectInput:
    return JsonObjectInput(
        *_inputs.value_fields(name, f"The {name}."), one_of=(name, f"{name}_base64")
    )


class _FieldValueInput(JsonObjectInput):
    """A field and its value, each in one of its forms."""

    _VALUES = ("value", "value_base64")

    def __init__(self) -> None:
        field = _inputs.value_fields("field", "The field.")
        both = (*field, *_inputs.value_fields("value", "The field's value."))
        super().__init__(*both, one_of=("field", "field_base64"))
        self.schema["allOf"] = [{"oneOf": [{"required": [name]} for name in self._VALUES]}]

    def of_json(self, name: str, given: object) -> dict[str, Any]:
        found = super().of_json(name, given)
        if sum(found[each] is not None for each in self._VALUES) != 1:
            raise malformed(f"{name} needs one of {', '.join(self._VALUES)}")
        return found


_PAIRS = ListInput(_FieldValueInput(), MEMBERS_MAX)
_FIELDS, _MEMBERS, _VALUES = (
    ListInput(_one(name), MEMBERS_MAX) for name in ("field", "member", "value")
)
_MATCH = Field("match", NameInput(), "A glob pattern as in Redis SCAN, such as user:*.", "*")
_COUNT = told(INTEGER, "The total number of elements in the key.")
_CURSOR = told(nullable(TEXT), "The cursor for the next page; null on the last page.")
_FIELD = record(value("field") | value("value"))
_CHANGED = record(added=INTEGER, removed=INTEGER)

routes = Routes("Redis", *NAMES)


async def _read(request: Request, counting: str, read: Command) -> tuple[int, Any]:
    """The size of the key, and the reply. Raises ProblemError if it does not exist."""
    database, key = request.names
    count, reply = await run(request, database, [(counting, key), read])
    if not count:
        raise not_found("key", key)
    return count, reply


async def _scan(request: Request, counting: str, scan: str) -> tuple[Document, list[bytes]]:
    """Count and cursor of a page, and its words."""
    args = request.args
    options = ("MATCH", args["match"], "COUNT", args["limit"])
    read = (scan, request.names[1], args["cursor"] or b"0", *options)
    count, (cursor, flat) = await _read(request, counting, read)
    return {"count": count, "cursor": cursor_of(None if cursor == b"0" else cursor)}, flat


async def _write(request: Request, name: str, *words: bytes) -> int:
    database, key = request.names
    return int((await run(request, database, [(name, key, *words)], writes=True))[0])


def _words(items: list[Document], *names: str) -> list[bytes]:
    return [value_in(each, name) for each in items for name in names]


def _pairs(flat: list[bytes]) -> list[Document]:
    return [
        value_fields(field, "field") | value_fields(content, "value")
        for field, content in zip(flat[::2], flat[1::2], strict=True)
    ]


@routes.add(
    f"GET {AT}/hashes/{{key}}",
    "Reads fields of a hash, in no particular order.",
    query=(_MATCH, *PAGE),
    answer=record(count=_COUNT, cursor=_CURSOR, fields=array(_FIELD)),
    in_database=True,
)
async def get_hash(request: Request) -> Document:
    page, flat = await _scan(request, "HLEN", "HSCAN")
    return page | {"fields": _pairs(flat)}


@routes.add(
    f"POST {AT}/hashes/{{key}}",
    "Sets fields of a hash, or removes fields.",
    body=JsonObjectInput(
        Field("set", _PAIRS, "Fields with their values."),
        Field("remove", _FIELDS, "Fields."),
        one_of=("set", "remove"),
    ),
    answer=_CHANGED,
    in_database=True,
)
async def change_hash(request: Request) -> Document:
    if pairs := request.args["set"]:
        added = await _write(request, "HSET", *_words(pairs, "field", "value"))
        return {"added": added, "removed": 0}
    removed = await _write(request, "HDEL", *_words(request.args["remove"], "field"))
    return {"added": 0, "removed": removed}


@routes.add(
    f"GET {AT}/sets/{{key}}",
    "Reads members of a set, in no particular order.",
    query=(_MATCH, *PAGE),
    answer=record(count=_COUNT, cursor=_CURSOR, members=array(record(value("member")))),
    in_database=True,
)
async def get_set(request: Request) -> Document:
    page, members = await _scan(request, "SCARD", "SSCAN")
    return page | {"members": [value_fields(each, "member") for each in members]}


@routes.add(
    f"POST {AT}/sets/{{key}}",
    "Adds members to a set, or removes members.",
    body=JsonObjectInput(
        Field("add", _MEMBERS, "Members."),
        Field("remove", _MEMBERS, "Members."),
        one_of=("add", "remove"),
    ),
    answer=_CHANGED,
    in_database=True,
)
async def change_set(request: Request) -> Document:
    if members := request.args["add"]:
        return {"added": await _write(request, "SADD", *_words(members, "member")), "removed": 0}
    removed = await _write(request, "SREM", *_words(request.args["remove"], "member"))
    return {"added": 0, "removed": removed}


@routes.add(
    f"GET {AT}/lists/{{key}}",
    "Reads elements of a list, from the left.",
    query=(Field("offset", IntInput(0, U32_MAX), "The number of items to skip.", 0), LIMIT),
    answer=record(count=_COUNT, elements=array(record(value("value"), index=INTEGER))),
    in_database=True,
)
async def get_list(request: Request) -> Document:
    first = request.args["offset"]
    read = ("LRANGE", request.names[1], first, first + request.args["limit"] - 1)
    count, found = await _read(request, "LLEN", read)
    elements = [{"index": at} | value_fields(each, "value") for at, each in enumerate(found, first)]
    return {"count": count, "elements": elements}


@routes.add(
    f"POST {AT}/lists/{{key}}",
    "Appends or prepends elements to a list, or removes one element.",
    body=JsonObjectInput(
        Field("append", _VALUES, "Elements to append to the list."),
        Field("prepend", _VALUES, "Elements to prepend to the list, keeping their order."),
        Field("remove", _one("value"), "Removes the first element with this value."),
        one_of=("append", "prepend", "remove"),
    ),
    answer=_CHANGED,
    in_database=True,
)
async def change_list(request: Request) -> Document:
    args = request.args
    if args["remove"]:
        removed = await _write(request, "LREM", b"1", value_in(args["remove"], "value"))
        return {"added": 0, "removed": removed}
    values = _words(args["append"] or args["prepend"][::-1], "value")
    await _write(request, "RPUSH" if args["append"] else "LPUSH", *values)
    return {"added": len(values), "removed": 0}


@routes.add(
    f"GET {AT}/streams/{{key}}",
    "Reads entries of a stream.",
    query=(Field("reverse", BoolInput(), "Returns the newest entries first.", False), *PAGE),
    answer=record(
        count=_COUNT, cursor=_CURSOR, entries=array(record(id=TEXT, fields=array(_FIELD)))
    ),
    in_database=True,
)
async def get_entries(request: Request) -> Document:
    (database, key), args = request.names, request.args
    after, limit = args["cursor"], args["limit"]
    if after and not re.fullmatch(rb"[0-9]{1,20}-[0-9]{1,20}", after):
        raise malformed("invalid cursor")
    name, start, end = ("XREVRANGE", b"+", b"-") if args["reverse"] else ("XRANGE", b"-", b"+")
    read = (name, key, b"(" + after if after else start, end, "COUNT", limit + 1)
    # Unlike other types, a stream may be empty.
    exists, count, found = await run(request, database, [("EXISTS", key), ("XLEN", key), read])
    if not exists:
        raise not_found("key", key)
    entries = [{"id": of.decode(), "fields": _pairs(flat)} for of, flat in found[:limit]]
    cursor = cursor_of(found[limit - 1][0] if len(found) > limit else None)
    return {"count": count, "cursor": cursor, "entries": entries}


@routes.add(
    f"POST {AT}/streams/{{key}}",
    "Adds an entry to a stream.",
    body=JsonObjectInput(Field("fields", _PAIRS, "Fields with their values.", _inputs.REQUIRED)),
    answer=record(id=TEXT),
    in_database=True,
)
async def add_entry(request: Request) -> Document:
    words = _words(request.args["fields"], "field", "value")
    database, key = request.names
    (of,) = await run(request, database, [("XADD", key, "*", *words)], writes=True)
    return {"id": of.decode()}
