"""Requests for all keys with a prefix in one partition. Clients ask each partition."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from cluster.gate import refusals
from cluster.primitives.kv.removal import DELETE_PREFIX, KEYS_PER_COMMAND
from cluster.primitives.kv.watch import WATCH, place_in
from cluster.primitives.kv.watch_sets import WATCH_SET
from cluster.routing.calls import answering
from cluster.state.commands import EMPTY, STATUS_AT
from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvSetChanges,
    KvWatch,
    KvWatchCursor,
    KvWatchSet,
)
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.config.node import Limits
    from cluster.gate.request import ClientRequest
    from cluster.primitives.kv.watch import Change
    from cluster.primitives.operation import DoneCallback
    from cluster.primitives.view import Result
    from cluster.routing.calls import Call, Outcome
    from cluster.routing.dispatch import Dispatcher

_NO_PLACE = KvWatchCursor(0, 0, 0, None)


class KeyPrefixCalls:
    def __init__(self, dispatcher: Dispatcher, partition_count: int, limits: Limits) -> None:
        self._dispatcher = dispatcher
        self._partition_count = partition_count
        self._limits = limits

    def watch(self, client_request: ClientRequest, done: DoneCallback) -> Call | None:
        """Answers with changes as soon as there are any. After the wait it tells the place that was
        reached, from which the client continues."""
        body = cast("KvWatch", client_request.body)
        if body.partition >= self._partition_count:
            done(refusals.no_such_partition(body.partition, self._partition_count))
            return None

        def finished(outcome: Outcome) -> None:
            if isinstance(outcome, Refusal):
                done(outcome)
            elif outcome[STATUS_AT] == EMPTY:
                place = place_in(cast("Sequence[object]", outcome[1]))
                done(KvChanges(False, False, KvWatchCursor(*place), ()))
            else:
                tell(outcome)

        tell = answering(_changes, done)
        place, max_bytes = body.place or _NO_PLACE, self._page_bytes(client_request)
        asked = (body.namespace, body.prefix, body.exact, max_bytes, body.place is None)
        call = self._dispatcher.read(
            *(body.partition, WATCH, (*asked, *place), client_request.context, finished),
            wait_s=body.wait_ms / 1000,
        )
        return call if body.wait_ms else None

    def watch_set(self, client_request: ClientRequest, done: DoneCallback) -> Call | None:
        """Like `watch`, for all members of a set."""
        body = cast("KvWatchSet", client_request.body)
        if body.partition >= self._partition_count:
            done(refusals.no_such_partition(body.partition, self._partition_count))
            return None

        def finished(outcome: Outcome) -> None:
            if isinstance(outcome, Refusal) or outcome[STATUS_AT] != EMPTY:
                tell(outcome)
            else:
                # Once the leader has had the request, its `base` is the request's own number.
                _, _, base, _, revision = cast("Sequence[int]", outcome[1])[:5]
                done(KvSetChanges(base, revision, (), ()))

        tell = answering(_set_changes, done)
        added = tuple(
            (number, prefix, exact, at_once, place is None, *(place or _NO_PLACE))
            for number, prefix, exact, at_once, place in body.added
        )
        head = (body.namespace, body.set_id, body.base, body.sequence, body.revision)
        args = (*head, self._page_bytes(client_request), body.removed, added)
        call = self._dispatcher.read(
            *(body.partition, WATCH_SET, args, client_request.context, finished),
            wait_s=body.wait_ms / 1000,
        )
        return call if body.wait_ms else None

    def _page_bytes(self, client_request: ClientRequest) -> int:
        limits = client_request.protocol_limits
        return min(self._limits.scan_page_bytes_max, limits.answer_bytes_max)

    def delete_prefix(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """Deletes a few keys; the response says where to continue."""
        partition, namespace, prefix, after = cast("KvDeletePrefix", client_request.body)
        if partition >= self._partition_count:
            done(refusals.no_such_partition(partition, self._partition_count))
            return
        args = (namespace, prefix, after, KEYS_PER_COMMAND)
        tell = answering(_deleted, done)
        self._dispatcher.write(partition, DELETE_PREFIX, args, client_request.context, tell)


def _changes(result: Result) -> KvChanges:
    lost, more, place, changes = cast(
        "tuple[bool, bool, tuple[int, int, int, bytes | None], Iterable[Change]]", result[1:]
    )
    return KvChanges(
        lost, more, KvWatchCursor(*place), tuple([KvChange(*each) for each in changes])
    )


def _set_changes(result: Result) -> KvSetChanges:
    sequence, revision, refused, answers = cast("tuple[int, int, Any, Any]", result[1:])
    changed = tuple([(each[0], _changes(each)) for each in answers])
    return KvSetChanges(sequence, revision, tuple(refused), changed)


def _deleted(result: Result) -> KvPrefixDeleted:
    count, last = cast("tuple[int, bytes | None]", result[1:])
    return KvPrefixDeleted(count, last)
