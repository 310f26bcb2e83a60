"""Small nodes without sockets or disks: real routers and partitions over a wire that is stepped."""

from collections import Counter, deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import ParamSpec, TypeVar

from cluster.assembly.core import NodeAssembly
from cluster.config.node import Limits, NodeConfig
from cluster.control.devices import NodeEnvironment
from cluster.control.topology import Topology
from cluster.gate.request import ClientRequest
from cluster.levels import MACHINES, NEWEST, encode_level
from cluster.membership.peer_handler import NodePeerHandler
from cluster.partition.replica import Replica
from cluster.primitives.operation import Answer
from cluster.primitives.table import new_machine
from cluster.protocols.flo_handler import V1, V2
from cluster.raft.types import NodeId
from cluster.routing.node_calls import CALL, CALL_ANSWER
from cluster.services.relay import BlockingRequest
from cluster.state.checksum import seal
from cluster.state.machine import LEVEL_KEY
from cluster.state.store import Table
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from cluster.util.addresses import Address, Member
from flo.wire.messages.core import Body, CallContext
from tests.simulation.devices import SimDirectory, SimStorage
from tests.support.memory_snapshots import MemorySnapshots
from tests.support.memory_store import MemoryStore
from tests.unit.node.kit import TIMEOUT_MS, ManualClock, founding_of, packed_and_back

P = ParamSpec("P")
T = TypeVar("T")

WAL = WalConfig(segment_bytes=256 << 10, batch_bytes_max=64 << 10, groups_max=8)


class InlineExecutor(Executor):
    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> "Future[T]":
        future: Future[T] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except Exception as error:
            future.set_exception(error)
        return future


@dataclass
class Answers:
    """What the router answered to one request."""

    given: list[Answer] = field(default_factory=list[Answer])
    call: BlockingRequest | None = None
    """Set when it may wait."""

    @property
    def answer(self) -> Answer:
        (answer,) = self.given
        return answer


class SmallData:
    """What a small node keeps: replicas that are alone, in memory."""

    is_new = False
    can_rebuild = False

    def __init__(self, cluster: "SmallCluster", node_id: NodeId) -> None:
        founding = founding_of(cluster.replicas, cluster.node_ids)
        self.storage = SimStorage(Counter())
        self.directory = SimDirectory(founding, node_id, generation=0, storage=self.storage)
        self.wal = Wal.open(self.storage, cluster.wal_config)
        own = [number for number, owners in enumerate(cluster.replicas) if node_id in owners]
        self.stores = {number: _new_store() for number in own}
        self.replicas = {
            number: Replica(
                self.stores[number],
                new_machine(partition=number, partition_count=len(cluster.replicas)),
            )
            for number in own
        }
        self.snapshots = {
            number: MemorySnapshots(partial(self.stores.__getitem__, number)) for number in own
        }

    def state_bytes(self) -> int:
        return 0

    def checkpoints_of(self, number: int) -> None:
        return None

    def reopen_from_snapshot(self, number: int) -> None:
        raise AssertionError("nobody sends snapshots here")

    def can_note_level(self, level: int) -> bool:
        return True


def _new_store() -> MemoryStore:
    """Its partition has the newest level, without the entry that raises it in a new cluster."""
    store = MemoryStore()
    with store.write() as txn:
        txn.put(Table.META, LEVEL_KEY, seal(LEVEL_KEY, encode_level(NEWEST, "")))
    return store


