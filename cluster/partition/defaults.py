"""Default callbacks of a partition, used until a node sets its own."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.partition.partition import Partition
    from cluster.primitives.kv.notifier import Batch
    from cluster.raft.types import NodeId
    from cluster.state.commands import Command, Result
    from cluster.storage.snapshots import IncomingSnapshot


def ignore_snapshot(_partition: int, _incoming: IncomingSnapshot) -> None:
    """Drops a received snapshot."""


def _refuse_nothing(_partition: Partition, _command: Command) -> Result | None:
    return None


refuse_nothing: Callable[[Partition, Command], Result | None] = _refuse_nothing
"""Allows every command that this version knows."""


def ignore_leader_change(_partition: int, _leader: NodeId) -> None:
    """Ignores a change of leader."""


def drop_events(_batches: list[Batch], _lost: int) -> None:
    """Sends no keyspace notifications."""
