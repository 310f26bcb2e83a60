"""A simulated node, assembled like `cluster.node.NodeCore`, but without sockets."""

from collections import deque
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from cluster.assembly.core import NodeAssembly
from cluster.config.node import Limits, NodeConfig
from cluster.control.devices import NodeEnvironment
from cluster.control.topology import CONTROL, Topology
from cluster.gate.grants import ApiKeyTable
from cluster.levels import ACCESS, CHECKPOINTS, MEMBERS
from cluster.membership.mark_gossip import SyncPositionGossip
from cluster.membership.peer_handler import NodePeerHandler
from cluster.partition.partition import Partition
from cluster.partition.replica import Replica
from cluster.partition.snapshot_transfer import TransferConfig
from cluster.partition.status import ReplicaStatus
from cluster.partition.turn import WalSyncAndSendLoop
from cluster.primitives.table import new_machine
from cluster.raft.group import RaftGroup
from cluster.raft.types import GroupConfig, NodeId
from cluster.repair.installer import restore_point
from cluster.storage.log_marks import MARKS_FILE, WalSyncPositions
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from cluster.storage.wal_errors import WalFailed
from cluster.util.addresses import Address, Member
from tests.simulation.devices import Disk, NodeClock, SimDirectory, SimStorage, StepExecutor
from tests.simulation.network import NodeNetwork, unpacked_all
from tests.simulation.releases import PRESENT, Release
from tests.support.memory_snapshots import MemorySnapshots
from tests.support.memory_store import MemoryCheckpoints, MemoryStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.control.document import MembershipDocument
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.services.relay import BlockingRequest
    from cluster.state.store import Store
    from cluster.storage.files import Storage
    from cluster.storage.group_log import GroupLog
    from tests.simulation.world import World

LIMITS = Limits(batch_commands_max=4, apply_bytes_per_turn=200)
"""Small, so that batches are split and applying takes several turns."""
WAL = WalConfig(segment_bytes=1_500, tail_bytes=600, batch_bytes_max=1_000, groups_max=4)
LOG_BYTES_MAX = 2 * WAL.segment_bytes
"""So small that followers often need a snapshot."""
TRANSFER = TransferConfig(piece_bytes=500, window_bytes=1500)
REQUEST_TIMEOUT_MS = 1_500
TAKEOVER_WAIT_S = 0.2


def _files(files: "Storage") -> "Storage":
    return files


def _state(store: "Store") -> "Store":
    return store


@dataclass(frozen=True)
class Setup:
    """Configuration of the nodes. The defaults make rare cases common."""

    limits: Limits = LIMITS
    wal: WalConfig = WAL
    message_bytes: int = 200
    window_bytes: int = 600
    transfer: TransferConfig = TRANSFER
    files: "Callable[[Storage], Storage]" = _files
    """Wraps the storage of the log, for observation."""
    state: "Callable[[Store], Store]" = _state
    """Wraps the store of a replica."""
    level_wait_s: float = 31_536_000.0
    """How long all nodes must know a level before partitions are raised to it; by default
    forever."""
    is_new_cluster: bool = False
    release: Release = PRESENT
    """The program that nodes run at first."""
    has_keys: bool = False
    """Whether nodes may have a control partition."""
    has_marks: bool = False
    """Whether they keep and exchange log marks."""
    has_timers: bool = False
    """Whether their event loops run timers between ticks."""
    tells_timing: bool = True
    """Whether they tell their timing when they connect, and so get notices of vote requests."""
    request_timeout_ms: int = REQUEST_TIMEOUT_MS
    election_timeout_ms: int = 500


RARE_THINGS = Setup()
WITH_RUNS = Setup(
    replace(LIMITS, batch_bytes_max=2_000, apply_bytes_per_turn=1_000),
    replace(WAL, segment_bytes=12_000, tail_bytes=3_000, batch_bytes_max=10_000),
    message_bytes=1_000,
    window_bytes=3_000,
    transfer=TransferConfig(piece_bytes=8_000, window_bytes=24_000),
)
"""Reports and deliveries are larger than other commands, and so are the states."""
WITH_REDIS = Setup(wal=replace(WAL, segment_bytes=6_000, batch_bytes_max=5_000))
"""An entry must hold four flushes or scripts, each with the journal of its database."""
WITH_MEMBERS = replace(
    WITH_RUNS,
    wal=replace(WITH_RUNS.wal, segment_bytes=6_000, batch_bytes_max=5_000),
    transfer=TransferConfig(piece_bytes=2_000, window_bytes=6_000),
    has_keys=True,
)
"""An entry must hold the document of members."""


def address_of(node_id: NodeId) -> str:
    """The client address of a node."""
    return f"127.0.0.1:{9000 + node_id}"