class SmallNode:
    """A node with real partitions of one replica each, in memory; it is its own network."""

    def __init__(self, cluster: "SmallCluster", node_id: NodeId, limits: Limits) -> None:
        self.cluster = cluster
        self.node_id = node_id
        self.callbacks: deque[Callable[[], None]] = deque()
        self.alarms: list[tuple[float, Callable[[], None]]] = []
        config = NodeConfig(
            "small",
            node_id=node_id,
            listen=f"127.0.0.1:{9000 + node_id}",
            members=tuple(
                Member(each, Address("127.0.0.1", 9500 + each), "") for each in cluster.node_ids
            ),
            request_timeout_ms=TIMEOUT_MS,
            limits=limits,
        )
        data = SmallData(cluster, node_id)
        self.storage, self.wal, self.stores = data.storage, data.wal, data.stores
        devices = NodeEnvironment(
            cluster.clock,
            Random(node_id),
            self,
            InlineExecutor(),
            InlineExecutor(),
            self.callbacks.append,
            self.callbacks.append,
            lambda *alarm: self.alarms.append(alarm),
        )
        topology = Topology(config, data.directory.founding)
        handler = NodePeerHandler(data.directory, topology, cluster.clock)
        parts = NodeAssembly(config, topology, data, devices, handler, on_failure=_fail)
        self.partitions, self.turns, self.storing = parts.partitions, parts.turns, parts.storing
        self.forwarding, self.dispatcher = parts.forwarding, parts.dispatcher
        self.parts, self.outbox_relay, self.calls = parts, parts.outbox_relay, handler.calls
        for other in set(cluster.node_ids) - {node_id}:
            self.calls.connected(other, MACHINES)
        self.router, self.request_turn = parts.router, parts.request_turn
        for partition in self.partitions.values():
            self.turns.request(partition)

    def run_turn(self) -> None:
        """Runs passes of the event loop until one has had a turn, or nothing is left."""
        count = self.turns.count
        while self.callbacks and self.turns.count == count:
            for _ in range(len(self.callbacks)):
                self.callbacks.popleft()()

    # --- the network ---

    def connected(self, node_id: NodeId) -> bool:
        return node_id in self.cluster.nodes and node_id != self.node_id

    def has_capacity(self, node_id: NodeId) -> bool:
        return self.connected(node_id)

    def send(self, node_id: NodeId, message: list[object]) -> bool:
        self.cluster.on_wire.append((self.node_id, node_id, packed_and_back(message)))
        return True

    def send_large(self, node_id, message, nbytes):
        return self.send(node_id, message)

    def send_packed(self, node_id: NodeId, packed: bytes) -> bool:
        raise AssertionError(f"a group of one replica sent {packed!r} to node {node_id}")

    def flush(self) -> None:
        """Messages are on the wire as soon as they are sent."""


class SmallCluster:
    """Nodes that share partitions among them; nothing happens but in `settle`."""

    def __init__(
        self,
        *,
        owners: tuple[NodeId, ...] = (1, 2, 1, 2),
        nodes: tuple[NodeId, ...] = (1, 2),
        limits: Limits | None = None,
        wal_config: WalConfig = WAL,
    ) -> None:
        self.wal_config = wal_config
        self.clock = ManualClock()
        self.replicas = tuple((owner,) for owner in owners)
        self.node_ids = nodes
        self.on_wire: deque[tuple[NodeId, NodeId, list[object]]] = deque()
        self.nodes: dict[NodeId, SmallNode] = {}
        for node_id in nodes:
            self.nodes[node_id] = SmallNode(self, node_id, limits or Limits())
        self.tick()

    def tick(self, seconds: float = 0.02) -> None:
        self.clock.advance(seconds)
        for node in self.nodes.values():
            for partition in node.partitions.values():
                partition.tick()
                node.turns.request(partition)
            node.dispatcher.tick()
            node.outbox_relay.tick()
            node.storing.tick()
        self.settle()

    def settle(self) -> None:
        """Runs everything until nothing is left to do."""
        while self.step():
            pass

    def step(self) -> bool:
        """Delivers a message, or runs what the nodes have to do; false when nothing is left."""
        if self.on_wire:
            sender, receiver, message = self.on_wire.popleft()
            node = self.nodes[receiver]
            part = node.calls if message[0] in (CALL, CALL_ANSWER) else node.forwarding
            part.receive(sender, message)
            return True
        busy = False
        for node in self.nodes.values():
            while node.callbacks:
                node.callbacks.popleft()()
                busy = True
        return busy

    def start(
        self, body: Body, *, revision: int = 1, node: NodeId = 1, context: CallContext | None = None
    ) -> Answers:
        answers = Answers()
        ask = ClientRequest(body, context, V1 if revision == 1 else V2)
        answers.call = self.nodes[node].router.run(ask, answers.given.append)
        return answers

    def run(
        self, body: Body, *, revision: int = 1, node: NodeId = 1, context: CallContext | None = None
    ) -> Answer:
        """The response to a request."""
        answers = self.start(body, revision=revision, node=node, context=context)
        self.settle()
        return answers.answer


def _fail(error: BaseException) -> None:
    raise AssertionError from error
