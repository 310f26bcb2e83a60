"""Helpers for tests of the node layer: fakes that record their calls."""

from collections.abc import Iterable, Sequence
from random import Random

from cluster.config.node import Limits, NodeConfig
from cluster.control.bootstrap_config import BootstrapConfig
from cluster.control.topology import Topology
from cluster.gate.admission import AdmissionControl
from cluster.partition.reads import CancellableResultWaiter, Waiter
from cluster.partition.waiting import BlockedCalls
from cluster.peers.packing import array_header, pack_message, unpack_messages
from cluster.raft.membership import Membership
from cluster.raft.types import GroupConfig, NodeId
from cluster.routing.calls import Outcome
from cluster.routing.dispatch import Dispatcher
from cluster.routing.forwarding import CallForwarder
from cluster.state.commands import Command
from flo.wire.messages.core import CallContext
from flo.wire.status import Ran, Reason, Refusal

TIMEOUT_MS = 5_000
PAST_DEADLINE_S = TIMEOUT_MS / 1000 + 0.1


class ManualClock:
    """Moves only when a test says so."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.wall_now_ms = 1_700_000_000_000

    def monotonic(self) -> float:
        return self.now

    def wall_ms(self) -> int:
        return self.wall_now_ms

    def advance(self, seconds: float) -> None:
        """Both clocks."""
        self.now += seconds
        self.wall_now_ms += int(seconds * 1000)


def packed_and_back(message: list[object]) -> list[object]:
    """The message as a peer gets it."""
    return unpack_messages(array_header(1) + pack_message(message))[0]


class FakeNetwork:
    """Records messages as the peer would get them."""

    def __init__(self, *connected: NodeId) -> None:
        self.peers = set(connected)
        self.sent: list[tuple[NodeId, list[object]]] = []
        self.slow: set[NodeId] = set()
        """Peers that do not keep up."""

    def connected(self, node_id: NodeId) -> bool:
        return node_id in self.peers

    def has_capacity(self, node_id: NodeId) -> bool:
        return self.connected(node_id) and node_id not in self.slow

    def send(self, node_id: NodeId, message: list[object]) -> bool:
        if node_id not in self.peers:
            return False
        self.sent.append((node_id, packed_and_back(message)))
        return True

    def take(self) -> list[tuple[NodeId, list[object]]]:
        sent, self.sent = self.sent, []
        return sent


class FakeGroup:
    """Implements `LocalRaftGroup`."""

    def __init__(self, node_id: NodeId, replicas: tuple[NodeId, ...]) -> None:
        self.node_id = node_id
        self.config = GroupConfig(0, node_id, replicas)
        self.members = Membership(self.config, None, ())
        self.leader: NodeId = 0
        self.transferring = False
        self.is_ready = True
        self.last_index = self.applied_index = 1000
        self.levels: dict[NodeId, int] = {}
        """How far each follower is, with its log and its state."""
        self.transfers: list[NodeId] = []
        self.peers: set[NodeId] = set()
        """Those that are said to be connected."""

    @property
    def is_leader(self) -> bool:
        return self.leader == self.node_id

    @property
    def accepts_proposals(self) -> bool:
        return self.is_leader and not self.transferring

    def counts(self, peer: NodeId) -> bool:
        return peer in self.members.peers

    def applied_index_of(self, peer: NodeId) -> int:
        return self.levels.get(peer, 0)

    def transfer_leadership(self, peer: NodeId) -> bool:
        self.transfers.append(peer)
        return True

    def peer_connected(self, peer: NodeId) -> None:
        self.peers.add(peer)

    def peer_disconnected(self, peer: NodeId) -> None:
        self.peers.discard(peer)


class Asked:
    """A command or a read that a fake partition was given."""

    def __init__(self, content: tuple[object, ...], waiter: Waiter) -> None:
        self.content = content
        self.waiter = waiter


class FakeTransactions:
    """Has as many open as a test says. Implements `LocalTransactions`."""

    def __init__(self) -> None:
        self.open = 0
        self.begins_from = 0.0

    def __len__(self) -> int:
        return self.open

    def pause_begins(self, until: float) -> None:
        self.begins_from = until


class FakePartition:
    """Keeps what it is given until the test answers. Implements `LocalPartition`."""

    def __init__(
        self, partition_id: int, node_id: NodeId, replicas: tuple[NodeId, ...] = (1, 2, 3)
    ) -> None:
        self.partition_id = partition_id
        self.group = FakeGroup(node_id, replicas)
        self.transactions = FakeTransactions()
        self.waiting = BlockedCalls(10)
        self.is_stopped = False
        self.disk_full = self.leads_long_work = False
        self.log_full = False
        self.log_too_long = False
        self.is_copied = False
        self.takes_part = True
        self.writes: list[Asked] = []
        self.reads: list[Asked] = []
        self.stale_reads: list[Asked] = []
        self.sizes: list[int] = []
        self.messages: list[tuple[NodeId, list[object]]] = []
        self.ticks = 0

    @property
    def serves(self) -> bool:
        return self.takes_part and not self.is_stopped

    def submit(self, command: Command, size: int, waiter: Waiter) -> None:
        if self.is_stopped or not self.group.accepts_proposals:
            waiter.on_not_leader(0 if self.is_stopped else self.group.leader)
            return
        self.sizes.append(size)
        self.writes.append(Asked(command, waiter))

    def read(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        if self.is_stopped or not self.group.is_leader:
            waiter.on_not_leader(0 if self.is_stopped else self.group.leader)
            return
        self.reads.append(Asked((code, *args), waiter))

    def read_stale(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        self.stale_reads.append(Asked((code, *args), waiter))

    def withdraw(self, waiter: Waiter) -> bool:
        left = [asked for asked in self.writes if asked.waiter is not waiter]
        found, self.writes = len(left) < len(self.writes), left
        return found

    def transact(
        self,
        code: int,
        triple: tuple[int, int, int],
        args: Sequence[object],
        waiter: CancellableResultWaiter,
    ) -> None:
        self.writes.append(Asked((code, *triple, *args), waiter))

    def step(self, sender: NodeId, message: list[object]) -> bool:
        self.messages.append((sender, message))
        return True

    def tick(self) -> bool:
        self.ticks += 1
        return True

    def take(self) -> list[Asked]:
        """All that waits for a response; it is forgotten here."""
        asked = self.writes + self.reads + self.stale_reads
        self.writes, self.reads, self.stale_reads = [], [], []
        return asked


class Calls:
    """A dispatcher of node 1 between fake partitions and a fake network."""

    def __init__(
        self,
        *,
        replicas: tuple[tuple[NodeId, ...], ...] = ((1, 2, 3),),
        limits: Limits | None = None,
        members: str = "1=a:1,2=b:1,3=c:1",
    ) -> None:
        self.clock = ManualClock()
        config = NodeConfig("unused", node_id=1, listen="a:9000", members=members)
        self.topology = Topology(config, founding_of(replicas, [1, 2, 3]))
        self.admission = AdmissionControl(limits or Limits())
        self.network = FakeNetwork(2, 3)
        self.turns: list[int] = []
        self.fakes = {
            number: FakePartition(number, 1, nodes)
            for number, nodes in enumerate(replicas)
            if 1 in nodes
        }
        self.forwarding = CallForwarder(
            self.network, self.fakes, flush_soon=nothing, request_turn=self.turns.append
        )
        self.dispatcher = Dispatcher(
            topology=self.topology,
            partitions=self.fakes,
            forwarding=self.forwarding,
            clock=self.clock,
            rng=Random(7),
            limits=limits or Limits(),
            admission=self.admission,
            request_timeout_ms=TIMEOUT_MS,
            request_turn=self.turns.append,
        )

    @property
    def partition(self) -> FakePartition:
        return self.fakes[0]

    def lead(self, leader: NodeId, partition: int = 0) -> None:
        """The local replica learns who leads."""
        self.fakes[partition].group.leader = leader
        self.dispatcher.leader_changed(partition, leader)

    def lose_peer(self, node: NodeId) -> None:
        """As the handler of the peer network tells it."""
        self.network.peers.discard(node)
        self.forwarding.peer_lost(node)
        self.dispatcher.peer_changed()

    def find_peer(self, node: NodeId) -> None:
        self.network.peers.add(node)
        self.dispatcher.peer_changed()

    def tick(self, seconds: float = 0.02) -> None:
        self.clock.advance(seconds)
        self.dispatcher.tick()

    def reply(self, node: NodeId, call_id: object, kind: int, content: object) -> None:
        """What a peer answers to a forwarded call."""
        self.forwarding.receive(node, packed_and_back([33, 0, call_id, kind, content]))

    def write(self, *args: object, context: CallContext | None = None, code: int = 0x100) -> "Said":
        said = Said()
        self.dispatcher.write(0, code, args or PUT_ARGS, context, said.done)
        return said

    def read(self, *args: object, context: CallContext | None = None) -> "Said":
        said = Said()
        self.dispatcher.read(0, 0x101, args or (b"ns", b"key"), context, said.done)
        return said

    def opened(self, session: int = 77) -> None:
        """Answers the session open that the first write without a session has caused."""
        asked = self.partition.take()
        assert [each.content[0] for each in asked] == [0xF001]
        asked[0].waiter.on_result((0, session))


PUT_ARGS = (b"ns", b"key", b"value", 0, 0, None)


def session(sequence: int, *, session_id: int = 5, floor: int | None = None) -> CallContext:
    """The triple of a client that has its own session."""
    return CallContext(session_id, sequence, floor if floor is not None else sequence)


class Said:
    """Collects what a caller is told; it is told once."""

    def __init__(self) -> None:
        self.outcomes: list[Outcome] = []

    def done(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)

    @property
    def outcome(self) -> Outcome:
        (outcome,) = self.outcomes
        return outcome


def founding_of(
    replicas: tuple[tuple[NodeId, ...], ...], node_ids: Iterable[NodeId]
) -> BootstrapConfig:
    """A bootstrap configuration with these replicas, as no cluster would place them."""
    return BootstrapConfig(
        cluster_id="0" * 32,
        cluster_name="small",
        zones=dict.fromkeys(node_ids, ""),
        replication=len(replicas[0]),
        partition_count=len(replicas),
        replicas=replicas,
    )


def nothing() -> None:
    """For callbacks that a test has no use for."""


def refused(said: Said) -> tuple[Reason, Ran]:
    outcome = said.outcome
    assert isinstance(outcome, Refusal)
    return outcome.reason, outcome.ran


def empty_tables(calls: Calls) -> None:
    """Nothing remembers a call that has ended."""
    dispatcher, forwarding = calls.dispatcher, calls.forwarding
    assert calls.admission.calls == 0
    calls.tick()
    assert not dispatcher._parked.calls
    assert not any(dispatcher._deadlines.buckets.values())
    assert not any(forwarding._out.values())
    for node_session in dispatcher._sessions.values():
        assert not node_session._queue
        assert node_session._floor == node_session._next_sequence
        assert not node_session._answered
