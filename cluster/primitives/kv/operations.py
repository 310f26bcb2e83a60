"""Operations on keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.gate.refusals import NO_SUCH_KEY, refusal_of, reserved
from cluster.levels import BOUNDED, COUNTERS
from cluster.primitives.kv import commands, documents, json_path, namespaces, queries
from cluster.primitives.kv import layouts as kv
from cluster.primitives.kv.range_operations import RANGE_OPERATIONS
from cluster.primitives.kv.retained_versions import COUNTER
from cluster.primitives.operation import Operation
from cluster.state.commands import ARG_NAMES_END
from cluster.state.fields import (
    ANY_BYTES,
    FLAG,
    I64,
    NAME,
    OPTIONAL_U64,
    U64,
    VALUE,
    Bytes,
    Number,
    SequenceOf,
)
from flo.wire.limits import JSON_PATH_BYTES_MAX, NAMESPACES_MAX
from flo.wire.messages import core as wire
from flo.wire.messages.kv import (
    History,
    HistoryEntry,
    KvHistory,
    KvJsonDelete,
    KvJsonGet,
    KvJsonSet,
)
from flo.wire.tuples import build

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.primitives.operation import Arguments, Topics
    from cluster.primitives.view import Result
    from flo.wire.status import Refusal

KeyBody: TypeAlias = (
    wire.KvPut
    | wire.KvGet
    | wire.KvDelete
    | wire.KvIncr
    | wire.KvIncrTtl
    | wire.KvExpire
    | wire.KvExists
)
JsonBody: TypeAlias = KvJsonGet | KvJsonSet | KvJsonDelete

_HISTORY_LIMIT_DEFAULT = 10


def _refuse_early(body: KeyBody | KvHistory | JsonBody) -> Refusal | None:
    return reserved(body.key, "keys")


def _refuse_json_early(body: JsonBody) -> Refusal | None:
    refusal = _refuse_early(body)
    if refusal is None:
        try:
            json_path.parse_path(body.path)
            if isinstance(body, KvJsonSet):
                json_path.read_document(json_path.without_mark(body.document))
        except json_path.JsonError as error:
            return refusal_of(error.answer)
    return refusal


def _txn(body: KeyBody) -> int | None:
    return body.txn


def _key(body: KeyBody | KvHistory | JsonBody) -> bytes:
    return body.key


def _put_arguments(body: wire.KvPut) -> Arguments:
    flags = body.if_absent | body.if_present << 1
    return body.namespace, body.key, body.value, body.ttl_ms or 0, flags, body.cas


def _delete_arguments(body: wire.KvDelete) -> Arguments:
    return body.namespace, body.key, body.cas


def _incr_arguments(body: wire.KvIncr) -> Arguments:
    return body.namespace, body.key, body.delta


def _incr_ttl_arguments(body: wire.KvIncrTtl) -> Arguments:
    return body.namespace, body.key, body.delta, body.ttl_ms


def _expire_arguments(body: wire.KvExpire) -> Arguments:
    return body.namespace, body.key, body.ttl_ms, body.cas


def _key_arguments(body: wire.KvGet | wire.KvExists) -> Arguments:
    return body.namespace, body.key


def _history_arguments(body: KvHistory) -> Arguments:
    return body.namespace, body.key, body.limit or _HISTORY_LIMIT_DEFAULT


def _path_arguments(body: KvJsonGet | KvJsonDelete) -> Arguments:
    return body.namespace, body.key, body.path


def _json_set_arguments(body: KvJsonSet) -> Arguments:
    return body.namespace, body.key, body.path, json_path.without_mark(body.document)


def _wait_arguments(body: wire.KvGet) -> Arguments:
    return body.namespace, body.key, body.wait_for_change, -1


def _wait_ms(body: wire.KvGet) -> int:
    return body.wait_ms


def _topics(args: Sequence[object]) -> Topics:
    namespace, key = cast("Sequence[bytes]", args[:ARG_NAMES_END])
    return (b"k" + namespace + b"\x00" + key,)


def _stored(result: Result) -> wire.Result:
    return build(wire.Stored, (cast(int, result[1]),))


def _value(result: Result) -> wire.Result:
    _, version, value = cast("tuple[int, int, bytes]", result)
    if version < COUNTER:
        return build(wire.Value, (version, value, False))
    return wire.Value(version - COUNTER, value, counter=True)


def _deleted(result: Result) -> wire.Result:
    return wire.Deleted(bool(result[1]))


def _counter(result: Result) -> wire.Result:
    return wire.Counter(cast(int, result[1]), cast(int, result[2]))


def _done(_result: Result) -> wire.Result:
    return wire.Done()


def _exists(result: Result) -> wire.Result:
    return wire.Exists(bool(result[1]), cast(int, result[2]))


def _history(result: Result) -> wire.Result:
    versions = cast("Iterable[tuple[int, int, bytes]]", result[1])
    return History(
        tuple(
            HistoryEntry(version & ~COUNTER, at_ms, value, version >= COUNTER)
            for version, at_ms, value in versions
        )
    )


def _json_stored(result: Result) -> wire.Result:
    if not isinstance(result[1], int):
        raise TypeError("no version")
    return wire.Stored(result[1])


def _json_deleted(result: Result) -> wire.Result:
    return wire.Stored(cast("int | None", result[1]))


def _stored_in_transaction(_result: Result) -> wire.Result:
    return wire.Stored(None)


def _deleted_in_transaction(_result: Result) -> wire.Result:
    return wire.Deleted(None)


def _counter_in_transaction(result: Result) -> wire.Result:
    return wire.Counter(None, cast(int, result[2]))


_CAS = OPTIONAL_U64
_PATH = Bytes(JSON_PATH_BYTES_MAX)
_FLAGS = Number(0, kv.IF_ABSENT | kv.IF_PRESENT)
_JSON_BYTES = 128 << 10
"""Cost of changing a JSON document, whose size is not known before: 1 MiB takes 10 to 50 ms."""


def _plain(operation: Operation) -> Operation:
    """For operations that may be part of a transaction."""
    return operation._replace(name=_key, early=_refuse_early, txn=_txn)


PUT = _plain(
    Operation(
        kv.PUT,
        "write",
        (NAME, NAME, VALUE, U64, _FLAGS, _CAS),
        commands.put,
        arguments=_put_arguments,
        answer=_stored,
        in_transaction=_stored_in_transaction,
    )
)
DELETE = _plain(
    Operation(
        kv.DELETE,
        "write",
        (NAME, NAME, _CAS),
        commands.delete,
        arguments=_delete_arguments,
        answer=_deleted,
        in_transaction=_deleted_in_transaction,
    )
)
INCR = _plain(
    Operation(
        kv.INCR,
        "write",
        (NAME, NAME, I64),
        commands.incr,
        arguments=_incr_arguments,
        answer=_counter,
        in_transaction=_counter_in_transaction,
    )
)
INCR_TTL = INCR._replace(
    code=kv.INCR_TTL,
    layout=(NAME, NAME, I64, U64),
    run=commands.incr_ttl,
    arguments=_incr_ttl_arguments,
    level=COUNTERS,
)
EXPIRE = _plain(
    Operation(
        kv.EXPIRE,
        "write",
        (NAME, NAME, U64, _CAS),
        commands.expire,
        arguments=_expire_arguments,
        answer=_done,
        # 0x114 makes a key persist.
        requests=(0x113, 0x114),
        in_transaction=_done,
    )
)
GET = _plain(
    Operation(
        queries.GET,
        "read",
        (ANY_BYTES, ANY_BYTES),
        queries.get,
        arguments=_key_arguments,
        answer=_value,
        wait_ms=_wait_ms,
        waiting=queries.WAIT_GET,
        in_transaction=_value,
    )
)
WAIT_GET = Operation(
    queries.WAIT_GET,
    "read",
    # whether to wait for a change, and the version before it
    (ANY_BYTES, ANY_BYTES, FLAG, I64),
    queries.wait_get,
    name=_key,
    arguments=_wait_arguments,
    answer=_value,
    requests=(),
    empty=NO_SUCH_KEY,
    waits_for=_topics,
)
EXISTS = _plain(
    Operation(
        queries.EXISTS,
        "read",
        (ANY_BYTES, ANY_BYTES),
        queries.exists,
        arguments=_key_arguments,
        answer=_exists,
        in_transaction=_exists,
    )
)

KV_OPERATIONS = (
    *(PUT, DELETE, INCR, INCR_TTL, EXPIRE, GET, WAIT_GET, EXISTS),
    Operation(
        queries.HISTORY,
        "read",
        (ANY_BYTES, ANY_BYTES, Number(1, 2**63), I64),
        queries.history,
        name=_key,
        arguments=_history_arguments,
        answer=_history,
        early=_refuse_early,
        bounded=True,
    ),
    Operation(
        queries.JSON_GET,
        "read",
        (ANY_BYTES, ANY_BYTES, ANY_BYTES),
        queries.read_json,
        name=_key,
        arguments=_path_arguments,
        answer=_value,
        early=_refuse_json_early,
    ),
    Operation(
        kv.JSON_SET,
        "write",
        (NAME, NAME, _PATH, VALUE, U64),
        documents.json_set,
        name=_key,
        arguments=_json_set_arguments,
        answer=_json_stored,
        early=_refuse_json_early,
        grows=True,
        cost_bytes=_JSON_BYTES,
    ),
    Operation(
        kv.JSON_DELETE,
        "write",
        (NAME, NAME, _PATH),
        documents.json_delete,
        name=_key,
        arguments=_path_arguments,
        answer=_json_deleted,
        early=_refuse_json_early,
        cost_bytes=_JSON_BYTES,
    ),
    Operation(
        namespaces.NAMESPACE_LIST,
        "read",
        # after, limit
        (ANY_BYTES, Number(1, NAMESPACES_MAX)),
        namespaces.list_namespaces,
        requests=(),
    ),
    Operation(
        namespaces.NAMESPACE_SET,
        "write",
        (NAME, U64),
        namespaces.set_history,
        requests=(),
        level=BOUNDED,
    ),
    *RANGE_OPERATIONS,
    # These read many keys, in all partitions.
    Operation(
        queries.MGET,
        "read",
        (ANY_BYTES, SequenceOf(ANY_BYTES, 2**32), I64),
        queries.mget,
        requests=(),
    ),
    Operation(
        queries.SCAN,
        "read",
        # namespace, prefix, after, limit, bytes of the page, keys only
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, Number(1, 2**63), I64, FLAG),
        queries.scan,
        requests=(),
    ),
    Operation(
        queries.SCAN_WITHHOLDING,
        "read",
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, Number(1, 2**63), I64, FLAG, I64),
        queries.scan,
        requests=(),
    ),
)
