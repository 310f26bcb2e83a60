"""Runs a leader's rounds of scripts; see `cluster/primitives/redis/rounds.py`.

A round runs in a greenlet, which returns to the turn after a slice of time, even from within a
script. So heartbeats, reads and other partitions go on during a long script.
"""

from __future__ import annotations

import logging
from itertools import islice
from typing import TYPE_CHECKING, Final

from greenlet import getcurrent, greenlet

from cluster.partition.reads import BUGS
from cluster.partition.waiting_commands import Batch
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.partition.replica import Replica
    from cluster.partition.waiting_commands import WaitingCommands
    from cluster.raft.group import RaftGroup
    from cluster.state.commands import Command
    from cluster.state.store import ReadTransaction
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.partition")

SLICE_S = 0.01
_REQUESTS_MAX: Final = 512


class Rounds:
    """The rounds of one partition. A round needs all of the log applied, and nothing else proposed
    until its end."""

    def __init__(
        self, commands: WaitingCommands, group: RaftGroup, replica: Replica, clock: Clock
    ) -> None:
        self.commands = commands
        self.group = group
        self.stamp_ms = 0
        """The time of the latest round."""
        self.has_rested = False
        """Whether that took several turns, so that its time is too old for other commands."""
        self._replica = replica
        self._clock = clock
        self._running: greenlet | None = None
        self._index = 0
        """The entry after which it runs."""
        self._slice_end = 0.0
        self._is_dropped = False
        self._effects: list[Command] = []
        """Of the first requests that wait, which stay in `commands` until the round has ended."""
        self._nbytes = 0
        self._has_failed = False
        """The request after those has met a bug."""

    @property
    def is_due(self) -> bool:
        return len(self.commands.scripted) > 0

    @property
    def is_resting(self) -> bool:
        return self._running is not None

    @property
    def may_begin(self) -> bool:
        return self.group.applied_index == self.group.last_index

    def run(self, now_ms: int) -> Batch | None:
        """Runs a slice. After the last one it returns the entry to propose, with `stamp_ms`."""
        if self._index != self.group.last_index:
            self.drop()  # A backup or a new level has added an entry.
        if self._running is None:
            self.commands.refuse_overdue_scripts()
        self._slice_end = self._clock.monotonic() + SLICE_S
        with self._replica.view(whole=False) as (txn, _):
            running, self._running = self._running, None
            if running is None:
                self.stamp_ms, self._index = now_ms, self.group.last_index
                running = greenlet(self._run)
                running.switch(txn)
            else:
                running.switch()
        if not running.dead:
            self._running = running
            return None
        return self._batch()

    def drop(self) -> None:
        """Ends the round under way, if any, without a trace."""
        running, self._running = self._running, None
        if running is not None:
            self._is_dropped = True
            running.switch()

    def _run(self, txn: ReadTransaction) -> None:
        self._effects, self._nbytes = [], 0
        self.has_rested = self._is_dropped = self._has_failed = False
        commands, current = self.commands, self._replica.begin_round(txn, self.stamp_ms, self._rest)
        for scripted in list(islice(commands.scripted, _REQUESTS_MAX)):
            try:
                self._effects.append(current.run(scripted.command))
            except BUGS:
                logger.exception("a script failed")
                self._has_failed = True
                return
            self._nbytes = current.nbytes
            has_room = commands.has_room_for(len(self._effects), current.nbytes)
            if current.is_over or self.has_rested or not has_room:
                return

    def _rest(self) -> bool:
        if not self._is_dropped and self._clock.monotonic() > self._slice_end:
            self.has_rested = True
            turn = getcurrent().parent
            assert turn is not None, "a turn has begun the round"
            turn.switch()
        return not self._is_dropped

    def _batch(self) -> Batch:
        commands, batch = self.commands, Batch([], [], 0)
        for effects in self._effects:
            commands.move_scripted(batch, effects)
        self._effects = []
        if self._has_failed:
            commands.drop_scripted().on_result((Reason.INTERNAL,))
        if not self.has_rested:
            commands.fill(batch, self._nbytes)
        return batch
