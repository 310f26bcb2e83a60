"""Watching and deleting keys with a prefix, and the time that a key still lives."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.gate.refusals import reserved
from cluster.levels import PREFIX_DELETION
from cluster.primitives.kv import queries, removal, watch, watch_sets
from cluster.primitives.operation import Operation
from cluster.state.fields import ANY_BYTES, FLAG, I64, NAME, U64, Bytes, ListOf, Number, SequenceOf
from cluster.state.recent import MOVED
from cluster.state.watched import PREFIX_TOPIC
from flo.wire.messages.kv_watch import ADDED_MAX, REMOVED_MAX, KvTtl, KvTtlLeft

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.operation import Arguments, Topics
    from cluster.primitives.view import Result
    from flo.wire.messages import core as wire
    from flo.wire.status import Refusal


def _refuse_early(body: KvTtl) -> Refusal | None:
    return reserved(body.key, "keys")


def _key(body: KvTtl) -> bytes:
    return body.key


def _key_arguments(body: KvTtl) -> Arguments:
    return body.namespace, body.key


def _ttl_left(result: Result) -> wire.Result:
    return KvTtlLeft(cast(int, result[1]), cast("int | None", result[2]))


def _watch_topics(args: Sequence[object]) -> Topics:
    namespace, prefix, exact = cast(
        "tuple[bytes, bytes, bool]", tuple(args[: watch.WATCH_MAX_BYTES_AT])
    )
    return PREFIX_TOPIC + watch.name_of(namespace, prefix, exact), MOVED


def _set_topics(args: Sequence[object]) -> Topics:
    return watch_sets.topic_of(args), MOVED


_PLACE = (U64, U64, U64, Bytes(1 << 62, optional=True))
_DELETE_LIMIT_AT: Final = 7

RANGE_OPERATIONS = (
    Operation(
        queries.TTL,
        "read",
        (ANY_BYTES, ANY_BYTES),
        queries.ttl,
        name=_key,
        arguments=_key_arguments,
        answer=_ttl_left,
        early=_refuse_early,
    ),
    # Clients send these to each partition.
    Operation(
        removal.DELETE_PREFIX,
        "write",
        # namespace, prefix, after, limit
        (NAME, NAME, NAME, Number(1, removal.KEYS_PER_COMMAND)),
        removal.delete_prefix,
        requests=(),
        level=PREFIX_DELETION,
        rows_at=_DELETE_LIMIT_AT,
    ),
    Operation(
        watch.WATCH,
        "read",
        # namespace, prefix, exact, bytes of the page, from now on; then the place
        (*(ANY_BYTES, ANY_BYTES, FLAG, I64, FLAG), *_PLACE),
        watch.watch,
        requests=(),
        waits_for=_watch_topics,
    ),
    Operation(
        watch_sets.WATCH_SET,
        "read",
        (
            # namespace, set, base, sequence number, known revision, bytes of the page
            *(ANY_BYTES, U64, U64, U64, U64, I64),
            SequenceOf(U64, REMOVED_MAX),
            # number, prefix, exact, answer at once, from now on; then the place
            ListOf((U64, ANY_BYTES, FLAG, FLAG, FLAG, *_PLACE), ADDED_MAX),
        ),
        watch_sets.watch_set,
        requests=(),
        waits_for=_set_topics,
    ),
)
