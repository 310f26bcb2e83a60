"""Assembles a node from its parts, in the same way for the product, the simulation and tests.

The devices and the node's data, which differ between them, are passed in.
"""

from __future__ import annotations

import logging
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from cluster.assembly.compact_calls import CompactionRequestHandler
from cluster.assembly.members import MembershipServices
from cluster.assembly.partition_factory import PartitionFactory
from cluster.assembly.status import NodeDescription
from cluster.backup.service import BackupService
from cluster.comparison.participant import ComparisonResponder
from cluster.comparison.service import ComparisonService
from cluster.control.devices import MessageFlusher
from cluster.control.keyring import Keyring
from cluster.control.topology import CONTROL
from cluster.control.upgrade import UpgradeCoordinator
from cluster.gate.admission import AdmissionControl
from cluster.levels import ACCESS, CHECKPOINTS, LARGE_REDIS, LEVELS
from cluster.membership.leadership import LeaderBalancer
from cluster.partition.alarm import WakeupTimer
from cluster.partition.cluster_usage import ClusterUsage
from cluster.partition.outbox_relay import OutboxRelay
from cluster.partition.space_admission import DiskBudget
from cluster.partition.status import ReplicaStatus
from cluster.partition.storing import MACHINE_BYTES, StateFlushScheduler
from cluster.partition.ticking import Ticker
from cluster.partition.turn import WalSyncAndSendLoop
from cluster.primitives.runs.posts import POSTED
from cluster.raft.types import GroupConfig
from cluster.repair.installer import SnapshotInstaller
from cluster.repair.peer_copy import ReplicaRepairer
from cluster.repair.space_freeing import RepairSpaceFreer
from cluster.repair.stopped_logs import StoppedLogs
from cluster.routing.cursor_cache import CursorCache
from cluster.routing.dispatch import Dispatcher
from cluster.routing.forwarding import CallForwarder
from cluster.routing.notifications import KeyspaceEventPublisher
from cluster.services.access import ApiKeySync, gate_of
from cluster.services.access_calls import ApiKeyCalls
from cluster.services.router import Router
from cluster.services.scan_cursors import ScanCursors
from cluster.services.usage_reports import UsageReports
from cluster.storage.files import DiskFailed, free_bytes, is_disk_failure
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.wal_errors import WalFailed
from cluster.upkeep.checkpointing import CheckpointScheduler
from cluster.upkeep.clocks import ClockSkewMonitor
from cluster.upkeep.compaction import Compaction
from cluster.upkeep.idle_detector import IdleDetector
from cluster.upkeep.metering import UsageScanScheduler
from cluster.upkeep.reclaiming import SpaceReclaimer
from cluster.upkeep.reserve import DiskReserve
from cluster.upkeep.snapshot_jobs import SnapshotJobs
from cluster.util.clock import PauseDetector
from flo._version import full_version
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.config.node import NodeConfig
    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.levels import Level
    from cluster.membership.peer_handler import NodePeerHandler
    from cluster.partition.partition import Partition
    from cluster.partition.snapshot_transfer import TransferConfig
    from cluster.raft.types import NodeId
    from cluster.services.access import ControlPartitionData

logger = logging.getLogger("flo.node")

TICK_S = 0.02
IDLE_TICK_S = 0.08
"""Interval while no partition needs ticks: short enough for node heartbeats."""
_OPEN_AGAIN_S = 5.0
_UNSTORED_SHARES = 16
"""Unstored changes get one of so many shares of the memory budget at most."""


