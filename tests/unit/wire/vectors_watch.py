"""What the vectors of watching, time to live and deletion by prefix say in our own types."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvSetChanges,
    KvSetMember,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchCursor,
    KvWatchSet,
)
from tests.unit.wire.vector_files import as_bytes, as_dict, as_integer, as_list

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire import Body, Refusal, Result
    from tests.unit.wire.vector_files import Json, Vector

_SPACE = b"default"


def _number(given: Json) -> int:
    assert isinstance(given, int)
    return given


def _optional(given: Json) -> bytes | None:
    return None if given is None else as_bytes(given)


def _place(given: Json) -> KvWatchCursor:
    gone, written, since, listed = as_list(given)
    return KvWatchCursor(_number(gone), _number(written), _number(since), _optional(listed))


def _ttl(vector: Vector) -> Body:
    return KvTtl(_SPACE, as_bytes(vector.args["key"]))


def _left(_vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    return KvTtlLeft(_number(fields["version"]), as_integer(fields, "left_ms"))


def _delete(vector: Vector) -> Body:
    args = vector.args
    prefix, after = as_bytes(args["prefix"]), as_bytes(args["after"])
    return KvDeletePrefix(_number(args["partition"]), _SPACE, prefix, after)


def _deleted(_vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    return KvPrefixDeleted(_number(fields["deleted"]), _optional(fields["last"]))


def _watch(vector: Vector) -> Body:
    args = vector.args
    place = None if args["place"] is None else _place(args["place"])
    prefix, exact = as_bytes(args["prefix"]), args["exact"] is True
    partition, wait_ms = _number(args["partition"]), _number(args["wait_ms"])
    return KvWatch(partition, _SPACE, prefix, exact, place, wait_ms)


def _changes(_vector: Vector, ok: Json) -> KvChanges:
    fields = as_dict(ok)
    changes = tuple(
        KvChange(as_bytes(key), _number(version), _optional(value))
        for key, version, value in map(as_list, as_list(fields["changes"]))
    )
    lost, more = fields["lost"] is True, fields["more"] is True
    return KvChanges(lost, more, _place(fields["place"]), changes)


def _watch_set(vector: Vector) -> Body:
    args = vector.args
    added = tuple(
        KvSetMember(
            *(_number(number), as_bytes(prefix), exact is True, at_once is True),
            None if place is None else _place(place),
        )
        for number, prefix, exact, at_once, place in map(as_list, as_list(args["added"]))
    )
    numbers = [_number(args[name]) for name in ("set", "base", "sequence", "revision")]
    removed = tuple(map(_number, as_list(args["removed"])))
    partition, wait_ms = _number(args["partition"]), _number(args["wait_ms"])
    return KvWatchSet(partition, _SPACE, *numbers, removed, added, wait_ms)


def _set_changes(vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    changed = tuple(
        (_number(number), _changes(vector, changes))
        for number, changes in map(as_list, as_list(fields["changed"]))
    )
    refused = tuple(map(_number, as_list(fields["refused"])))
    return KvSetChanges(_number(fields["sequence"]), _number(fields["revision"]), refused, changed)


REQUESTS: dict[str, Callable[[Vector], Body]] = {
    "kv.ttl": _ttl,
    "kv.delete_prefix": _delete,
    "kv.watch": _watch,
    "kv.watch_set": _watch_set,
}
RESULTS: dict[str, Callable[[Vector, Json], Result | Refusal]] = {
    "kv.ttl": _left,
    "kv.delete_prefix": _deleted,
    "kv.watch": _changes,
    "kv.watch_set": _set_changes,
}
