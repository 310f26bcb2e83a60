"""A cluster in one process: the real log, Raft layer, state machine, turns and router, with a
simulated clock, network and disk. It has a method for every fault, and the checks that hold at any
time."""

from collections import Counter, defaultdict
from random import Random
from typing import TYPE_CHECKING

from cluster.control.admission import own_identity
from cluster.control.bootstrap_config import BootstrapConfig
from cluster.partition.status import ReplicaStatus
from cluster.peers.frames import FrameDecoder, FrameError, encode_frame
from cluster.peers.identity import PeerIdentity, PeerRefusal, RefusalCode
from cluster.raft.types import NodeId
from cluster.storage.wal_errors import WalDamaged, WalFailed
from tests.simulation.devices import PowerCut, SimClock, StepExecutor
from tests.simulation.network import Link, is_forwarded, unpacked
from tests.simulation.node import (
    LOG_BYTES_MAX,
    RARE_THINGS,
    TRANSFER,
    Setup,
    SimNode,
    address_of,
    is_being_replaced,
)
from tests.simulation.roll import Roll
from tests.support.memory_files import Crash

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.partition.partition import Partition
    from cluster.storage.records import RaftLogEntry
    from tests.simulation.releases import Release

__all__ = ["TRANSFER", "SimNode", "StepExecutor", "World", "unpacked"]


def _nothing(_node_id: NodeId) -> None:
    """Ignores crashes."""


