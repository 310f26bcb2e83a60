"""What a node is assembled from, and what differs between the product, the simulation and tests."""

from __future__ import annotations

from random import Random  # noqa: TC003  # mypyc needs it
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from concurrent.futures import Executor

    from cluster.control.data_directory import DataDirectory
    from cluster.partition.replica import Replica
    from cluster.raft.types import NodeId
    from cluster.storage.checkpoints import Checkpoints
    from cluster.storage.snapshots import Snapshots
    from cluster.storage.wal import Wal
    from cluster.util.clock import Clock


class PeerTransport(Protocol):
    def connected(self, node_id: NodeId) -> bool: ...

    def has_capacity(self, node_id: NodeId) -> bool: ...

    def send(self, node_id: NodeId, message: list[object]) -> bool: ...

    def send_large(self, node_id: NodeId, message: list[object], nbytes: int) -> bool: ...

    def send_packed(self, node_id: NodeId, packed: bytes) -> bool: ...

    def flush(self) -> None: ...


class NodeEnvironment(NamedTuple):
    """The clock, network and threads that a node uses."""

    # Quoted, since mypyc would look for these names in this module.
    clock: "Clock"  # noqa: UP037
    rng: Random
    network: PeerTransport
    executor: "Executor"  # noqa: UP037
    """Syncs the log."""
    snapshot_executor: "Executor"  # noqa: UP037
    """Writes snapshots. It is separate, as these take long and would delay syncs."""
    call_soon: Callable[[Callable[[], None]], object]
    call_soon_threadsafe: Callable[[Callable[[], None]], object]
    call_later: Callable[[float, Callable[[], None]], object] | None = None
    """Without it, timers run only with ticks."""
    checkpoint_executor: "Executor | None" = None  # noqa: UP037
    """Syncs states. Without it, they wait for snapshots."""


class MessageFlusher:
    """Writes queued messages before the event loop polls again, once for many."""

    def __init__(self, devices: NodeEnvironment) -> None:
        self._devices = devices
        self._is_scheduled = False

    def flush_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._devices.call_soon(self._flush)

    def _flush(self) -> None:
        self._is_scheduled = False
        self._devices.network.flush()


class NodeStorage(Protocol):
    """The stored data of a node; see `cluster.assembly.data.OpenNodeStorage`."""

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

    def checkpoints_of(self, number: int) -> Checkpoints | None:
        """None below the level of checkpoints, and for a state that is not open."""
        ...

    def reopen_from_snapshot(self, number: int) -> None: ...

    def delete_state(self, number: int) -> None:
        """Deletes the state file and the snapshot of a stopped replica. A start treats that as
        damage. Blocks. Raises OSError."""
        ...

    def create_replica(self, number: int, replica_number: int) -> None:
        """Adds an empty replica, whose log is empty on disk, and at last records its id in the
        directory. Blocks. Raises OSError, DataDirectoryError and DiskFailed."""
        ...

    def detach_replica(self, number: int) -> Callable[[], None]:
        """Forgets a replica; returns a function that deletes its files, and blocks."""
        ...

    def can_note_level(self, level: int) -> bool: ...
