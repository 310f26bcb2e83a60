"""Turns a leader's queued commands into log entries."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.levels import LARGE_REDIS
from cluster.partition.reads import DAMAGED_ROW
from cluster.partition.screening import DamagedRowFilter
from cluster.partition.staging import StagedBatch
from cluster.partition.waiting_commands import notify_refused
from cluster.partition.write_throttle import WriteThrottle
from cluster.raft.types import LogFullError, NotLeaderError
from cluster.state.commands import DEFER_CLEANUP, DEFER_TIMERS, encode_entry
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.partition.applying import EntryApplier
    from cluster.partition.reads import PartitionReads
    from cluster.partition.replica import Replica
    from cluster.partition.script_rounds import ScriptBatchScheduler
    from cluster.partition.timestamps import LeaderTimestamps
    from cluster.partition.waiting_commands import CommandBatch

logger = logging.getLogger("flo.partition")

WHOLE_BYTES_MAX = LARGE_BYTES
"""The largest payload that is proposed as one entry; a larger one is split across several
entries."""

_DEFERRALS = (
    (
        DEFER_CLEANUP,
        (
            "cleanup is blocked by damaged data, so the space of expired and deleted data is not "
            "freed"
        ),
    ),
    (DEFER_TIMERS, "a timer is blocked by damaged data, so delays, leases and sleeps do not end"),
)


class Proposer:
    def __init__(
        self,
        rounds: ScriptBatchScheduler,
        reads: PartitionReads,
        stamps: LeaderTimestamps,
        applying: EntryApplier,
        replica: Replica,
    ) -> None:
        self.time_due = False
        """True when a timer or expiry is due: an entry has to carry the current time."""
        self.throttle = WriteThrottle()
        self._group = rounds.group
        self._commands = rounds.commands
        self._reads = reads
        self._rounds = rounds
        self._stamps = stamps
        self._applying = applying
        self._replica = replica
        self._logged_deferrals = 0

    @property
    def is_needed(self) -> bool:
        """Whether the leader has an entry to propose, or scripts to run, now."""
        staging = self._commands.staging
        if staging is not None:
            return staging.has_capacity
        if self.throttle.balance < 0:
            return False
        if self._replica.is_degraded and not self._may_screen:
            return False
        if self._commands.scripted:
            applying = self._applying
            return applying.disk_full or (self._rounds.may_begin and not applying.has_long_work)
        if self.time_due or self._commands.are_queued:
            return True
        return self._reads.waiting > 0 and self._reads.need_entry

    @property
    def _may_screen(self) -> bool:
        applying = self._applying
        return applying.disk_full or (self._rounds.may_begin and not applying.has_long_work)

    def run(self) -> None:
        commands, rounds = self._commands, self._rounds
        staging = commands.staging
        if staging is not None:
            advances = staging.has_capacity
            # The queue follows a round, and a round follows any other batch: neither starves.
            if not self._stage(staging) or not staging.is_round:
                if advances and staging.may_be_overtaken and not self._replica.is_degraded:
                    self._overtake()
                return
            rounds.has_lost_work = False
        elif self._applying.disk_full:
            rounds.drop()
            while commands.scripted:
                commands.drop_scripted().on_result(self._applying.refusal)
        elif rounds.is_due:
            batch = rounds.run(self._stamps.now_ms())
            if batch is None or not self._propose(batch, rounds.stamp_ms, rounds.was_suspended):
                return
            rounds.has_lost_work = False
        while commands.are_queued or self._reads.need_entry or self.time_due:
            if self.throttle.balance < 0 or (self._replica.is_degraded and not self._may_screen):
                return
            if not self._propose(commands.next_batch(), self._stamps.now_ms(), False):
                return

    def _overtake(self) -> None:
        """Proposes one entry of small commands while a large command is being appended in chunks,
        so that they need not wait for it."""
        batch = self._commands.next_small_batch()
        if batch.commands or self._reads.need_entry or self.time_due:
            self._propose(batch, self._stamps.now_ms(), False)

    def _propose(self, batch: CommandBatch, stamp_ms: int, is_old: bool) -> bool:
        """Proposes a batch as one log entry with the timestamp `stamp_ms`; false if no further
        entry can be proposed now. `is_old` means that the timestamp is from an earlier loop
        iteration, and so too old for reads that wait for a key's expiry to be committed."""
        commands, reads = self._commands, self._reads
        self.time_due = self.time_due and is_old
        try:
            if self._applying.disk_full:
                raise LogFullError
            deferred = self._screen(batch, stamp_ms) if self._replica.is_degraded else 0
            if deferred is None:
                commands.refused(batch)
                return False
            payload = encode_entry(stamp_ms, batch.commands, deferred)
            self.throttle.charge(len(payload), len(batch.commands))
            is_long = len(payload) > WHOLE_BYTES_MAX and commands.staging is None
            if is_long and self._replica.level >= LARGE_REDIS:
                commands.staging = StagedBatch(self._group, batch, payload, stamp_ms)
                return False
            position = self._group.propose(payload)
        except (NotLeaderError, LogFullError) as error:
            commands.refused(batch)
            notify_refused(batch.waiters + reads.take_needing_entry(), error)
            return False
        except (ValueError, OverflowError):
            # A bug, such as an entry too long for the log: nothing was appended.
            logger.exception(
                "partition %d: failed to propose a log entry", self._group.config.group_id
            )
            commands.refused(batch)
            for waiter in batch.waiters:
                waiter.on_result((Reason.INTERNAL,))
            return True
        self._stamps.follow(stamp_ms)
        commands.proposed(batch, position)
        if reads.need_entry and not is_old:
            reads.wait_for_entry(position.index)
        return True

    def _screen(self, batch: CommandBatch, stamp_ms: int) -> int | None:
        """Removes the commands that need a damaged row from the batch. Returns flags that make the
        log entry skip timers or cleanup that need such a row, or None if no entry is to be
        proposed."""
        screening = DamagedRowFilter(self._replica, self._group.config.group_id, stamp_ms)
        if not screening.screen(batch):
            for waiter in self._reads.take_needing_entry():
                waiter.on_result(DAMAGED_ROW)
            return None
        deferred = screening.deferred
        self._log_deferrals(deferred)
        if not deferred or batch.commands or self._reads.need_entry:
            return deferred
        # Deferred work stays due, and would ask for one empty entry after another.
        runs_timers = not deferred & DEFER_TIMERS and self._replica.timers_due_ms <= stamp_ms
        return deferred if runs_timers else None

    def _log_deferrals(self, deferred: int) -> None:
        for flag, effect in _DEFERRALS:
            if deferred & flag and not self._logged_deferrals & flag:
                self._logged_deferrals |= flag
                number = self._group.config.group_id
                logger.error("partition %d: %s: run `flo doctor` for repair steps", number, effect)

    def _stage(self, staging: StagedBatch) -> bool:
        """Proposes the next chunks of a batch that is split across several entries; true once the
        whole batch is in the log. Other commands wait meanwhile, unless the batch allows reordering
        (`may_be_overtaken`)."""
        commands, batch = self._commands, staging.batch
        try:
            if self._applying.disk_full:
                raise LogFullError
            if staging.is_outdated:
                self._rounds.has_lost_work = True
                raise NotLeaderError(0)  # The callers try again.
            # At a later time, work may be due that was not checked for damaged rows.
            stamp_ms = staging.stamp_ms if self._replica.is_degraded else self._stamps.now_ms()
            position = staging.advance(stamp_ms)
        except (NotLeaderError, LogFullError) as error:
            commands.staging = None
            commands.refused(batch)
            notify_refused(batch.waiters, error)
            return False
        if position is not None:
            commands.staging = None
            self._stamps.follow(staging.stamp_ms)
            commands.proposed(batch, position)
        return position is not None