class World:
    """Nodes, links and time. `check` asserts all invariants."""

    def __init__(
        self,
        seed: int,
        nodes: int,
        *,
        log_bytes_max: int = LOG_BYTES_MAX,
        replicas: tuple[tuple[NodeId, ...], ...] | None = None,
        setup: Setup = RARE_THINGS,
    ) -> None:
        """`replicas`: the nodes of each partition; by default one partition on all nodes."""
        self.log_bytes_max = log_bytes_max
        self.setup = setup
        self.faults: Counter[str] = Counter()
        """How often each kind of fault took effect."""
        self.on_crash: Callable[[NodeId], None] = _nothing
        self.rng = Random(seed)
        """Used for the details of faults; the schedule has its own."""
        self.clock = SimClock()
        self.node_ids = tuple(range(1, nodes + 1))
        placed = replicas or (self.node_ids,)
        self.founding = BootstrapConfig(
            cluster_id="0" * 32,
            cluster_name="simulated",
            zones=dict.fromkeys(self.node_ids, ""),
            replication=len(placed[0]),
            partition_count=len(placed),
            replicas=placed,
        )
        self.links = {(a, b): Link() for a in self.node_ids for b in self.node_ids if a != b}
        self.pairs = [(a, b) for a in self.node_ids for b in self.node_ids if a < b]
        self.parted: set[tuple[NodeId, NodeId]] = set()
        """Pairs that cannot connect."""
        self.link_room = 1 << 30
        """Number of messages on a link above which its sender delays less urgent ones."""
        self.clock_leaps = 0
        """Clock jumps long enough to expire sessions."""
        self.nodes: dict[NodeId, SimNode] = {}
        for node_id in self.node_ids:
            self.nodes[node_id] = SimNode(self, node_id)
        self.leaders: dict[tuple[int, int], NodeId] = {}
        """By partition and term."""
        self.committed: dict[int, dict[int, RaftLogEntry]] = defaultdict(dict)
        self.violation = ""
        """What was seen inside a call of a node."""
        self.roll = Roll(self)
        self._checked: Counter[tuple[NodeId, int]] = Counter()
        self._stamps_ms: Counter[int] = Counter()

    # --- connections ---

    def connect(self, a: NodeId, b: NodeId) -> None:
        """Opens a new connection, unless there is one that both ends consider open."""
        if self.links[a, b].up and self.links[b, a].up:
            return
        if (min(a, b), max(a, b)) in self.parted:
            return
        if not (self.nodes[a].runs and self.nodes[b].runs):
            return
        ends = ((a, b), (b, a))
        if not self._shake_hands(a, b):
            return
        for me, other in ends:
            if self.links[me, other].up:
                self.faults["connection replaced"] += 1
                self.lose(me, other)
        for end in ends:
            link = self.links[end]
            link.up, link.cut, link.slow = True, False, False
            link.queue.clear()
        for me, other in ends:
            self.nodes[me].handler.on_connected(other, address_of(other))
        for me, other in ends if self.setup.tells_timing else ():
            told = self.nodes[other].handler.timing.encode_report(self.clock.now)
            self.nodes[me].handler.timing.receive_report(other, me, told, self.clock.now)

    def _shake_hands(self, a: NodeId, b: NodeId) -> bool:
        """Both present their identities, and then each hears the verdict of the other."""
        ends = [self.nodes[a], self.nodes[b]]
        identities = [
            own_identity(each.directory, address_of(each.node_id), each.release.newest_level)
            for each in ends
        ]
        verdicts = [
            self._verdict(me, other) for me, other in zip(ends, identities[::-1], strict=True)
        ]
        for me, other, refused in zip(ends, (b, a), verdicts[::-1], strict=True):
            if refused is not None:
                me.handler.on_refused(other, refused)
        return verdicts == [None, None]

    def _verdict(self, me: SimNode, other: PeerIdentity) -> PeerRefusal | None:
        refused = me.handler.verify(other)
        if refused is None:
            return None
        causes: dict[int, tuple[str, bool]] = {
            RefusalCode.NOT_READY: ("peer refused", True),
            RefusalCode.PROTOCOL_VERSION: ("old release refused", other.level < me.directory.level),
            RefusalCode.INCARNATION: (
                "emptied founder refused",
                self.nodes[other.node_id].directory.replaces_one
                or (other.is_untried and not me.directory.is_founder),
            ),
            RefusalCode.REMOVED: (
                "removed node refused",
                other.node_id not in me.topology.document.nodes,
            ),
        }
        name, has_cause = causes.get(refused.code, ("", False))
        assert has_cause, refused.message
        self.faults[name] += 1
        return refused

    def disconnect(self, a: NodeId, b: NodeId) -> None:
        """Both ends notice; a paused one does so later."""
        if not (self.links[a, b].up or self.links[b, a].up):
            return
        self.faults["disconnect"] += 1
        for me, other in ((a, b), (b, a)):
            if self.links[me, other].up and self.nodes[me].runs:
                self.lose(me, other)

    def lose(self, me: NodeId, other: NodeId) -> None:
        """One end notices. The other may still read earlier messages until it notices too."""
        out, back = self.links[me, other], self.links[other, me]
        out.up = False
        out.unsent.clear()
        back.leave_over()
        back.cut = True
        if not back.up:
            out.leave_over()
        self.nodes[me].handler.on_disconnected(other)

    def later_lost(self, me: NodeId, other: NodeId) -> None:
        """This end has closed its link, and its owner is told in a later pass of the loop."""

        def lost() -> None:
            if not self.links[me, other].up:
                self.lose(me, other)

        self.nodes[me].callbacks.append(lost)

    def notice_losses(self, me: NodeId, other: NodeId) -> None:
        """One end notices that its peer has disconnected: it reads the end of the stream, or has
        heard nothing for too long."""
        if self.links[me, other].up and not self.links[other, me].up and self.nodes[me].runs:
            self.faults["loss noticed late"] += 1
            self.lose(me, other)

    def stamp_ms(self, number: int) -> int:
        """The latest timestamp that any replica of a partition has ever applied."""
        found = [
            node.replicas[number].stamp_ms
            for node in self.nodes.values()
            if number in node.replicas
        ]
        self._stamps_ms[number] = max([self._stamps_ms[number], *found])
        return self._stamps_ms[number]

    # --- nodes ---

    def replica_ends(self, node_id: NodeId, number: int) -> None:
        """Call it before a replica's memory is lost."""
        self.stamp_ms(number)
        self._checked[node_id, number] = 0

    def replica_created(self, node_id: NodeId, number: int) -> None:
        self.faults["replica created"] += 1

    def replica_deleted(self, node: SimNode, number: int) -> None:
        self.faults["replica deleted"] += 1

    def crash_for_good(self, node: SimNode, mode: Crash) -> bool:
        """Ends a node that will not return with its disk, unless a majority depends on it."""
        if not node.alive or not self.roll.can_spare(node):
            return False
        self.crash(node.node_id, mode)
        return True

    def crash(self, node_id: NodeId, mode: Crash) -> None:
        """Ends the process, and with any mode but PROCESS also the machine."""
        node = self.nodes[node_id]
        self.faults[f"crash {mode.value}"] += 1
        self.faults["crash with a sync in flight"] += node.executor.has_jobs
        node.alive = False
        self.roll.look_at(node)
        for number, replica in node.replicas.items():
            self.replica_ends(node_id, number)
            replica.abandon()
        for other in self.node_ids:
            if other != node_id:
                self._break_off(node_id, other)
        node.storage.crash(self.rng, mode)
        if mode is not Crash.PROCESS:
            node.lose_state()
        self.on_crash(node_id)

    def _break_off(self, dead: NodeId, other: NodeId) -> None:
        """Breaks the links of an ended process: its peer notices at once, or later."""
        out, back = self.links[dead, other], self.links[other, dead]
        out.up, back.cut = False, True
        out.unsent.clear()
        back.queue.clear()
        back.leftovers.clear()
        out.leftovers.clear()
        if back.up and self.rng.random() < 0.5:
            out.queue.clear()
            if self.nodes[other].runs:
                self.lose(other, dead)

    def restart(self, node_id: NodeId) -> None:
        node = self.nodes[node_id]
        if node.alive:
            return
        try:
            node.start()
        except WalDamaged:
            assert node.damaged, "nothing has touched this log"
            self.faults["bit flip found at the start"] += 1
            self.replace_disk(node_id)  # The next call starts it.
        except PowerCut:
            self.faults["power cut at the start"] += 1
            node.storage.crash(self.rng, self.rng.choice((Crash.SYNCED, Crash.SUBSET)))
        except OSError:
            # Its disk is full, so it stays down.
            self.faults["start on a full disk"] += 1
        else:
            node.damaged = False

    def change_release(self, node_id: NodeId, release: "Release") -> None:
        """Installs another release on a stopped node, unless that release does not know the level
        of the data directory, and could not start."""
        node = self.nodes[node_id]
        assert not node.alive
        if node.directory.level > release.newest_level:
            self.faults["no way back"] += 1
        elif node.release is not release:
            self.faults["release changed"] += 1
            node.release = release

    def replace_disk(self, node_id: NodeId) -> None:
        """Loses all data on the disk of a stopped node."""
        self.faults["disk lost"] += 1
        for number, nodes in enumerate(self.founding.replicas):
            if nodes == (node_id,):  # Its partition begins anew.
                self.committed.pop(number, None)
        self.nodes[node_id].new_disk(generation=int(self.clock.now * 1e6))

    def stop_failed(self) -> None:
        """Stops nodes whose disk failed, or whose power was cut."""
        for node in self.nodes.values():
            if not node.alive or node.failure is None:
                continue
            if isinstance(node.failure, PowerCut):
                self.crash(node.node_id, self.rng.choice((Crash.SYNCED, Crash.SUBSET)))
            else:
                self.faults["disk failed"] += 1
                self.crash(node.node_id, self.rng.choice(list(Crash)))

    # --- messages ---

    def sends(self, node_id: NodeId, packed: bytes) -> None:
        """Sees every message that a node sends."""

    def deliver(self, a: NodeId, b: NodeId, count: int) -> None:
        link, node = self.links[a, b], self.nodes[b]
        if not link.queue or link.stalled or not node.runs or not self.links[b, a].up:
            return
        taken = [link.queue.popleft() for _ in range(min(count, len(link.queue)))]
        node.receive(a, *taken)

    def deliver_leftover(self, a: NodeId, b: NodeId) -> None:
        """Delivers a message of a connection that was replaced."""
        link, node = self.links[a, b], self.nodes[b]
        if link.leftovers and node.runs:
            self.faults["late message"] += 1
            node.receive(a, link.leftovers.popleft())

    def duplicate(self, a: NodeId, b: NodeId) -> None:
        """Repeats a message, at once or late."""
        link = self.links[a, b]
        messages = [each for each in link.queue if not is_forwarded(each)]
        if messages:
            self.faults["repeated message"] += 1
            self.rng.choice((link.queue, link.leftovers)).append(self.rng.choice(messages))

    def damage(self, a: NodeId, b: NodeId) -> None:
        """Flips a bit of the next frame. Its reader closes the connection, or waits for the rest of
        a frame that never comes, until it has heard nothing for too long."""
        link = self.links[a, b]
        if not link.queue or not self.links[b, a].up or not self.nodes[b].runs:
            return
        frame = bytearray(encode_frame([link.queue.popleft()]))
        frame[self.rng.randrange(len(frame))] ^= 1 << self.rng.randrange(8)
        try:
            believed = FrameDecoder().feed(bytes(frame))
        except FrameError:
            believed = []
        assert not believed, f"a damaged frame was believed: {believed}"
        self.faults["bit flip on the way"] += 1
        link.queue.clear()
        self.lose(b, a)

    # --- invariants ---

    def check(self) -> None:
        """Checks that each term has one leader, and that committed entries stay and are the same on
        all nodes."""
        assert not self.violation, self.violation
        for node in self.nodes.values():
            if node.failure is not None and not self.is_excused(node):
                raise AssertionError(f"node {node.node_id}: {node.failure!r}") from node.failure
            if node.alive:
                self.roll.look_at(node)
            if not node.alive or node.has_failed_disk:
                continue
            for number, partition in node.partitions.items():
                if partition.status is not ReplicaStatus.CLOSED and not is_being_replaced(
                    partition
                ):
                    self._check_replica(node, number, partition)

    def is_excused(self, node: SimNode) -> bool:
        """Whether a fault explains why it has stopped itself."""
        return isinstance(node.failure, OSError | WalFailed)

    def _check_replica(self, node: SimNode, number: int, partition: "Partition") -> None:
        where = f"node {node.node_id}, partition {number}"
        assert partition.stop_reason is None, f"{where}: {partition.stop_reason}"
        term = partition.group.leads_term
        if term:
            leader = self.leaders.setdefault((number, term), node.node_id)
            assert leader == node.node_id, (
                f"partition {number}, term {term} led by {leader} and {node.node_id}"
            )
        log, commit_index = node.wal.group(number), partition.group.commit_index
        applied_index = partition.replica.applied_index
        assert applied_index <= commit_index <= log.durable_index, (
            f"{where}: applied {applied_index}, committed {commit_index},"
            f" synced {log.durable_index}"
        )
        first = max(self._checked[node.node_id, number] + 1, log.first_index)
        if first > commit_index:
            return
        committed = self.committed[number]
        for entry in log.entries(first, commit_index + 1):
            known = committed.setdefault(entry.index, entry)
            assert known == entry, f"{where}: entry {entry.index} is {known} and here {entry}"
        self._checked[node.node_id, number] = commit_index
