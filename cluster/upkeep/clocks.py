"""Notices wrong clocks: partitions take their time from the clock of their leader."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.timestamps import LeaderTimestamps
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

TOLERANCE_MS = 1000
"""Clock skew up to this is not reported."""
_CHECK_EVERY_S = 0.5
_SAMPLES = 2


class RaftLeaderView(Protocol):
    """The part of `RaftGroup` that names the leader."""

    @property
    def leader(self) -> NodeId: ...


class PartitionClockView(Protocol):
    """The part of `Partition` that clock skew detection uses."""

    @property
    def group(self) -> RaftLeaderView: ...

    @property
    def stamps(self) -> LeaderTimestamps: ...


class PartitionClockSkew(NamedTuple):
    """A record of how far a partition's log timestamps are ahead of this node's clock. They advance
    at half speed until the clock catches up."""

    node_id: NodeId
    """The node whose wrong clock put the partition's timestamps ahead; 0 if the skew arose before
    this node started."""
    ahead_ms: int


class PeerClocks:
    """How far the clocks of the other nodes are ahead of this node's."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._samples: dict[NodeId, deque[int]] = {}

    def add_sample(self, node_id: NodeId, wall_ms: int) -> None:
        """Records a peer's clock offset, from the wall time at which it sent a message."""
        samples = self._samples.setdefault(node_id, deque(maxlen=_SAMPLES))
        samples.append(wall_ms - self._clock.wall_ms())

    def forget(self, node_id: NodeId) -> None:
        """Drops the samples of a disconnected peer, whose clock may be set before it reconnects."""
        self._samples.pop(node_id, None)

    @property
    def offsets_ms(self) -> dict[NodeId, int]:
        """How far each connected peer's clock is ahead of this node's. Releases before 0.4.0 do not
        report it."""
        # Network delay makes a clock seem late, so the highest of several samples is the best one.
        return {node_id: max(samples) for node_id, samples in self._samples.items()}


class ClockSkewMonitor:
    """Detects nodes with a skewed clock (`wrong`), and partitions whose time is still ahead of this
    node's clock (`ahead`).

    Call `tick` often; it checks twice a second.
    """

    def __init__(
        self,
        node_id: NodeId,
        partitions: Mapping[int, PartitionClockView],
        clock: Clock,
        peers: PeerClocks,
    ) -> None:
        self.ahead: dict[int, PartitionClockSkew] = {}
        """Maps each partition whose log timestamps are ahead of this node's clock to the skew in
        milliseconds and the node that caused it."""
        self.wrong: dict[NodeId, int] = {}
        """Maps each node with a skewed clock to the milliseconds that its clock is ahead of the
        others; behind, if negative."""
        self.machine_ids: Mapping[NodeId, NodeId] = {}
        """The machine of each node. Nodes on one machine share a clock, which counts once."""
        self._node_id = node_id
        self._partitions = partitions
        self._clock = clock
        self._peers = peers
        self._checked_at = clock.monotonic()
        self._checked_ms = clock.wall_ms()
        self._on_time: set[int] = set()
        """Partitions whose time was within the tolerance at an earlier check."""

    @property
    def offsets_ms(self) -> dict[NodeId, int]:
        """How far each connected peer's clock is ahead of this node's."""
        return self._peers.offsets_ms

    def tick(self) -> None:
        now = self._clock.monotonic()
        if now < self._checked_at + _CHECK_EVERY_S:
            return
        wall_ms = self._clock.wall_ms()
        jump_ms = wall_ms - self._checked_ms - (now - self._checked_at) * 1000
        self._checked_at, self._checked_ms = now, wall_ms
        self._compare()
        self.ahead = {at: each for at, each in self.ahead.items() if at in self._partitions}
        self._on_time.intersection_update(self._partitions)
        for number, partition in self._partitions.items():
            ahead_ms = partition.stamps.ahead_ms
            if ahead_ms is None:
                continue
            if ahead_ms <= TOLERANCE_MS:
                self.ahead.pop(number, None)
                self._on_time.add(number)
                continue
            known = self.ahead.get(number)
            if known is None or not known.node_id:
                # The clocks of the other nodes are known a second later.
                node_id = self._skewed_node(number, partition.group.leader, jump_ms)
            else:
                node_id = known.node_id
            self.ahead[number] = PartitionClockSkew(node_id, ahead_ms)

    def _compare(self) -> None:
        """Finds the clocks that most others disagree with."""
        offsets = {self._node_id: 0, **self._peers.offsets_ms}
        by_machine = {self.machine_ids.get(node, node): each for node, each in offsets.items()}
        middle = sorted(by_machine.values())[(len(by_machine) - 1) // 2]
        wrong = {
            node_id: offset - middle
            for node_id, offset in offsets.items()
            if abs(offset - middle) > TOLERANCE_MS
        }
        self.wrong = wrong

    def _skewed_node(self, partition: int, leader: NodeId, jump_ms: float) -> NodeId:
        """The node whose clock put a partition's time ahead of this node's clock; 0 if unknown."""
        if jump_ms < -TOLERANCE_MS or self.wrong.get(self._node_id, 0) < 0:
            return self._node_id
        if self.wrong.get(leader, 0) > 0:
            return leader
        # Without a jump, a leader's own clock is never behind the stamps that it has made.
        return leader if partition in self._on_time and leader != self._node_id else 0
