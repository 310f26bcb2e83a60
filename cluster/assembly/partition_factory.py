"""Makes the partitions of a node from its data."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING

from cluster.partition.partition import Partition
from cluster.partition.transactions import TransactionBudget
from cluster.raft.election_log import ElectionEventLogger
from cluster.raft.group import RaftGroup
from cluster.storage.missing_store import PlaceholderStore
from cluster.util.byte_budget import ByteBudget
from cluster.util.memory_budget import MemoryBudget

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.config.limits import Limits
    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.partition.snapshot_transfer import TransferConfig
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import GroupConfig, NodeId


class PartitionFactory:
    """It has the budgets and the election log that all partitions of the node share."""

    def __init__(
        self,
        topology: Topology,
        data: NodeStorage,
        devices: NodeEnvironment,
        *,
        limits: Limits,
        node_heartbeats: NodeHeartbeats,
        group_config: GroupConfig,
        transfer_config: TransferConfig | None,
        compares_history: Callable[[NodeId], bool],
    ) -> None:
        self._compares_history = compares_history
        self._topology = topology
        self._data = data
        self._devices = devices
        self._limits = limits
        self._node_heartbeats = node_heartbeats
        self._group_config = group_config
        self._transfer_config = transfer_config
        self._transaction_budget = TransactionBudget()
        self.commands_budget = ByteBudget(limits.calls_bytes_max)
        self.memory = MemoryBudget(limits.answers_bytes_max)
        self.election_log = ElectionEventLogger(devices.clock)

    def make(self, number: int) -> Partition:
        """Creates a replica from its log and stored state."""
        data, devices = self._data, self._devices
        log, replica = data.wal.group(number), data.replicas[number]
        store = replica.backing
        damage = store.damage if isinstance(store, PlaceholderStore) else None
        group = RaftGroup(
            replace(
                self._group_config,
                group_id=number,
                replicas=self._topology.founding_groups[number],
                replica_number=data.directory.replica_numbers[number],
            ),
            wal=data.wal,
            log=log,
            clock=devices.clock,
            # Raft draws a timeout with every message, so avoid a system call for each.
            rng=Random(devices.rng.getrandbits(64)),
            applied_index=replica.applied_index if damage is None else log.base_index,
            has_capacity=devices.network.has_capacity,
            configuration=replica.configuration,
            note_level=data.can_note_level,
            node_heartbeats=self._node_heartbeats,
            election_log=self.election_log,
            term_starts=replica.term_starts,
            compares_history=self._compares_history,
        )
        partition = Partition(
            number,
            group=group,
            log=log,
            replica=replica,
            snapshots=data.snapshots[number],
            clock=devices.clock,
            limits=self._limits,
            has_capacity=devices.network.has_capacity,
            transfer_config=self._transfer_config,
            byte_budget=self.commands_budget,
            transaction_budget=self._transaction_budget,
            memory=self.memory,
        )
        if damage is not None:
            group.members.named_from = 0  # It is stopped, and no new copy.
            partition.stop_damaged(damage)
        elif replica.damage_at_start:
            partition.stop_damaged(replica.damage_at_start)
        return partition
