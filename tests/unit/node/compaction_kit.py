"""Simulated nodes whose logs are compacted."""

from random import Random
from typing import TYPE_CHECKING

from cluster.config.node import Limits
from cluster.levels import NEWEST
from cluster.primitives.kv.layouts import PUT
from cluster.primitives.view import Result
from cluster.raft.types import NodeId
from cluster.repair.installer import SnapshotInstaller
from cluster.repair.stopped_logs import StoppedLogs
from cluster.upkeep.checkpointing import CheckpointScheduler
from cluster.upkeep.compaction import Compaction
from cluster.upkeep.snapshot_jobs import SnapshotJobs
from tests.simulation.devices import StepExecutor
from tests.simulation.world import World
from tests.support.memory_snapshots import MemorySnapshots
from tests.unit.node.small_cluster import WAL, SmallCluster, SmallNode

if TYPE_CHECKING:
    from collections.abc import Callable

BOUND = 6 * WAL.segment_bytes


class Nobody:
    """Implements `Waiter`."""

    def on_result(self, result: Result) -> None:
        assert result[0] == 0

    def on_not_leader(self, leader: NodeId) -> None:
        raise AssertionError("a group of one replica leads")

    def on_unknown(self) -> None:
        raise AssertionError("a group of one replica leads")


class Keeper:
    """One node with partitions of one replica each, and its compaction. Implements ReplicaHost."""

    can_rebuild = False
    has_checkpoints = False
    has_peers = False
    level = NEWEST

    def __init__(
        self, partitions: int = 2, *, log_bytes_max: int = BOUND, free_bytes: int | None = None
    ) -> None:
        self.cluster = SmallCluster(owners=(1,) * partitions, nodes=(1,), limits=Limits())
        self.node: SmallNode = self.cluster.nodes[1]
        self.executor = StepExecutor()
        self.callbacks: list[Callable[[], None]] = []
        self.failures: list[BaseException] = []
        self.states = 0
        self.reopened: list[int] = []
        self.replaced: list[int] = []
        self.reopen_error: Exception | None = None
        self.checkpoint_executor = StepExecutor()
        self.checkpointing = CheckpointScheduler(
            self.node.partitions,
            self.checkpoints_of,
            clock=self.cluster.clock,
            executor=self.checkpoint_executor,
            call_soon_threadsafe=self.callbacks.append,
            on_failure=self.failures.append,
        )
        jobs = SnapshotJobs(
            clock=self.cluster.clock,
            executor=self.executor,
            call_soon_threadsafe=self.callbacks.append,
            on_failure=self.failures.append,
        )
        self.installer = SnapshotInstaller(
            wal=self.node.wal,
            partitions=self.node.partitions,
            host=self,
            checkpointing=self.checkpointing,
            clock=self.cluster.clock,
            jobs=jobs,
            request_turn=self.node.request_turn,
            has_peers=lambda _: self.has_peers,
        )
        self.stopped_logs = StoppedLogs(
            self.node.wal, self.checkpointing.index_of, self.node.request_turn, lambda: self.level
        )
        self.compaction = Compaction(
            wal=self.node.wal,
            partitions=self.node.partitions,
            host=self,
            checkpointing=self.checkpointing,
            clock=self.cluster.clock,
            jobs=jobs,
            request_turn=self.node.request_turn,
            start_install=self.installer.start_job,
            move_stopped=self.stopped_logs.move,
            log_bytes_max=log_bytes_max,
            free_bytes=lambda: free_bytes,
        )
        self.rng = Random(1)

    def checkpoints_of(self, partition: int):
        store = self.node.partitions[partition].replica.backing
        return store.checkpoints if self.has_checkpoints else None

    def is_replaceable(self, partition: int) -> bool:
        return self.has_checkpoints and self.has_peers

    def state_bytes(self) -> int:
        return self.states

    def reopen_from_snapshot(self, partition: int) -> None:
        self.reopened.append(partition)
        if self.reopen_error is not None:
            raise self.reopen_error

    def replace(self, partition: int) -> None:
        self.replaced.append(partition)

    def snapshots(self, partition: int) -> MemorySnapshots:
        snapshots = self.node.partitions[partition].snapshots
        assert isinstance(snapshots, MemorySnapshots)
        return snapshots

    def base(self, partition: int) -> int:
        return self.node.wal.group(partition).base_index

    @property
    def log_bytes(self) -> int:
        return self.node.wal.bytes_in_use

    def write(self, nbytes: int, *partitions: int) -> None:
        """So many bytes of commands for each partition, one entry each 8 KiB."""
        for _ in range(nbytes >> 13):
            for number in partitions:
                value = self.rng.randbytes(8 << 10)
                command = (PUT, 0, 0, 0, b"ns", b"key", value, 0, 0, None)
                partition = self.node.partitions[number]
                partition.submit(command, len(value), Nobody())
                self.node.turns.request(partition)
            self.cluster.tick()

    def look(self) -> None:
        """The timer of a node, but no turn: nothing is synced."""
        self.cluster.clock.advance(0.1)
        self.checkpointing.tick()
        self.installer.tick()
        self.compaction.tick()
        while self.callbacks:
            self.callbacks.pop(0)()

    def tick(self, rounds: int = 20) -> None:
        """As a node does: looks, does what there is, turns."""
        for _ in range(rounds):
            self.look()
            self.executor.run_next()
            self.cluster.tick()


def run(world: World, rounds: int = 60, nodes: tuple[NodeId, ...] = (1, 2, 3)) -> None:
    for _ in range(rounds):
        world.clock.now += 0.02
        for node_id in nodes:
            world.nodes[node_id].tick()
            world.nodes[node_id].run_callbacks()
        for a, b in world.links:
            if b in nodes:
                world.deliver(a, b, 1000)
        for node_id in nodes:
            world.nodes[node_id].run_callbacks()


def leader_of(world: World) -> NodeId:
    (leader,) = (n for n, node in world.nodes.items() if node.alive and node.group.is_ready)
    return leader


def write(world: World, count: int, nodes: tuple[NodeId, ...] = (1, 2)) -> None:
    node = world.nodes[leader_of(world)]
    for number in range(count):
        command = (PUT, 0, 0, 0, b"ns", b"%d" % (number % 5), b"x" * 50, 0, 0, None)
        node.partition.submit(command, 100, Nobody())
        node.turns.request(node.partition)
        run(world, 2, nodes)
