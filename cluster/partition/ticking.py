"""Runs the periodic timers of the partitions, less often for idle ones, and sends this node's
heartbeats."""

from threading import get_ident
from typing import TYPE_CHECKING, Final

from cluster.peers.packing import pack_message
from cluster.raft.heartbeats import NODE_HEARTBEAT_S, NodeHeartbeats
from cluster.raft.messages import NODE_HEARTBEAT, PROBE, PROBE_REPLY

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.partition.turn import PeerSender, WalSyncAndSendLoop
    from cluster.raft.group import RaftGroup
    from cluster.util.clock import Clock

_SLEEP_S: Final = 1.0
"""The reduced tick interval of an idle partition. It still needs ticks, since keys or timers in its
state may expire."""
_OVERDUE_S: Final = 0.12
BUSY_MAX_S: Final = 5.0
"""A node that has had no tick for this long stops sending heartbeats, so that other nodes take over
its partitions."""


class Ticker:
    def __init__(
        self,
        partitions: "dict[int, Partition]",
        node_heartbeats: NodeHeartbeats,
        turns: "WalSyncAndSendLoop",
        network: "PeerSender",
        clock: "Clock",
    ) -> None:
        self._partitions = partitions
        self._node_heartbeats = node_heartbeats
        self._turns = turns
        self._network = network
        self._clock = clock
        self._ticked_at = self._heartbeat_sent_at = self._woke_at = clock.monotonic()
        self._kept_alive_at = self._heartbeat_sent_at
        self._thread = 0
        """The id of the event loop's thread; 0 until the first node heartbeat."""
        self._node_heartbeat = b""
        self._node_heartbeat_of = self._idle_of = -1
        """The Raft loop iteration for which the cached heartbeat message is valid; `_idle_of` is
        the one in which all partitions were found idle. Ticking all partitions invalidates both
        (-1)."""

    @property
    def is_idle(self) -> bool:
        """True if no partition needs the next tick."""
        if self._idle_of != self._turns.count:
            for partition in self._partitions.values():
                if not partition.is_asleep and not self._waits_for_nothing(partition):
                    return False
            self._idle_of = self._turns.count
        return not self._node_heartbeats.is_waiting

    def node_heartbeat(self) -> None:
        """Tells the peers which groups this node leads, if that is due."""
        now = self._clock.monotonic()
        if now < self._heartbeat_sent_at + NODE_HEARTBEAT_S or not self._node_heartbeats.peers:
            return
        self._heartbeat_sent_at = self._kept_alive_at = now
        self._thread = get_ident()
        if self._node_heartbeat_of != self._turns.count:
            self._node_heartbeat, self._node_heartbeat_of = (
                self._new_node_heartbeat(),
                self._turns.count,
            )
        self._send_node_heartbeat()

    def keep_alive(self) -> None:
        """Repeats the last node heartbeat if the next is overdue. It changes no replica, so it may
        be called in the middle of any work."""
        now = self._clock.monotonic()
        is_due = self._kept_alive_at + _OVERDUE_S <= now < self._heartbeat_sent_at + BUSY_MAX_S
        if not is_due or get_ident() != self._thread:
            return
        self._kept_alive_at = now
        for partition in self._partitions.values():
            if partition.serves:
                self._keep_leader(partition.group)
        self._send_node_heartbeat()

    def _keep_leader(self, group: "RaftGroup") -> None:
        """Keeps a group's leader from stepping down for unanswered probes while this node is busy:
        a leader sends probes, and a follower sends an unsolicited reply. Both carry the ReadIndex
        round 0, which confirms no read."""
        number = group.config.group_id
        if group.is_leader:
            for node in group.members.peers:
                self._network.send_packed(node, pack_message([PROBE, number, group.term, 0]))
        elif self._node_heartbeats.confirms_leader(group.leader, number, group.term):
            reply: list[object] = [PROBE_REPLY, number, group.term, 0]
            if group.config.replica_number:
                reply.append(group.config.replica_number)
            self._network.send_packed(group.leader, pack_message(reply))

    def _send_node_heartbeat(self) -> None:
        for node in self._node_heartbeats.peers:
            self._network.send_packed(node, self._node_heartbeat)
        self._network.flush()

    def _new_node_heartbeat(self) -> bytes:
        node_heartbeat: list[object] = [NODE_HEARTBEAT]
        for partition in self._partitions.values():
            if partition.group.is_leader and not partition.is_stopped:
                node_heartbeat.append(partition.partition_id)
                node_heartbeat.append(partition.group.term)
        return pack_message(node_heartbeat)

    def tick(self) -> None:
        now, node_heartbeats = self._clock.monotonic(), self._node_heartbeats
        node_heartbeats.pass_time(now, now - self._ticked_at)
        self._ticked_at = now
        wakes_all = node_heartbeats.has_changes or now >= self._woke_at + _SLEEP_S
        if wakes_all:
            node_heartbeats.has_changes, self._woke_at = False, now
            self._node_heartbeat_of = self._idle_of = -1
        for partition in self._partitions.values():
            if (wakes_all or not partition.is_asleep) and partition.takes_part and partition.tick():
                self._turns.request(partition)
        self._turns.tick()

    def _waits_for_nothing(self, partition: "Partition") -> bool:
        if partition.is_stopped:
            return True
        group = partition.group
        # Without a reachable leader, an election is due soon.
        in_sight = group.is_leader or self._network.connected(group.leader)
        return in_sight and partition.is_idle
