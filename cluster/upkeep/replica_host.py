"""The interface through which compaction and repair reach the states of a node."""

from typing import Protocol


class ReplicaHost(Protocol):
    """The interface through which maintenance tasks query, replace and reopen the state stores of a
    node's replicas."""

    @property
    def can_rebuild(self) -> bool:
        """Whether a damaged state can be rebuilt from the log alone, without a snapshot; see
        `reopen_from_snapshot`."""
        ...

    def is_replaceable(self, partition: int) -> bool:
        """Whether a state has checkpoints, and a peer's copy can replace it after damage. Other
        states keep a snapshot."""
        ...

    def state_bytes(self) -> int:
        """Size of the live data of all partitions."""
        ...

    def reopen_from_snapshot(self, partition: int) -> None:
        """Replaces a state by the newest snapshot, or by an empty state if the log is complete.
        Blocks; the partition is stopped meanwhile."""
        ...

    def replace(self, partition: int) -> None:
        """Replaces a stopped replica by a new one; called on the event loop."""
        ...
