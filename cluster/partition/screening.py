"""Keeps commands that need a damaged row out of the log of a degraded replica.

No replica may skip a committed command: an intact copy would apply it. So the leader first applies
each batch to a discarded overlay, which needs all of the log applied. If timers or cleanup need a
damaged row, the entry itself says that it defers them, so that every replay does the same.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final, cast

from cluster.levels import DEFERRED_WORK
from cluster.partition.expansions import EXPANSIONS
from cluster.partition.reads import DAMAGED_ROW
from cluster.partition.stored_state import UNFLUSHABLE_BYTES_MAX
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.table import new_machine
from cluster.state.commands import (
    CODE_AT,
    DEFER_CLEANUP,
    DEFER_TIMERS,
    SEQUENCE_AT,
    SESSION_AT,
    STATUS_AT,
    encode_entry,
)
from cluster.state.overlay import Overlay
from cluster.state.sessions import lacks_content
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.partition.reads import Waiter
    from cluster.partition.replica import Replica
    from cluster.partition.waiting_commands import CommandBatch
    from cluster.primitives.view import Result
    from cluster.state.commands import Command

_SEARCHES_MAX: Final = 8
_BUSY: Final[Result] = (int(Reason.SHARD_BUSY),)


class DamagedRowFilter:
    """Dry-runs the commands of one entry at the time `stamp_ms`, and refuses those that need a
    damaged row."""

    def __init__(self, replica: Replica, partition: int, stamp_ms: int) -> None:
        self._replica = replica
        self._partition = partition
        self._stamp_ms = stamp_ms
        self.deferred = 0
        """Flags for the log entry about to be proposed, which make it skip timers (`DEFER_TIMERS`)
        or cleanup (`DEFER_CLEANUP`) that would read a damaged row."""

    def screen(self, batch: CommandBatch) -> bool:
        """Refuses the commands that would read a damaged row, and removes them from the batch.
        Returns false if even an empty entry would read one, through its timers or cleanup."""
        if self._replica.level < DEFERRED_WORK:
            return self._remove_failing(batch)
        if not self._fails(batch.commands):
            return True
        self.deferred = DEFER_CLEANUP
        if self._fails([]):
            self.deferred |= DEFER_TIMERS
        if not self._remove_failing(batch):
            return False
        # How far the cleanup gets depends on the commands that are left.
        self.deferred &= ~DEFER_CLEANUP
        if self._fails(batch.commands):
            self.deferred |= DEFER_CLEANUP
        return True

    def _remove_failing(self, batch: CommandBatch) -> bool:
        commands, searches = batch.commands, 0
        while self._fails(commands):
            count = bisect_left(range(len(commands)), True, key=lambda n: self._fails(commands[:n]))
            if not count:
                self._refuse_from(batch, 0, DAMAGED_ROW)
                return False
            searches += 1
            # The effects of a script depend on those before it.
            if searches == _SEARCHES_MAX or commands[count - 1][CODE_AT] == EFFECTS:
                self._refuse_from(batch, count, _BUSY)
            self._refuse(commands.pop(count - 1), batch.waiters.pop(count - 1), DAMAGED_ROW)
        return True

    def _refuse_from(self, batch: CommandBatch, first: int, refusal: Result) -> None:
        while len(batch.commands) > first:
            self._refuse(batch.commands.pop(first), batch.waiters.pop(first), refusal)

    def _refuse(self, command: Command, waiter: Waiter, refusal: Result) -> None:
        """Refuses a command that needs a damaged row. A retry of an already applied command gets
        its cached result instead, unless building that response requires reading the store."""
        session, sequence = cast(int, command[SESSION_AT]), cast(int, command[SEQUENCE_AT])
        is_kept = session != 0 and command[CODE_AT] not in EXPANSIONS
        known = self._replica.recall(session, sequence) if is_kept else None
        if known is not None and lacks_content(known):
            waiter.on_unknown()
        else:
            waiter.on_result(known or refusal)

    def _fails(self, commands: list[Command]) -> bool:
        replica = self._replica
        if replica.is_unflushable and replica.unflushed_bytes > UNFLUSHABLE_BYTES_MAX // 2:
            return True
        machine = new_machine(partition=self._partition, partition_count=replica.partition_count)
        payload = encode_entry(self._stamp_ms, commands, self.deferred)
        try:
            with replica.view() as (txn, _):
                changes = Overlay(txn)
                machine.load(changes)
                results = machine.apply(changes, machine.applied_index + 1, payload)
                machine.finish(changes)
                for command, result in zip(commands, results, strict=True):
                    if command[CODE_AT] in EXPANSIONS and result[STATUS_AT] == 0:
                        EXPANSIONS[command[CODE_AT]](changes, result)
                # Flushing a row needs its page, even if the command has not read it.
                for table, key in changes.changed_keys():
                    txn.get(table, key)
        except Exception as error:
            if not replica.tolerates(error):
                raise
            return True
        return False