def peer_address_of(node_id: NodeId) -> Address:
    return Address("127.0.0.1", 9500 + node_id)


class SimData:
    """The data of a simulated node; see `cluster.assembly.data.OpenNodeStorage`."""

    can_rebuild = False

    def __init__(self, node: "SimNode") -> None:
        self._node = node
        self.directory, self.wal = node.directory, node.wal
        self.replicas, self.snapshots = node.replicas, node.all_snapshots
        self.is_new = node.setup.is_new_cluster and node.directory.is_founder

    def state_bytes(self) -> int:
        return 0

    def checkpoints_of(self, number: int) -> MemoryCheckpoints | None:
        return (
            self._node.stores[number].checkpoints if self.directory.level >= CHECKPOINTS else None
        )

    def reopen_from_snapshot(self, number: int) -> None:
        self._node.world.faults["snapshot installed"] += 1
        self._node.reopen_from_snapshot(number)

    def can_note_level(self, level: int) -> bool:
        try:
            self._node.note_level(level)
        except DataDirectoryError:
            return False
        return True

    def open_control(self) -> None:
        self._node.note_level(ACCESS)
        if CONTROL not in self.replicas:
            self._node.open_replica(CONTROL)

    def delete_state(self, number: int) -> None:
        raise AssertionError(f"no simulated repair lacks space, as that of {number} does")

    def create_replica(self, number: int, replica_number: int) -> None:
        self.detach_replica(number)()
        self._node.open_replica(number)
        self.directory.set_replica(number, replica_number)
        self._node.last_numbers[number] = replica_number
        self._node.world.replica_created(self._node.node_id, number)

    def detach_replica(self, number: int) -> "Callable[[], None]":
        node = self._node
        if number in self.replicas:
            if number in node.last_numbers:  # Otherwise its creation has failed.
                node.world.replica_deleted(node, number)
            node.world.replica_ends(node.node_id, number)
            self.replicas.pop(number).abandon()
        return partial(node.delete_files, number)

    def load_keys(self) -> ApiKeyTable:
        return self._node.stored_keys

    def store_keys(self, table: ApiKeyTable) -> None:
        self.directory._write("keys.json", {})
        self._node.stored_keys = table


