"""Leases whose rows are not written yet.

Most leases end within milliseconds. So a dequeue only keeps the decoded message, and an
acknowledgement takes it from here. Its row of QUEUE_STATE and its timer are written if somebody
could miss them: see `Overlay.insert_later`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.queue.messages import LEASED
from cluster.primitives.queue.rows import MESSAGE_TIMER, insert_pending
from cluster.state.overlay import DeferredRowInserts, Overlay
from cluster.state.store import Table
from cluster.state.timers import insert_timer

if TYPE_CHECKING:
    from cluster.primitives.queue.messages import Message
    from cluster.state.context import BaseStateMachineContext
    from cluster.state.store import WriteTransaction

UNWRITTEN_MAX: Final = 2048
"""Limit for a partition, as `unflushed_bytes` counts a lease only when it is written."""


class LeaseWriteBuffer(DeferredRowInserts):
    """The unwritten leases of a partition."""

    __slots__ = ("_by_queue", "_count")

    def __init__(self) -> None:
        self._by_queue: dict[int, dict[int, Message]] = {}
        """By live id and sequence number."""
        self._count = 0

    def load(self) -> None:
        """Forgets them: the store has all leases."""
        self._by_queue = {}
        self._count = 0

    def add(
        self, context: BaseStateMachineContext, live_id: int, messages: list[Message], at_ms: int
    ) -> None:
        """Leases messages until `at_ms`, and keeps them."""
        leased = self._by_queue.get(live_id)
        if leased is None:
            leased = {}
            self._by_queue[live_id] = leased
        for message in messages:
            message.state, message.at_ms = LEASED, at_ms
            leased[message.sequence] = message
        context.timers.expect(at_ms)
        txn, before = context.txn, self._count
        self._count += len(messages)
        if not isinstance(txn, Overlay) or self._count > UNWRITTEN_MAX:
            self.write(txn)
        elif not before:
            txn.insert_later(self, (Table.QUEUE_STATE, Table.TIMERS))

    def get(self, live_id: int, sequence: int) -> Message | None:
        leased = self._by_queue.get(live_id)
        return None if leased is None else leased.get(sequence)

    def take(self, live_id: int, sequence: int) -> Message | None:
        """Removes a lease without a trace; None if it is not here."""
        leased = self._by_queue.get(live_id)
        message = None if leased is None else leased.pop(sequence, None)
        if message is not None:
            self._count -= 1
        return message

    def write(self, txn: WriteTransaction) -> None:
        by_queue = self._by_queue
        self.load()
        for live_id, leased in by_queue.items():
            for message in leased.values():
                what = insert_pending(txn, live_id, message)
                insert_timer(txn, message.at_ms, MESSAGE_TIMER, what)
