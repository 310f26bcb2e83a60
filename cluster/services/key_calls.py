"""Requests for all keys with a prefix in one partition. Clients ask each partition."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.gate import refusals
from cluster.primitives.kv.removal import DELETE_PREFIX, KEYS_PER_COMMAND
from cluster.primitives.kv.watch import WATCH, place_in
from cluster.routing.calls import answering
from cluster.state.commands import EMPTY
from flo.wire.messages.kv_watch import (
    KvChange,
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvWatch,
    KvWatchCursor,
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
            elif outcome[0] == EMPTY:
                place = place_in(cast("Sequence[object]", outcome[1]))
                done(KvChanges(False, False, KvWatchCursor(*place), ()))
            else:
                tell(outcome)

        tell = answering(_changes, done)
        place = body.place or KvWatchCursor(0, 0, 0, None)
        max_bytes = min(
            self._limits.scan_page_bytes_max, client_request.protocol_limits.answer_bytes_max
        )
        asked = (body.namespace, body.prefix, body.exact, max_bytes, body.place is None)
        call = self._dispatcher.read(
            *(body.partition, WATCH, (*asked, *place), client_request.context, finished),
            wait_s=body.wait_ms / 1000,
        )
        return call if body.wait_ms else None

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


def _deleted(result: Result) -> KvPrefixDeleted:
    count, last = cast("tuple[int, bytes | None]", result[1:])
    return KvPrefixDeleted(count, last)
