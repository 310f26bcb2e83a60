"""Raises the level of partitions when all nodes have known the higher one for a while.

Until then, the former release can be started again on the same data. So an operator need not enable
anything after an upgrade, nor disable anything before one. The leader of the control partition
decides, and the other partitions follow it; without that partition, each leader decides.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Protocol

from cluster.control.topology import CONTROL
from cluster.levels import ACCESS, FIRST, LEVELS, MEMBERS, encode_level, release_of
from cluster.primitives.table import level_of
from cluster.raft.types import LogFullError
from cluster.storage.records import LEVEL_KIND
from cluster.storage.sealed_files import DataDirectoryError
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from cluster.levels import Level
    from cluster.raft.types import LogPosition, NodeId
    from cluster.state.commands import Command, Result
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

_CHECK_EVERY_S = 1.0
_AGAIN_S = 10.0
"""Delay after a failure such as a full disk; each attempt is logged."""


class UpgradableRaftGroup(Protocol):
    """The part of `RaftGroup` that raises a level."""

    @property
    def term(self) -> int: ...

    @property
    def accepts_proposals(self) -> bool: ...

    @property
    def is_ready(self) -> bool: ...

    @property
    def is_named(self) -> bool: ...

    def propose(self, payload: bytes, kind: int) -> LogPosition: ...


class UpgradableReplica(Protocol):
    """The part of `Replica` that knows its level."""

    @property
    def level(self) -> int: ...


class UpgradablePartition(Protocol):
    """The part of `Partition` that has a level."""

    @property
    def partition_id(self) -> int: ...

    @property
    def group(self) -> UpgradableRaftGroup: ...

    @property
    def replica(self) -> UpgradableReplica: ...

    @property
    def is_stopped(self) -> bool: ...


class UpgradeCoordinator:
    """Tracks the levels that the nodes of a cluster know, and raises the level of partitions.

    `note_level` records the level in the data directory. `levels` are those that this node's
    program knows. `bootstrap_level` is that of `DataDirectory`: below it there is no former release
    to go back to, so neither the waiting time nor a hold applies.
    """

    def __init__(
        self,
        node_id: NodeId,
        node_ids: Iterable[NodeId],
        partitions: Mapping[int, UpgradablePartition],
        clock: Clock,
        request_turn: Callable[[int], None],
        *,
        note_level: Callable[[int], None],
        wait_s: float,
        bootstrap_level: Callable[[], int] = lambda: 0,
        levels: Sequence[Level] = LEVELS,
    ) -> None:
        self._partitions = partitions
        self._clock = clock
        self._request_turn = request_turn
        self._note_level = note_level
        self._wait_s = wait_s
        self._bootstrap_level = bootstrap_level
        self._levels = levels
        self._newest = levels[-1].number
        self.node_ids = tuple(node_ids)
        """The nodes that must know a level."""
        self.wanted = 0
        self.is_held = False
        """Both as the document of members says."""
        self.is_awaited = False
        """A node with new replicas waits for configuration entries."""
        self._known_since: dict[NodeId, dict[int, float]] = {}
        """For each node, the time since when it knows each level."""
        self._connected = {node_id}
        self._proposed: dict[int, tuple[int, int]] = {}
        """For each partition, the last term and level in which this node proposed to raise it."""
        self._next_check = 0.0
        self._not_before = 0.0
        self.heard(node_id, self._newest)

    # --- levels known to the nodes ---

    def heard(self, node_id: NodeId, level: int) -> None:
        """Records the highest level that a node's program knows, which it tells when it
        connects."""
        now, before = self._clock.monotonic(), self._since(node_id)
        known = [each.number for each in self._levels if each.number <= level]
        self._known_since[node_id] = {number: before.get(number, now) for number in known}

    def connected(self, node_id: NodeId) -> None:
        self._connected.add(node_id)
        level = self._bootstrap_level()
        if level > FIRST and any(each.replica.level < level for each in self._partitions.values()):
            self._next_check = 0.0

    def disconnected(self, node_id: NodeId) -> None:
        """Notes a lost connection, as the node may return with another release."""
        self._connected.discard(node_id)

    def is_connected(self, node_id: NodeId) -> bool:
        return node_id in self._connected

    def level_of(self, node_id: NodeId) -> int:
        """The highest level that both a node and this one know; 0 if they have not met."""
        return max(self._since(node_id), default=0)

    def refuse_new(self, partition: UpgradablePartition, command: Command) -> Result | None:
        """The refusal of a command that the partition's level does not allow yet; else None."""
        if partition.replica.level >= self._newest:
            return None
        needed = level_of(command)
        if needed <= partition.replica.level:
            return None
        level = next(each for each in self._levels if each.number >= needed)
        return Reason.UNKNOWN_OP, _after_upgrade(level.release, self._when(level)).encode()

    def lacking(self, level: int) -> str | None:
        """Why the cluster cannot go to a level even at once; None if all nodes know it."""
        where = self._where_unknown(level)
        return where and _after_upgrade(release_of(level), where)

    def pending(self) -> str | None:
        """Why partitions of this node are still below the newest level; None if none is. A
        replica that is stopped or still being copied may not have its partition's level."""
        own = [each for at, each in self._partitions.items() if at != CONTROL]
        levels = [each.replica.level for each in own if each.group.is_named and not each.is_stopped]
        if min(levels, default=self._newest) >= self._newest:
            return None
        level = self._levels[-1]
        return f"level {level.number}, of Flo {level.release}: {self._when(level)}"

    def _where_unknown(self, level: int) -> str | None:
        lacking = [
            str(node)
            for node in self.node_ids
            if level not in self._since(node) or node not in self._connected
        ]
        return (
            f"that release has to run on node {' and node '.join(lacking)} as well"
            if lacking
            else None
        )

    def _when(self, level: Level) -> str:
        if level.number <= self._bootstrap_level():
            return "in a moment, when the new cluster has finished starting"
        where = self._where_unknown(level.number)
        if where is not None:
            return where
        if self.is_held and self.wanted < level.number:
            return "the upgrade is held until `flo cluster upgrade --now` or `--resume`"
        seconds = max(0, round(self._due(level.number) - self._clock.monotonic()))
        return f"in {seconds} s; until then you can roll back to the previous release"

    # --- partitions led by this node ---

    def tick(self) -> None:
        """Raises levels that are due. Call it often; it checks once per second."""
        now = self._clock.monotonic()
        if now >= self._next_check:
            self._next_check = now + _CHECK_EVERY_S
            for partition in self._partitions.values():
                self.look_at(partition)

    def look_at(self, partition: UpgradablePartition) -> None:
        """Raises the level of a partition if this node leads it and the waiting time is over.

        It is called before a new leader proposes anything, so the log of a new cluster begins with
        its level.
        """
        group, present = partition.group, partition.replica.level
        if partition.is_stopped or present >= self._newest or not group.accepts_proposals:
            return
        now = self._clock.monotonic()
        if now < self._not_before:
            return
        founds = present == FIRST and self._bootstrap_level() > 0
        level = self._allowed(partition)
        proposal = (group.term, level.number)
        if level.number <= present or self._proposed.get(partition.partition_id) == proposal:
            return
        try:
            # Older programs must be locked out of this directory before the entry is in its log.
            self._note_level(level.number)
            group.propose(encode_level(*level[:2], founds=founds), LEVEL_KIND)
        except (DataDirectoryError, LogFullError) as error:
            self._not_before = now + _AGAIN_S
            why = str(error) or "there is no disk space for the log"
            logger.warning(
                "partition %d cannot be upgraded to the next level yet: %s",
                partition.partition_id,
                why,
            )
            return
        self._proposed[partition.partition_id] = proposal
        logger.debug(
            "partition %d is being upgraded to feature level %d",
            partition.partition_id,
            level.number,
        )
        self._request_turn(partition.partition_id)

    def _allowed(self, partition: UpgradablePartition) -> Level:
        """The highest level that a partition may have now."""
        control = self._partitions.get(CONTROL)
        # Older programs cannot open a directory with the control partition anyway.
        reached = FIRST if control is None else max(ACCESS, control.replica.level)
        reached = max(reached, self._bootstrap_level())
        if partition is control:
            levels = [each.replica.level for each in self._partitions.values()]
            reached = max(reached, self.wanted, *levels)
        # A new leader may not have applied the entry that holds the level yet.
        decides = control is None or (partition is control and control.group.is_ready)
        now = self._clock.monotonic()
        allowed = self._levels[0]
        for each in self._levels:
            known = all(each.number in self._since(node) for node in self.node_ids)
            is_due = decides and not self.is_held and self._due(each.number) <= now
            if each.number <= reached or (known and is_due):
                allowed = each
        return allowed

    def _due(self, level: int) -> float:
        if not self._connected.issuperset(self.node_ids):
            return inf
        is_wanted = level <= self.wanted or (self.is_awaited and level <= MEMBERS)
        known_at = max(self._since(node).get(level, inf) for node in self.node_ids)
        return known_at if is_wanted else known_at + self._wait_s

    def _since(self, node_id: NodeId) -> dict[int, float]:
        return self._known_since.get(node_id, {})


def _after_upgrade(release: str, when: str) -> str:
    return f"this is available after the upgrade to Flo {release}: {when}"
