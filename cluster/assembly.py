"""Assembles a node from its parts, in the same way for the product, the simulation and tests.

The devices and the node's data, which differ between them, are passed in.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING, NamedTuple, Protocol

from cluster.clock import Pauses
from cluster.control.keyring import Keyring
from cluster.control.upgrade import Upgrade
from cluster.describe import NodeDescription
from cluster.gate.admission import Admission
from cluster.gate.gate import Gate
from cluster.levels import LEVELS
from cluster.partition.alarm import Alarm
from cluster.partition.partition import Partition
from cluster.partition.postman import Postman
from cluster.partition.storing import Storing
from cluster.partition.transactions import Budget
from cluster.partition.turn import Turns
from cluster.primitives.runs.posts import POSTED
from cluster.raft.group import RaftGroup
from cluster.raft.learning import Learner
from cluster.raft.types import GroupConfig
from cluster.room import Room
from cluster.routing.dispatch import Dispatcher
from cluster.routing.forwarding import Forwarding
from cluster.routing.leadership import Leadership
from cluster.routing.router import Router
from cluster.routing.scan_cursors import ScanCursors
from cluster.storage.sealed_files import DataDirectoryError
from cluster.upkeep.clocks import ClockWatch
from cluster.upkeep.compaction import Compaction
from flo._version import full_version

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from concurrent.futures import Executor

    from cluster.clock import Clock
    from cluster.config import NodeConfig
    from cluster.control.data_directory import DataDirectory
    from cluster.control.topology import Topology
    from cluster.levels import Level
    from cluster.partition.replica import Replica
    from cluster.partition.snapshot_transfer import TransferConfig
    from cluster.raft.types import NodeId
    from cluster.routing.peer_handler import NodePeerHandler
    from cluster.storage.snapshots import Snapshots
    from cluster.storage.wal import Wal

logger = logging.getLogger("flo.node")

TICK_S = 0.02
IDLE_TICK_S = 0.06
"""Interval while no partition needs ticks: short enough for heartbeats and to notice missing
nodes."""
_ARRIVAL_BITS = 61
_FINISH_AGAIN_S = 5.0
"""Delay before retrying to record the end of a repair on disk."""


class Network(Protocol):
    def connected(self, node_id: NodeId) -> bool: ...

    def has_room(self, node_id: NodeId) -> bool: ...

    def send(self, node_id: NodeId, message: list[object]) -> bool: ...

    def send_packed(self, node_id: NodeId, packed: bytes) -> bool: ...

    def flush(self) -> None: ...


class Devices(NamedTuple):
    """The clock, network and threads that a node uses."""

    # Quoted, since mypyc would look for these names in this module.
    clock: "Clock"  # noqa: UP037
    rng: Random
    network: Network
    executor: "Executor"  # noqa: UP037
    """Syncs the log."""
    snapshot_executor: "Executor"  # noqa: UP037
    """Writes snapshots. It is separate, as these take long and would delay syncs."""
    call_soon: Callable[[Callable[[], None]], object]
    call_soon_threadsafe: Callable[[Callable[[], None]], object]
    call_later: Callable[[float, Callable[[], None]], object] | None = None
    """Without it, timers run only with ticks."""


class Data(Protocol):
    """The stored data of a node; see `cluster.data.NodeData`."""

    @property
    def directory(self) -> DataDirectory: ...

    @property
    def wal(self) -> Wal: ...

    @property
    def replicas(self) -> Mapping[int, Replica]: ...

    @property
    def snapshots(self) -> Mapping[int, Snapshots]: ...

    @property
    def is_new(self) -> bool:
        """True if the data directory was empty at this start."""
        ...

    @property
    def can_rebuild(self) -> bool: ...

    def state_bytes(self) -> int: ...

    def reopen_from_snapshot(self, number: int) -> None: ...

    def can_note_level(self, level: int) -> bool: ...


class Assembly:
    """A node without its sockets. Call `tick` often; it calls `on_failure` if the node has to stop.

    `group_config` and `transfer_config` let tests provoke rare cases.
    """

    def __init__(
        self,
        config: NodeConfig,
        topology: Topology,
        data: Data,
        devices: Devices,
        handler: NodePeerHandler,
        *,
        on_failure: Callable[[BaseException], None],
        group_config: GroupConfig | None = None,
        transfer_config: TransferConfig | None = None,
        levels: Sequence[Level] = LEVELS,
        keyring: Keyring | None = None,
    ) -> None:
        """Raises InvariantBrokenError if the data of a partition is inconsistent."""
        self._config = config
        self._topology = topology
        self._data = data
        self._devices = devices
        self._handler = handler
        self._on_failure = on_failure
        self._group_config = group_config or GroupConfig(0, config.node_id, (config.node_id,))
        self._transfer_config = transfer_config
        self._clock = devices.clock
        self._finish_repair_at = 0.0
        self._flush_scheduled = False
        self._transaction_budget = Budget()
        self._commands_room = Room(config.limits.calls_bytes_max)
        self._pauses = Pauses(devices.clock, pause_s=IDLE_TICK_S + 4 * TICK_S)
        self.partitions: dict[int, Partition] = {}
        self._assemble(levels)
        self._serve(keyring or Keyring())

    def _assemble(self, levels: Sequence[Level]) -> None:
        """Creates the partitions and their background work."""
        config, data, devices, clock = self._config, self._data, self._devices, self._clock
        self.turns = Turns(
            wal=data.wal,
            network=devices.network,
            clock=clock,
            call_soon=devices.call_soon,
            call_soon_threadsafe=devices.call_soon_threadsafe,
            on_failure=self._on_failure,
            executor=devices.executor,
        )
        self.compaction = Compaction(
            wal=data.wal,
            partitions=self.partitions,
            host=self,
            clock=clock,
            executor=devices.snapshot_executor,
            call_soon_threadsafe=devices.call_soon_threadsafe,
            request_turn=self.request_turn,
            on_failure=self._on_failure,
            log_bytes_max=config.limits.log_bytes_max,
        )
        self.storing = Storing(self.partitions, clock)
        self.upgrade = Upgrade(
            config.node_id,
            [each.node_id for each in self._topology.members],
            self.partitions,
            clock,
            self.request_turn,
            note_level=data.directory.note_level,
            wait_s=config.level_wait_s,
            is_new_cluster=data.is_new,
            levels=levels,
        )
        for number in data.replicas:
            self.partitions[number] = self._partition(number)
        self.clocks = ClockWatch(config.node_id, self.partitions, clock, self._handler.clocks)
        self.leadership = Leadership(
            config.node_id, self.partitions, devices.network, clock, self.request_turn
        )

    def _serve(self, keyring: Keyring) -> None:
        """Creates what runs requests, for this node's clients and for other nodes."""
        config, devices = self._config, self._devices
        gate = Gate(
            is_required=config.access == "required",
            secret=config.secret,
            networks=config.trusted_networks,
            clock=devices.clock,
        )
        admission = Admission(config.limits, gate)
        self.forwarding = Forwarding(
            devices.network,
            self.partitions,
            flush_soon=self._flush_soon,
            request_turn=self.request_turn,
        )
        self.dispatcher = Dispatcher(
            topology=self._topology,
            partitions=self.partitions,
            forwarding=self.forwarding,
            clock=devices.clock,
            rng=devices.rng,
            limits=config.limits,
            admission=admission,
            request_timeout_ms=config.request_timeout_ms,
            request_turn=self.request_turn,
        )
        self.postman = Postman(
            self.partitions, self.dispatcher, devices.clock, config.limits.batch_bytes_max
        )
        self.describe = NodeDescription(
            topology=self._topology,
            partitions=self.partitions,
            dispatcher=self.dispatcher,
            network=devices.network,
            takes_part=self._handler.may_take_part,
            reports=self._handler.reports,
            clocks=self.clocks,
            version=full_version(),
            pending_upgrade=self.upgrade.pending,
        )
        for partition in self.partitions.values():
            self._connect(partition)
        self._handler.attach(
            partitions=self.partitions,
            forwarding=self.forwarding,
            dispatcher=self.dispatcher,
            request_turn=self.request_turn,
            upgrade=self.upgrade,
        )
        self.router = Router(
            self.dispatcher,
            partition_count=self._topology.partition_count,
            cursors=ScanCursors(config.node_id, devices.clock, devices.rng),
            describe=self.describe,
            rng=devices.rng,
            limits=config.limits,
            admission=admission,
            keyring=keyring,
            disk=devices.executor,
        )

    def _partition(self, number: int) -> Partition:
        """Creates a replica from its log and stored state."""
        data, devices = self._data, self._devices
        log, replica = data.wal.group(number), data.replicas[number]
        group = RaftGroup(
            replace(self._group_config, group_id=number, replicas=self._topology.replicas[number]),
            wal=data.wal,
            log=log,
            clock=devices.clock,
            # Raft draws a timeout with every message, so avoid a system call for each.
            rng=Random(devices.rng.getrandbits(64)),
            applied_index=replica.applied_index,
            has_room=devices.network.has_room,
            learner=self._learner(number),
            note_level=data.can_note_level,
        )
        return Partition(
            number,
            group=group,
            log=log,
            replica=replica,
            snapshots=data.snapshots[number],
            clock=devices.clock,
            limits=self._config.limits,
            has_room=devices.network.has_room,
            transfer_config=self._transfer_config,
            room=self._commands_room,
            transaction_budget=self._transaction_budget,
        )

    def _learner(self, number: int) -> Learner | None:
        """Returns a learner while the partition is under repair; the old one if a snapshot replaced
        the replica."""
        if number not in self._data.directory.repairing:
            return None
        retired = self.partitions.get(number)
        known = retired.group.learner if retired is not None else None
        return known or Learner(self._devices.rng.getrandbits(_ARRIVAL_BITS))

    def _connect(self, partition: Partition) -> None:
        """Sets the callbacks of a partition."""
        partition.on_leader = self._leader_changed
        partition.refuse_new = self.upgrade.refuse_new
        partition.on_snapshot = self.compaction.snapshot_received
        partition.on_learned = self._learned
        partition.waiting.watchers[POSTED] = partial(self.postman.look_at, partition.partition_id)
        if self._devices.call_later is not None:
            Alarm(partition, self.turns, self._devices.call_later)

    def _leader_changed(self, partition: int, leader: NodeId) -> None:
        if leader == self._config.node_id:
            self.upgrade.look_at(self.partitions[partition])
        self.dispatcher.leader_changed(partition, leader)
        self.postman.look_at(partition)

    def _learned(self, partition: Partition) -> None:
        now = self._clock.monotonic()
        if now < self._finish_repair_at:
            return
        try:
            self._data.directory.finish_repair(partition.partition_id)
        except DataDirectoryError as error:
            self._finish_repair_at = now + _FINISH_AGAIN_S
            logger.error("partition %d is not repaired yet: %s", partition.partition_id, error)
            return
        partition.group.end_learning()
        logger.debug("partition %d is repaired: it votes again", partition.partition_id)

    # --- ReplicaHost, for compaction ---

    @property
    def can_rebuild(self) -> bool:
        return self._data.can_rebuild

    def state_bytes(self) -> int:
        return self._data.state_bytes()

    def reopen_from_snapshot(self, partition: int) -> None:
        self._data.reopen_from_snapshot(partition)

    def replace(self, partition: int) -> None:
        retired = self.partitions[partition]
        new = self.partitions[partition] = self._partition(partition)
        new.takes_part = retired.takes_part
        self._connect(new)
        for peer in new.group.config.peers:
            if self._devices.network.connected(peer):
                new.group.peer_connected(peer)
        self.turns.request(new)

    # --- running ---

    def request_turn(self, partition: int) -> None:
        """Notes that a partition has work; a turn runs before the event loop polls again."""
        self.turns.request(self.partitions[partition])

    @property
    def is_idle(self) -> bool:
        """True if no partition needs the next tick."""
        return all(map(self._waits_for_nothing, self.partitions.values()))

    def tick(self) -> None:
        """Runs timers; call it every `TICK_S`, or `IDLE_TICK_S` while idle."""
        if self._pauses.noticed():
            return
        for number, partition in self.partitions.items():
            if self._handler.may_take_part(number):
                partition.tick()
                self.turns.request(partition)
        self.dispatcher.tick()
        self.postman.tick()
        self.leadership.tick(disk_is_stuck=self.turns.disk_is_stuck)
        self.clocks.tick()
        try:
            self.upgrade.tick()
            self.storing.tick()
            self.compaction.tick()
        except Exception as error:
            # After a failed sync or a bug, the content of the store is uncertain.
            self._on_failure(error)

    def _waits_for_nothing(self, partition: Partition) -> bool:
        if partition.broken:
            return True
        leader = partition.group.leader
        # Without a reachable leader, an election is due soon.
        in_sight = leader == self._config.node_id or self._devices.network.connected(leader)
        return in_sight and partition.is_idle

    def _flush_soon(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._devices.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_scheduled = False
        self._devices.network.flush()