class SimNode:
    """One node. Its disk outlives it, and so do its state stores unless the machine crashes."""

    partitions: dict[int, Partition]
    turns: WalSyncAndSendLoop

    def __init__(
        self, world: "World", node_id: NodeId, joined: "MembershipDocument | None" = None
    ) -> None:
        """`joined`: the document that has given a new node its id."""
        self.world = world
        self.setup = world.setup
        self.node_id = node_id
        self.rng = Random(world.rng.getrandbits(48))
        self.clock = NodeClock(world.clock)
        self.alive = False
        self.paused = False
        self.damaged = False
        """A bit of its log was flipped, and no start has detected it yet."""
        self.failure: BaseException | None = None
        """Why the node stopped itself; it then counts as crashed."""
        self.slow_disk = False
        self.release = self.setup.release
        """The program for the next start."""
        self.callbacks: deque[Callable[[], None]] = deque()
        """Pending callbacks of its event loop."""
        self.timers: list[tuple[float, Callable[[], None]]] = []
        self.timers_ran_at = 0.0
        self.network = NodeNetwork(world, node_id)
        self.zone = ""
        """In its settings."""
        self.replicas: dict[int, Replica] = {}
        self.new_disk(generation=0, joined=joined)
        if joined is None:
            self.start()

    # --- disks ---

    def new_disk(self, *, generation: int, joined: "MembershipDocument | None" = None) -> None:
        """Creates an empty disk, whose incarnation differs by `generation`. It is a founder's,
        unless the node has `joined` with it."""
        storage = SimStorage(self.world.faults)
        directory = SimDirectory(
            self.world.founding, self.node_id, generation=generation, storage=storage
        )
        if joined is not None:
            directory.succeed()
            directory.store_document(joined)
        elif self.setup.is_new_cluster:
            directory.record_bootstrap(self.release.newest_level)
        self.disk = Disk(storage, directory, {}, {}, ApiKeyTable())

    @property
    def disk(self) -> Disk:
        return Disk(self.storage, self.directory, self.stores, self.all_snapshots, self.stored_keys)

    @disk.setter
    def disk(self, disk: Disk) -> None:
        self.storage, self.directory, self.stores, self.all_snapshots, self.stored_keys = disk
        self.damaged = False

    @property
    def numbers(self) -> list[int]:
        """The partitions whose replicas a start opens."""
        return [at for at in self.directory.open_partitions if at != CONTROL or self.setup.has_keys]

    def open_replica(self, number: int) -> None:
        if number not in self.all_snapshots:
            self.stores[number] = MemoryStore()
            store = partial(self._store, number)
            self.all_snapshots[number] = MemorySnapshots(store, self.note_level)
        self.replicas[number] = self._replica(number)

    def delete_files(self, number: int) -> None:
        self.stores.pop(number, None)
        self.all_snapshots.pop(number, None)

    def _remove_leftovers(self) -> None:
        """Ends interrupted deletions like `OpenNodeStorage`."""
        if self.directory.level < MEMBERS:
            return
        for number in set(self.wal.used_groups) - set(self.numbers):
            self.world.faults["log dropped at the start"] += 1
            self.wal.group(number).drop()
        self.wal.sync_now()
        for number in set(self.all_snapshots) - set(self.numbers):
            self.delete_files(number)

    def _store(self, number: int) -> MemoryStore:
        return self.stores[number]

    def lose_state(self) -> None:
        """Returns the stores to their checkpoints. Others are rebuilt from snapshot and log."""
        self.stores = {number: self.stores[number].rolled_back() for number in self.all_snapshots}

    # --- a process ---

    def start(self) -> None:
        """Starts a new process with the data on disk. Raises OSError while the disk is full, and
        WalDamaged."""
        self.callbacks.clear()
        self.timers.clear()
        self.failure = None
        self.executor = StepExecutor()
        self.snapshot_executor = StepExecutor()
        self.checkpoint_executor = StepExecutor()
        self.marks = self._open_marks() if self.setup.has_marks else None
        self.wal = Wal.open(self.setup.files(self.storage), self.setup.wal, marks=self.marks)
        self._remove_leftovers()
        self.last_numbers = dict(self.directory.replica_numbers)
        """Of its replicas, and of those that this process has deleted."""
        self.replicas = {}
        for number, store in self.stores.items():
            if store.checkpoints.durable is not None:
                self.world.faults["start from a checkpoint"] += 1
                self.stores[number] = store.rolled_back()
        for number in self.numbers:
            self.open_replica(number)
            self.all_snapshots[number].is_kept = True
            latest = self.all_snapshots[number].latest
            if restore_point(self.wal, number, latest, self.replicas[number].applied_index):
                self.reopen_from_snapshot(number)
        self._assemble()
        self.alive = True
        for partition in self.partitions.values():
            self.turns.request(partition)

    def _open_marks(self) -> WalSyncPositions:
        storage = self.storage
        return WalSyncPositions(
            (storage.open if MARKS_FILE in storage.list() else storage.create)(MARKS_FILE)
        )

    def _exchange_marks(self, devices: NodeEnvironment) -> None:
        if self.marks is not None:
            own = self.directory.incarnation, self.rng.getrandbits(62)
            self.handler.marks = SyncPositionGossip(self.marks, *own, self.topology, devices)

    def _replica(self, number: int) -> Replica:
        machine = new_machine(
            self.release.rules,
            self.release.newest_level,
            partition=number,
            partition_count=self.world.founding.partition_count,
        )
        return Replica(self.setup.state(self.stores[number]), machine)

    def _assemble(self) -> None:
        setup, zones = self.setup, {**self.world.founding.zones, self.node_id: self.zone}
        config = NodeConfig(
            "simulated",
            node_id=self.node_id,
            listen=address_of(self.node_id),
            members=tuple(Member(n, peer_address_of(n), zone) for n, zone in zones.items()),
            limits=replace(setup.limits, log_bytes_max=self.world.log_bytes_max),
            request_timeout_ms=setup.request_timeout_ms,
            election_timeout_ms=setup.election_timeout_ms,
            level_wait_s=setup.level_wait_s,
            wal=setup.wal,
        )
        devices = NodeEnvironment(
            self.clock,
            self.rng,
            self.network,
            self.executor,
            self.snapshot_executor,
            self.callbacks.append,
            self.callbacks.append,
            self._call_later if setup.has_timers else None,
            self.checkpoint_executor,
        )
        topology = Topology(config, self.world.founding, self.directory.document)
        self.topology = topology
        topology.on_document.append(partial(self.callbacks.append, self._drop_removed))
        self.handler = NodePeerHandler(
            self.directory,
            topology,
            self.clock,
            takeover_wait_s=TAKEOVER_WAIT_S,
            election_timeout_s=config.election_timeout_s,
        )
        self._exchange_marks(devices)
        data = SimData(self)
        self.parts = parts = NodeAssembly(
            config,
            topology,
            data,
            devices,
            self.handler,
            on_failure=self._failed,
            group_config=GroupConfig(
                0,
                self.node_id,
                (self.node_id,),
                message_bytes=setup.message_bytes,
                window_bytes=setup.window_bytes,
            ),
            transfer_config=setup.transfer,
            levels=self.release.levels,
            control=data if setup.has_keys else None,
        )
        self.partitions, self.turns, self.router = parts.groups, parts.turns, parts.router
        self.dispatcher, self.forwarding = parts.dispatcher, parts.forwarding

    def _drop_removed(self) -> None:
        """Closes links like `PeerNetwork.follow`."""
        for other in list(self.handler.linked):
            if self.topology.document.is_removed(other) and self.network.connected(other):
                self.world.lose(self.node_id, other)

    def _call_later(self, delay_s: float, callback: "Callable[[], None]") -> None:
        self.timers.append((self.world.clock.now + delay_s, callback))

    def note_level(self, level: int) -> None:
        """Notes a level like `OpenNodeStorage`."""
        if level > self.release.newest_level:
            raise DataDirectoryError(f"level {level} is not known to this node's program")
        self.directory.note_level(level)

    def _failed(self, error: BaseException) -> None:
        self.failure = error

    def reopen_from_snapshot(self, partition: int) -> None:
        """Replaces the state by the snapshot."""
        self.replicas[partition].abandon()
        snapshots = self.all_snapshots[partition]
        store = self.stores[partition] = snapshots.restored()
        if snapshots.latest is not None and not snapshots.is_kept:
            store.checkpoints.begin(snapshots.latest.last_index)()
            store.checkpoints.end(is_durable=True)
            snapshots.remove()
        self.replicas[partition] = self._replica(partition)

    # --- the only partition of a small world ---

    @property
    def partition(self) -> Partition:
        return self.partitions[0]

    @property
    def group(self) -> RaftGroup:
        return self.partition.group

    @property
    def log(self) -> "GroupLog":
        return self.wal.group(0)

    @property
    def replica(self) -> Replica:
        return self.replicas[0]

    @property
    def snapshots(self) -> MemorySnapshots:
        return self.all_snapshots[0]

    # --- running ---

    @property
    def runs(self) -> bool:
        return self.alive and not self.paused

    @property
    def leads(self) -> bool:
        return self.alive and any(each.group.is_leader for each in self.partitions.values())

    @property
    def has_failed_disk(self) -> bool:
        """Whether it is about to stop itself: its partitions may notice before the event loop
        does."""
        return self.failure is not None or any(
            each.stop_cause.error_type is WalFailed for each in self.partitions.values()
        )

    @property
    def is_installing(self) -> bool:
        return any(is_being_replaced(each) for each in self.partitions.values())

    def run_callbacks(self, *, polls_once: bool = False) -> None:
        """Runs pending callbacks. With a slow disk, their syncs do not return. The further polls
        of a gathering node take no time; with `polls_once`, input and faults can come first."""
        if self.timers:
            now = self.timers_ran_at = self.world.clock.now
            self.callbacks += [callback for at, callback in self.timers if at <= now]
            self.timers = [each for each in self.timers if each[0] > now]
        if not self.callbacks:
            return
        self.executor.slow = self.slow_disk
        self.snapshot_executor.slow = self.checkpoint_executor.slow = self.slow_disk
        for _ in range(len(self.callbacks)):
            # Set this every time: the policy measures syncs, and simulated ones take no time.
            self.turns.policy.in_thread = self.slow_disk
            self.callbacks.popleft()()
        while self.callbacks and self.turns.gatherer._counted:
            if polls_once:
                self.world.faults["turn put off"] += 1
                return
            poll = self.turns.gatherer._after_poll
            self.callbacks.remove(poll)
            poll()

    def tick(self) -> None:
        marks = self.handler.marks
        if marks is not None:
            assert not marks.loss, marks.loss
            marks.tick()
        self.parts.tick()

    def receive(self, sender: NodeId, *packed: bytes) -> None:
        self.handler.on_messages(sender, unpacked_all(packed))

    def ask(self, ask: "ClientRequest", done: "DoneCallback") -> "Callable[[], None]":
        """Sends a client's request, which the node reads in a later callback. Returns a function
        that disconnects the client, in case the request is blocked then."""
        waiting: list[BlockingRequest] = []

        def run() -> None:
            call = self.router.run(ask, done)
            if call is not None:
                waiting.append(call)

        def cancel() -> None:
            for call in waiting:
                call.cancel()

        self.callbacks.append(run)
        return partial(self.callbacks.append, cancel)


def is_being_replaced(partition: "Partition") -> bool:
    """A replica that awaits a copy for an error does not count: the injected fault has no cause."""
    replacing = ReplicaStatus.INSTALLING, ReplicaStatus.AWAITING_COPY, ReplicaStatus.REBUILDING
    return partition.status in replacing and not partition.stop_cause.text