class NodeAssembly:
    """A node without its sockets. Call `tick` often; it calls `on_failure` if the node has to stop.

    Without `control` it has no control partition and no keys. `group_config` and `transfer_config`
    let tests provoke rare cases.
    """

    def __init__(
        self,
        config: NodeConfig,
        topology: Topology,
        data: NodeStorage,
        devices: NodeEnvironment,
        handler: NodePeerHandler,
        *,
        on_failure: Callable[[BaseException], None],
        group_config: GroupConfig | None = None,
        transfer_config: TransferConfig | None = None,
        levels: Sequence[Level] = LEVELS,
        keyring: Keyring | None = None,
        control: ControlPartitionData | None = None,
    ) -> None:
        """Raises InvariantBrokenError if the data of a partition is inconsistent."""
        self._config = config
        self._topology = topology
        self._data = data
        self._devices = devices
        self._handler = handler
        self.timing, self.duplicates = handler.timing, handler.duplicates
        self.identities = handler.identities
        self._on_failure = on_failure
        group_config = group_config or GroupConfig(0, config.node_id, (config.node_id,))
        self._maker = PartitionFactory(
            topology,
            data,
            devices,
            limits=config.limits,
            node_heartbeats=handler.node_heartbeats,
            group_config=group_config.with_timeout(config.election_timeout_s),
            transfer_config=transfer_config,
            compares_history=handler.compares_history,
        )
        self.election_log = self._maker.election_log
        self._clock = devices.clock
        self._pauses = PauseDetector(devices.clock, pause_s=IDLE_TICK_S + 4 * TICK_S)
        self._control = control
        self._open_control_at = 0.0
        self.groups: dict[int, Partition] = {}
        """All replicas of this node."""
        self.partitions: dict[int, Partition] = {}
        """Those that clients and operators see: all but the control partition."""
        self.access: ApiKeySync | None = None
        self._assemble(levels)
        self._route(self._serve(), keyring or Keyring())
        self.members.serve(self.router)
        self.backups = BackupService(topology, data, devices, self)
        calls, node_heartbeats = self.backups.calls, handler.node_heartbeats
        self.repairs = ReplicaRepairer(
            topology, self, calls, node_heartbeats, config.data_dir, installer=self.installer
        )
        participant = ComparisonResponder(self.groups, calls, self.repairs, devices)
        self.comparisons = ComparisonService(
            topology, self, calls, participant, node_heartbeats, installer=self.installer
        )
        CompactionRequestHandler(
            topology, self.partitions, self.reclaiming, self.backups.calls, self.router
        )

    def _assemble(self, levels: Sequence[Level]) -> None:
        """Creates the partitions and their background work."""
        config, data, devices, clock = self._config, self._data, self._devices, self._clock
        self.turns = WalSyncAndSendLoop(
            wal=data.wal,
            network=devices.network,
            clock=clock,
            call_soon=devices.call_soon,
            call_soon_threadsafe=devices.call_soon_threadsafe,
            on_failure=self._on_failure,
            executor=devices.executor,
            timing=self.timing,
        )
        self._assemble_upkeep()
        self._ticking = Ticker(
            self.groups, self._handler.node_heartbeats, self.turns, devices.network, clock
        )
        self.idle_detector = IdleDetector(clock)
        self.usage = ClusterUsage(self._topology.partition_count)
        self.metering = UsageScanScheduler(self.partitions, clock)
        self.upgrade = UpgradeCoordinator(
            config.node_id,
            self._topology.document.nodes,
            self.groups,
            clock,
            self.request_turn,
            note_level=data.directory.note_level,
            wait_s=config.level_wait_s,
            bootstrap_level=data.directory.bootstrap_level,
            levels=levels,
        )
        for number in data.replicas:
            self._add(number)
        self.clocks = ClockSkewMonitor(config.node_id, self.partitions, clock, self._handler.clocks)
        self.leadership = LeaderBalancer(
            config.node_id,
            self.groups,
            devices.network,
            clock,
            self.request_turn,
            timing=self.timing,
        )
        self.leadership.full = self.disk_budget.full
        self.reclaiming = SpaceReclaimer(
            self.partitions,
            self.compaction,
            clock,
            self.leadership.hand_over,
            partial(free_bytes, config.data_dir),
            installer=self.installer,
        )

    def _assemble_upkeep(self) -> None:
        config, data, devices, clock = self._config, self._data, self._devices, self._clock
        self.disk_budget = DiskBudget()
        self.reserve: DiskReserve | None = None
        share = config.limits.memory_bytes_max // _UNSTORED_SHARES
        self.storing = StateFlushScheduler(
            self.groups, clock, min(share, MACHINE_BYTES // config.member_count)
        )
        self.turns.after_turn = self.storing.after_turn
        self.checkpointing = CheckpointScheduler(
            self.groups,
            data.checkpoints_of,
            clock=clock,
            executor=devices.checkpoint_executor or devices.snapshot_executor,
            call_soon_threadsafe=devices.call_soon_threadsafe,
            on_failure=self._on_failure,
            member_count=config.member_count,
        )
        self.space_freer: RepairSpaceFreer | None = None
        jobs = self._jobs = SnapshotJobs(
            clock=clock,
            executor=devices.snapshot_executor,
            call_soon_threadsafe=devices.call_soon_threadsafe,
            on_failure=self._on_failure,
        )
        self.installer = SnapshotInstaller(
            wal=data.wal,
            partitions=self.groups,
            host=self,
            checkpointing=self.checkpointing,
            clock=clock,
            jobs=jobs,
            request_turn=self.request_turn,
            has_peers=lambda number: bool(self._topology.peers_of(number)),
        )
        self._stopped_logs = StoppedLogs(
            data.wal, self.checkpointing.index_of, self.request_turn, lambda: data.directory.level
        )
        self.compaction = Compaction(
            wal=data.wal,
            partitions=self.groups,
            host=self,
            checkpointing=self.checkpointing,
            clock=clock,
            jobs=jobs,
            request_turn=self.request_turn,
            start_install=self.installer.start_job,
            move_stopped=self._stopped_logs.move,
            log_bytes_max=config.limits.log_bytes_max,
            free_bytes=partial(free_bytes, config.data_dir),
            member_count=config.member_count,
        )

    def _serve(self) -> AdmissionControl:
        """Creates what runs requests, for this node's clients and for other nodes."""
        config, devices = self._config, self._devices
        admission = AdmissionControl(
            config.limits, gate_of(config, devices.clock), self._maker.memory
        )
        self.forwarding = CallForwarder(
            devices.network,
            self.groups,
            flush_soon=MessageFlusher(devices).flush_soon,
            request_turn=self.request_turn,
            token=devices.rng.getrandbits(63),
        )
        self.dispatcher = Dispatcher(
            topology=self._topology,
            partitions=self.groups,
            forwarding=self.forwarding,
            clock=devices.clock,
            rng=devices.rng,
            limits=config.limits,
            admission=admission,
            request_timeout_ms=config.request_timeout_ms,
            request_turn=self.request_turn,
        )
        self.dispatcher.deadline_extension.on_sign = self._handler.node_heartbeats.expect_pauses
        admission.large_redis.level = self._highest_level
        admission.large_redis.memory_bytes = config.limits.memory_bytes_max * config.member_count
        self.outbox_relay = OutboxRelay(
            self.partitions, self.dispatcher, devices.clock, config.limits.batch_bytes_max
        )
        calls = self._handler.calls
        self._usage_reports = UsageReports(self.usage, self.partitions, calls, self.dispatcher)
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
            bootstrap_level=self._data.directory.bootstrap_level,
        )
        return admission

    def _highest_level(self) -> int:
        """The level of the cluster, even if a replica here is behind. Where none can tell, the
        nodes' releases do, and the leader has the last word."""
        data, levels = self._data, [each.replica.level for each in self.partitions.values()]
        if not levels and self.upgrade.lacking(LARGE_REDIS) is None:
            levels = [LARGE_REDIS]
        return max([data.directory.level, data.directory.bootstrap_level(), *levels])

    def _route(self, admission: AdmissionControl, keyring: Keyring) -> None:
        """Lets messages of other nodes and requests of clients in."""
        config, devices = self._config, self._devices
        for partition in self.groups.values():
            self._connect(partition)
        keys: ApiKeyCalls | None = None
        if self._control is not None:
            self.access = ApiKeySync(
                admission.gate,
                self._control,
                devices,
                groups=self.groups,
                dispatcher=self.dispatcher,
                peers=self._topology.peer_addresses(),
            )
            keys = ApiKeyCalls(self.access, self.dispatcher, config.node_id, self.want_control)
            self.dispatcher.on_tick.append(keys.tick)
        self.members = MembershipServices(
            self._topology,
            self._data,
            devices,
            self,
            handler=self._handler,
            audit=None if keys is None else keys.audit,
            zone=config.own_zone,
            machine=config.machine,
            on_failure=self._on_failure,
        )
        self.broadcast = self._handler.broadcast
        self.broadcast.devices = devices
        self.dispatcher.on_tick.append(self.broadcast.tick)
        self._handler.calls.devices = devices
        self.dispatcher.on_tick.append(self._handler.calls.tick)
        self._handler.attach(
            partitions=self.groups,
            forwarding=self.forwarding,
            dispatcher=self.dispatcher,
            request_turn=self.request_turn,
            upgrade=self.upgrade,
            call_soon=devices.call_soon,
            access=self.access,
            on_control=self._join_control,
        )
        self.cursors = CursorCache(config.node_id, devices.rng, self._handler.calls)
        self.router = Router(
            self.dispatcher,
            partition_count=self._topology.partition_count,
            cursors=ScanCursors(self.cursors),
            describe=self.describe,
            rng=devices.rng,
            limits=config.limits,
            admission=admission,
            keyring=keyring,
            disk=devices.executor,
            keys=keys,
        )

    def _add(self, number: int) -> Partition:
        partition = self.groups[number] = self._maker.make(number)
        partition.replica.progress.on_step = self._ticking.keep_alive
        partition.replica.on_part = self._handler.node_heartbeats.expect_pauses
        partition.applying.pace = self.storing.pace
        if number != CONTROL:
            self.partitions[number] = partition
            partition.space.budget = self.disk_budget
            partition.space.usage, partition.space.number = self.usage, partition.partition_id
        return partition

    def want_control(self) -> Refusal | None:
        """For the first key or change of members, which does not wait for `level_wait`."""
        if CONTROL not in self.groups and self._data.directory.level < ACCESS:
            lacking = self.upgrade.lacking(ACCESS)
            if lacking is not None:
                return Refusal(Reason.UNKNOWN_OP, Ran.NO, lacking)
        self._join_control()
        return None

    def _join_control(self) -> None:
        """Opens a founder's replica of the control partition, unless it is open."""
        now = self._clock.monotonic()
        if CONTROL in self.groups or self._control is None or now < self._open_control_at:
            return
        if not self._data.directory.is_founder:
            return  # `ReplicaManager` creates it.
        try:
            self._control.open_control()
            partition = self._add(CONTROL)
        except (DataDirectoryError, DiskFailed, WalFailed) as error:
            if isinstance(error, WalFailed) or is_disk_failure(error):
                self._open_control_at = inf
                self._on_failure(error)
                return
            self._open_control_at = now + _OPEN_AGAIN_S
            logger.error("this node has no replica of the control partition yet: %s", error)
            return
        self._begin(partition)
        self._handler.find_who_takes_part()
        partition.tick()

    def _connect(self, partition: Partition) -> None:
        """Sets the callbacks of a partition."""
        partition.on_leader = self._leader_changed
        partition.refuse_new = self.upgrade.refuse_new
        partition.on_snapshot = self.installer.snapshot_received
        if partition.partition_id != CONTROL:
            look = partial(self.outbox_relay.deliver_from, partition.partition_id)
            partition.waiting.watchers[POSTED] = look
            KeyspaceEventPublisher(self._handler.broadcast, self._config.redis_databases).connect(
                partition
            )
        if self._devices.call_later is not None:
            WakeupTimer(partition, self.turns, self._devices.call_later)

    def _leader_changed(self, partition: int, leader: NodeId) -> None:
        if leader == self._config.node_id:
            self.upgrade.look_at(self.groups[partition])
            self.members.reconfiguration.hurry()
        self.dispatcher.leader_changed(partition, leader)
        if partition != CONTROL:
            self.outbox_relay.deliver_from(partition)

    # --- ReplicaHost, for compaction and repair ---

    @property
    def can_rebuild(self) -> bool:
        return self._data.can_rebuild

    def is_replaceable(self, partition: int) -> bool:
        topology = self._topology
        if self._data.directory.level < CHECKPOINTS:
            return False
        # A growing cluster has the plan before the replicas. Two voters are a step of every growth
        # and replacement, and change nothing.
        least = 3 if self.groups[partition].snapshots.is_kept else 2
        has_grown = len(topology.configurations[partition].voters) >= least
        return has_grown and topology.document.can_spare_replica(partition)

    def state_bytes(self) -> int:
        return self._data.state_bytes()

    def reopen_from_snapshot(self, partition: int) -> None:
        self._data.reopen_from_snapshot(partition)

    def replace(self, partition: int) -> None:
        retired = self.groups[partition]
        new = self._add(partition)
        new.takes_part = retired.takes_part
        new.commands_applied, before = retired.commands_applied, retired.replica
        was_intact = retired.status is ReplicaStatus.INSTALLING
        if was_intact and before.applied_index >= new.replica.applied_index:
            # After a compaction, watches continue where they are.
            new.replica.recent.inherit(before.recent)
        self._begin(new)

    def _begin(self, new: Partition) -> None:
        self._connect(new)
        for peer in self._handler.linked:
            new.group.peer_connected(peer)
        self.turns.request(new)

    # --- Host, for hosting ---

    def is_busy_with(self, number: int) -> bool:
        return self.compaction.uses(number)

    def begin_replica(self, number: int) -> None:
        self._begin(self._add(number))
        self._handler.find_who_takes_part()

    def end_replica(self, number: int) -> None:
        self.compaction.forget(number)
        self.installer.forget(number)
        self._stopped_logs.forget(number)
        self.partitions.pop(number, None)
        self.turns.request(self.groups.pop(number))  # The turn syncs the end of its log.
        self._handler.find_who_takes_part()

    # --- running ---

    def keep_reserve(self) -> None:
        """Begins to watch the free space; simulations have no disk to measure."""
        reports, wal = self._handler.reports, self._data.wal
        self.reserve = DiskReserve(self._config, self, wal, reports, clock=self._clock)
        self.reserve.check()
        self.space_freer = RepairSpaceFreer(
            self._topology,
            self,
            self.backups.calls,
            self._data,
            self._config.data_dir,
            installer=self.installer,
            jobs=self._jobs,
        )

    @property
    def waiting_bytes(self) -> int:
        """Of the commands that leaders here have admitted, and not yet applied."""
        return self._maker.commands_budget.taken + self._maker.commands_budget.large_taken

    def request_turn(self, partition: int) -> None:
        """Notes that a partition has work; the next turn does it."""
        found = self.groups.get(partition)
        if found is not None:
            self.turns.request(found)

    @property
    def is_idle(self) -> bool:
        """True if no partition needs the next tick, and no call."""
        has_work = self.dispatcher.has_parked or self.repairs.has_work or self.storing.is_behind
        return self._ticking.is_idle and not has_work

    def tick(self) -> None:
        """Runs timers; call it every `TICK_S`, or `IDLE_TICK_S` while idle."""
        self._ticking.node_heartbeat()
        self._handler.inbox.tick()
        self.election_log.tick()
        if self._pauses.noticed():
            return
        if self._lacks_control:
            self._join_control()
        if self.access is not None:
            self.access.tick()
        self._ticking.tick()
        self.dispatcher.note_silent(self._handler.node_heartbeats.silent())
        self.dispatcher.tick()
        self.outbox_relay.tick()
        self.backups.tick()
        self.comparisons.tick()
        self.leadership.tick(disk_is_stuck=self.turns.disk_is_stuck)
        self.clocks.tick()
        try:
            self.members.tick()
            self.upgrade.tick()
            has_work = self.compaction.has_work or self.installer.has_work or self.storing.is_behind
            has_work = has_work or bool(self.reclaiming.left) or self.repairs.has_work
            self.idle_detector.tick(self.turns.count, has_work=has_work or self.metering.has_work)
            if not self.idle_detector.spares_tick:
                self.storing.tick()
                self.metering.tick()
                self._usage_reports.tick()
                self.reclaiming.tick()
                self.checkpointing.tick()
                self.installer.tick()
                if self.space_freer is not None:
                    self.space_freer.tick()
                self.compaction.tick()
                self._stopped_logs.ask_for_copies(self._handler.node_heartbeats)
                self.repairs.tick()
            if self.reserve is not None:
                self.reserve.tick(is_idle=self.idle_detector.spares_tick)
        except Exception as error:
            # After a failed sync or a bug, the content of the store is uncertain.
            self._on_failure(error)

    @property
    def _lacks_control(self) -> bool:
        is_due = self._control is not None and self._data.directory.level >= ACCESS
        return is_due and CONTROL not in self.groups
