"""Decides when a leader runs a round of scripts; see `cluster/primitives/redis/rounds.py`."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.partition.reads import BUGS
from cluster.partition.waiting_commands import Batch
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.clock import Clock
    from cluster.partition.replica import Replica
    from cluster.partition.waiting_commands import WaitingCommands
    from cluster.raft.group import RaftGroup

logger = logging.getLogger("flo.partition")

_LONG_S: Final = 0.05
_PAUSE_S: Final = 0.02


class Pause:
    """After a long round, no partition of the node begins another one for a moment. Rounds of
    several partitions in a row would keep its heartbeats back."""

    until = 0.0


class Rounds:
    """The rounds of one partition. A round needs all of the log applied, so while one is due,
    nothing else is proposed."""

    def __init__(
        self, commands: WaitingCommands, group: RaftGroup, replica: Replica, clock: Clock
    ) -> None:
        self.pause = Pause()
        self.commands = commands
        self.group = group
        self._replica = replica
        self._clock = clock

    @property
    def is_due(self) -> bool:
        return len(self.commands.scripted) > 0 and self._clock.monotonic() >= self.pause.until

    @property
    def may_begin(self) -> bool:
        return self.group.applied_index == self.group.last_index

    def run(self, stamp_ms: int) -> Batch:
        """The entry to propose next, with this time. It begins with the effects of the scripts."""
        commands, began = self.commands, self._clock.monotonic()
        batch = Batch([], [], 0)
        with self._replica.view() as (txn, _):
            current = self._replica.begin_round(txn, stamp_ms)
            while commands.scripted and commands.has_room_in(batch, current.nbytes):
                try:
                    commands.move_scripted(batch, current.run(commands.scripted[0].command))
                except BUGS:
                    logger.exception("a script failed")
                    commands.drop_scripted().on_result((Reason.INTERNAL,))
                    break
                if current.is_over:
                    break
        now = self._clock.monotonic()
        if now - began > _LONG_S:
            self.pause.until = now + _PAUSE_S
        commands.fill(batch, current.nbytes)
        return batch
