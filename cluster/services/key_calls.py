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


class KeyCalls:
    def __init__(self, dispatcher: Dispatcher, partition_count: int, limits: Limits) -> None:
        self._dispatcher = dispatcher
        self._partition_count = partition_count
        self._limits = limits

    def watch(self, ask: ClientRequest, done: DoneCallback) -> Call | None:
        """Answers with changes as soon as there are any. After the wait it tells the place that was
        reached, from which the client goes on."""
        body = cast("KvWatch", ask.body)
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
        max_bytes = min(self._limits.scan_page_bytes_max, ask.asker.answer_bytes_max)
        asked = (body.namespace, body.prefix, body.exact, max_bytes, body.place is None)
        call = self._dispatcher.read(
            *(body.partition, WATCH, (*asked, *place), ask.context, finished),
            wait_s=body.wait_ms / 1000,
        )
        return call if body.wait_ms else None

    def delete_prefix(self, ask: ClientRequest, done: DoneCallback) -> None:
        """Deletes a few keys; the answer says where to go on."""
        partition, namespace, prefix, after = cast("KvDeletePrefix", ask.body)
        if partition >= self._partition_count:
            done(refusals.no_such_partition(partition, self._partition_count))
            return
        args = (namespace, prefix, after, KEYS_PER_COMMAND)
        tell = answering(_deleted, done)
        self._dispatcher.write(partition, DELETE_PREFIX, args, ask.context, tell)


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
