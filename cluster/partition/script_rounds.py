"""Runs a leader's Redis scripts in batches, called rounds; see
`cluster/primitives/redis/scripts/rounds.py`.

A round runs in slices, so heartbeats, reads and other partitions continue during a long script. It
may yield within a scan: the replica must not flush meanwhile.
"""

from __future__ import annotations

import logging
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.partition.reads import BUGS, DAMAGED_ROW, Waiter
from cluster.partition.slices import TimeSlicer
from cluster.partition.waiting_commands import CommandBatch, sender_of
from cluster.state.yield_points import NO_YIELD_POINTS
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.partition.replica import Replica
    from cluster.partition.space_admission import DiskSpaceAdmission
    from cluster.partition.waiting_commands import UnansweredCommands
    from cluster.primitives.view import Result
    from cluster.raft.group import RaftGroup
    from cluster.state.commands import Command
    from cluster.state.store import ReadTransaction
    from cluster.util.clock import Clock
    from cluster.util.memory_budget import MemoryBudget

logger = logging.getLogger("flo.partition")

_REQUESTS_MAX: Final = 512
LONG_WAIT_S: Final = 1.0
"""If a client disconnects after its script was queued for longer than this, the script is cancelled
even if it is running."""


class ScriptBatchScheduler:
    """Runs the queued Redis scripts of one partition in batches (rounds), whose effects become one
    log entry. A round needs all of the log applied, and nothing else proposed until its end."""

    def __init__(
        self,
        commands: UnansweredCommands,
        group: RaftGroup,
        replica: Replica,
        clock: Clock,
        memory: MemoryBudget,
    ) -> None:
        self._memory = memory
        self._has_claim = False
        self._wanted = 0
        """The bytes to reserve from the node's memory budget before rerunning Redis scripts that
        were aborted for lack of memory; else 0."""
        self.commands = commands
        self.group = group
        self.space: DiskSpaceAdmission | None = None
        self.stamp_ms = 0
        """The timestamp at which the latest batch of Redis scripts runs, and which its entry must
        carry."""
        self.has_lost_work = False
        """Whether the effects of a batch of Redis scripts were discarded, and no batch has reached
        the log since."""
        self._replica = replica
        self._slices = TimeSlicer(clock)
        self._index = 0
        """The log's last index when the current batch of Redis scripts began. The batch is dropped
        if another entry follows."""
        self._effects: list[Command] = []
        """The writes of the Redis scripts that the current batch has run, as commands for the log.
        They belong to the first requests in `commands.scripted`, which stay there until the batch
        ends."""
        self._nbytes = 0
        self._failure: Result = ()
        """The error result of the request that ended the batch of Redis scripts with a bug or a
        damaged row; else empty."""
        self._clock = clock
        self._began_at = 0.0
        self._yield_points = NO_YIELD_POINTS
        self._requests_max = _REQUESTS_MAX

    @property
    def is_due(self) -> bool:
        return len(self.commands.scripted) > 0

    @property
    def is_suspended(self) -> bool:
        return self._slices.is_suspended

    @property
    def awaits_memory(self) -> bool:
        return self._wanted > 0 and self.is_due

    @property
    def was_suspended(self) -> bool:
        """Whether the latest batch of Redis scripts yielded to the event loop, so that its
        timestamp is too old for other commands."""
        return self._slices.was_suspended

    @property
    def is_repeating(self) -> bool:
        """Whether Redis scripts are being rerun because a log entry may have changed what they read
        before their writes were proposed. Another entry would invalidate them again."""
        return self.has_lost_work and (self.is_due or self.commands.staging is not None)

    @property
    def may_begin(self) -> bool:
        return self.group.applied_index == self.group.last_index

    def run(self, now_ms: int) -> CommandBatch | None:
        """Runs one time slice of the queued scripts. After the last slice, returns the batch to
        propose with `stamp_ms`; else None."""
        if self._index != self.group.last_index:
            self.drop()  # A backup or a new level has added an entry.
        slices = self._slices
        if not slices.is_suspended:
            self._began_at = self._clock.monotonic()
            self.commands.refuse_overdue_scripts(self._began_at)
            if self.awaits_memory and not self._claim(self._wanted):
                return None
            self.stamp_ms, self._index = now_ms, self.group.last_index
        with self._replica.view(whole=False) as (txn, _):
            is_done = (
                slices.resume() if slices.is_suspended else slices.start(partial(self._run, txn))
            )
        if not is_done:
            if not self._claim(max(self._wanted, self._yield_points.meter.nbytes)):
                self.drop()
                self._wanted = 2 * self._yield_points.meter.nbytes
            return None
        if self._wanted or self._has_claim:
            self._release()
        return self._batch()

    def _claim(self, nbytes: int) -> bool:
        self._has_claim = self._memory.claim_for_write(self, nbytes, self._clock.monotonic())
        return self._has_claim

    def _release(self) -> None:
        self._wanted, self._has_claim = 0, False
        self._memory.release(self)

    def drop(self) -> None:
        """Discards the batch of Redis scripts in progress, if any. Its requests stay queued."""
        if self._slices.is_suspended:
            self.has_lost_work = True
            self._slices.drop()
        if self._has_claim:
            self._release()

    def cause(self) -> tuple[Waiter, int]:
        """Identifies the suspended script that is holding up the partition: returns its request's
        waiter, and the index of the running Redis command in that request."""
        return sender_of(
            self.commands.scripted[len(self._effects)].waiter
        ), self._yield_points.position

    def withdraw(self, waiter: Waiter) -> Waiter | None:
        """Cancels a queued or running Redis script request, and returns its waiter; None if it was
        not cancelled. A running script that was queued for at most `LONG_WAIT_S` continues: it is
        slow in itself, so a retry would take as long."""
        scripted, done = self.commands.scripted, len(self._effects)
        place = next((at for at, e in enumerate(scripted) if sender_of(e.waiter) is waiter), -1)
        if place < 0:
            return None
        if self.is_suspended and place <= done:
            if place == done and self._began_at - scripted[place].at <= LONG_WAIT_S:
                return None
            # Later scripts have seen this request's changes. The finished requests get a round of
            # their own, so that they cannot restart the long script again.
            self._slices.drop()
            self._release()
            self._requests_max = (done if place == done else done - 1) or _REQUESTS_MAX
        return self.commands.drop_scripted(place)

    def _run(self, txn: ReadTransaction) -> None:
        self._effects, self._nbytes = [], 0
        self._failure, commands = (), self.commands
        current = self._replica.begin_round(txn, self.stamp_ms, self._slices.maybe_yield)
        self._yield_points = current.yield_points
        most, self._requests_max = self._requests_max, _REQUESTS_MAX
        for scripted in list(islice(commands.scripted, most)):
            if self.space is not None:
                current.growth_max, current.refusal = self.space.judge(scripted.command, 0)
            try:
                self._effects.append(current.run(scripted.command))
            except BUGS:
                logger.exception("a script failed")
                self._failure = (Reason.INTERNAL,)
                return
            except Exception as error:
                if not self._replica.tolerates(error):
                    raise
                self._failure = DAMAGED_ROW
                return
            self._nbytes = current.nbytes
            has_capacity = commands.has_capacity_for(len(self._effects), current.nbytes)
            if current.is_over or self.was_suspended or not has_capacity:
                return

    def _batch(self) -> CommandBatch:
        commands, batch = self.commands, CommandBatch([], [], 0)
        for effects in self._effects:
            commands.move_scripted(batch, effects)
        self._effects, self._yield_points = [], NO_YIELD_POINTS
        if self._failure:
            commands.drop_scripted().on_result(self._failure)
        if not self.was_suspended:
            commands.fill(batch, self._nbytes)
        return batch
