"""Moves leadership back to the preferred replicas, and to other nodes before this one stops."""

import asyncio
import logging
from typing import TYPE_CHECKING, NamedTuple

from cluster.raft.timing import LatencyTracker

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.raft.types import NodeId
    from cluster.routing.forwarding import MessageSender
    from cluster.routing.partitions import LocalPartition
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

_CHECK_EVERY_S = 1.0
_STABLE_S = 5.0
"""How long this node must have led, with the preferred leader connected and caught up."""
_POLL_S = 0.01
_DRAIN_S = 1.0
"""How long to wait for open transactions to end, since a change of leader would lose them."""
_MOVE_S = 1.0
"""How long the transfer may take after that: an election timeout."""
_SLOW_MAX_S = 2.0
"""With it, a hand-over still ends within the 5 s that clients and supervisors wait."""
_CLOSE = 100


class _PendingTransfer(NamedTuple):
    """A leadership transfer that waits for open transactions."""

    peer: "NodeId"
    until: float
    is_urgent: bool = False
    """It ends the transactions that are still open then."""


class LeaderBalancer:
    """Transfers the leadership of this node's partitions, also when its disk is full or stuck.

    The first replica of a partition is its preferred leader, which spreads the load: after a
    restart a node gets its partitions back once it has caught up.
    """

    def __init__(
        self,
        node_id: "NodeId",
        partitions: "Mapping[int, LocalPartition]",
        network: "MessageSender",
        clock: "Clock",
        request_turn: "Callable[[int], None]",
        *,
        timing: LatencyTracker | None = None,
    ) -> None:
        self._timing = timing or LatencyTracker()
        self._node_id = node_id
        self._partitions = partitions
        self._network = network
        self._clock = clock
        self._request_turn = request_turn
        self._next_check = clock.monotonic() + _CHECK_EVERY_S
        self._level: dict[int, tuple[int, float]] = {}
        """Per partition, the level that shows progress of its preferred leader, and when it last
        showed some. Entries since the previous check do not count: they may be on their way."""
        self._leave_again_at: dict[int, float] = {}
        """Per partition, when a node with a full disk may transfer leadership again. The pause is
        for the case that the next leader's disk is no better."""
        self._without_space: set[int] = set()
        self._move_again_at: dict[int, float] = {}
        self._drains: dict[int, _PendingTransfer] = {}
        self.resting: set[NodeId] = set()
        """Nodes that an operator has asked to lead nothing for now."""
        self.full: Mapping[NodeId, int] = {}
        """`DiskBudget.full`: these nodes lead nothing that the others can commit without them."""
        self.draining: frozenset[NodeId] = frozenset()
        """Those of which the document of members says the same."""
        self.siblings: tuple[NodeId, ...] = ()
        """The nodes on this machine, which stop with this one and share its disk."""
        self._unstable_until = dict.fromkeys(partitions, self._next_check)

    def tick(self, *, disk_is_stuck: bool = False) -> None:
        """Returns partitions to their preferred leaders. Cheap to call often: it checks once a
        second."""
        now = self._clock.monotonic()
        for number in list(self._drains):
            self._go_on(number, now)
        if now < self._next_check:
            return
        self._next_check = now + _CHECK_EVERY_S
        for number, partition in self._partitions.items():
            if partition.is_stopped:
                continue
            preferred = partition.group.members.voters[0]
            if self._lacks_space(number, partition) or partition.log_too_long or disk_is_stuck:
                if partition.group.is_leader and now >= self._leave_again_at.get(number, 0.0):
                    self._leave_again_at[number] = now + 6 * _STABLE_S
                    self.hand_over(partition)
                continue
            ready = (
                preferred != self._node_id
                and preferred not in self.resting | self.draining
                and preferred not in self.full
                and partition.group.is_ready
                and not partition.is_copied  # Another leader would begin the copy again.
                and self._network.connected(preferred)
                and not self._timing.has_slower_disk(preferred, now)
                and self._keeps_up(number, partition, preferred, now)
            )
            if not ready:
                self._unstable_until[number] = now + _STABLE_S
            elif now >= self._unstable_until.get(number, 0.0):
                self._unstable_until[number] = now + 6 * _STABLE_S
                partition.transactions.pause_begins(self._moved_by(now))
                self._drains[number] = _PendingTransfer(preferred, now + _DRAIN_S)
                self._go_on(number, now)

    def _lacks_space(self, number: int, partition: "LocalPartition") -> bool:
        """Ends the pause between transfers when space returns. A slow disk keeps its pause, as it
        comes and goes under load."""
        if partition.disk_full or partition.log_full or self._is_full_alone(partition):
            self._without_space.add(number)
        elif number in self._without_space:
            self._without_space.remove(number)
            self._leave_again_at.pop(number, None)
        return number in self._without_space

    def _is_full_alone(self, partition: "LocalPartition") -> bool:
        if self._node_id not in self.full:
            return False
        voters = partition.group.members.voters
        others = [each for each in voters if each not in self.full]
        return 2 * sum(map(self._network.connected, others)) > len(voters)

    def move(self, number: int, peer: "NodeId") -> None:
        """Transfers a leadership that this node must give up, unless that is in progress."""
        partition, now = self._partitions[number], self._clock.monotonic()
        if number not in self._drains and now >= self._move_again_at.get(number, 0.0):
            self._move_again_at[number] = until = self._moved_by(now)
            partition.transactions.pause_begins(until)
            self._drains[number] = _PendingTransfer(peer, now + _DRAIN_S, is_urgent=True)
            self._go_on(number, now)

    def _moved_by(self, now: float) -> float:
        """When a transfer that begins to drain now has succeeded or failed."""
        return now + _DRAIN_S + _MOVE_S + 2 * self._timing.commit_s(now)

    def _go_on(self, number: int, now: float) -> None:
        """Transfers leadership once no transaction is open, or gives up for now after
        `_DRAIN_S`."""
        partition, drain = self._partitions.get(number), self._drains[number]
        if partition is None or not partition.group.is_leader:
            del self._drains[number]
        elif not len(partition.transactions) or (drain.is_urgent and now >= drain.until):
            del self._drains[number]
            logger.debug("partition %d: transferring leadership to node %d", number, drain.peer)
            partition.group.transfer_leadership(drain.peer)
            self._request_turn(number)
        elif now >= drain.until:
            del self._drains[number]
            partition.transactions.pause_begins(0.0)

    def _keeps_up(
        self, number: int, partition: "LocalPartition", peer: "NodeId", now: float
    ) -> bool:
        """Whether `peer` is close to the end of the log and makes progress, so that a transfer can
        succeed.

        The level counts its applied state as well as its log, since a new leader refuses requests
        until it has applied its log. A replica with a full disk makes no progress, however close it
        is.
        """
        level, last = partition.group.applied_index_of(peer), partition.group.last_index
        expected, rose_at = self._level.get(number, (1, 0.0))
        if level == last or level >= expected:
            rose_at = now
        self._level[number] = min(level + 1, last), rose_at
        return now - rose_at <= self._timing.commit_s(now) and last - level < _CLOSE

    async def hand_over_all(self, timeout_s: float) -> None:
        """Transfers each partition that this node leads to the most up-to-date connected replica.

        Returns when this node leads none, or after `timeout_s` and the time for two commits (at
        most `_SLOW_MAX_S`). The remaining partitions elect a new leader when the connections close.
        """
        now = self._clock.monotonic()
        until = now + timeout_s + min(2 * self._timing.commit_s(now), _SLOW_MAX_S)
        drain_until = now + min(_DRAIN_S, timeout_s / 2)
        while now < until:
            parts = self._partitions.values()
            led = [each for each in parts if each.group.is_leader and not each.is_stopped]
            for partition in led:
                partition.transactions.pause_begins(until)
            may_wait = now < drain_until
            waited_for = [
                partition
                for partition in led
                if self.hand_over(partition, ends_transactions=not may_wait)
            ]
            if not waited_for:
                return
            await asyncio.sleep(_POLL_S)
            now = self._clock.monotonic()

    def hand_over(self, partition: "LocalPartition", *, ends_transactions: bool = True) -> bool:
        """Starts a transfer if possible, and returns whether there is a peer on another machine to
        take over. With `ends_transactions`, open transactions are lost."""
        group = partition.group
        peers = [peer for peer in group.members.peers if self._network.connected(peer)]
        peers = [peer for peer in peers if peer not in self.siblings]
        peers = [peer for peer in peers if not group.is_leader or group.counts(peer)]
        if not peers:
            return False
        peers = [peer for peer in peers if peer not in self.resting | self.draining] or peers
        peers = [peer for peer in peers if peer not in self.full] or peers
        if group.accepts_proposals and (ends_transactions or not len(partition.transactions)):
            group.transfer_leadership(max(peers, key=group.applied_index_of))
            self._request_turn(partition.partition_id)
        return True
