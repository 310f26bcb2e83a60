"""What routing uses of this node's replicas. `Partition` implements it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.partition.reads import CancellableResultWaiter, Waiter
    from cluster.partition.waiting import BlockedCalls
    from cluster.raft.membership import Membership
    from cluster.raft.types import NodeId
    from cluster.state.commands import Command
    from cluster.state.store import ReadTransaction


class LocalRaftGroup(Protocol):
    """The part of `RaftGroup` that routing uses."""

    @property
    def members(self) -> Membership: ...

    @property
    def is_leader(self) -> bool: ...

    @property
    def is_ready(self) -> bool: ...

    @property
    def accepts_proposals(self) -> bool: ...

    @property
    def leader(self) -> NodeId: ...

    @property
    def last_index(self) -> int: ...

    @property
    def applied_index(self) -> int: ...

    def counts(self, peer: NodeId) -> bool: ...

    def applied_index_of(self, peer: NodeId) -> int: ...

    def transfer_leadership(self, peer: NodeId) -> bool: ...

    def peer_connected(self, peer: NodeId) -> None: ...

    def peer_disconnected(self, peer: NodeId) -> None: ...


class LocalTransactions(Protocol):
    """The part of `OpenTransactions` that routing uses."""

    def __len__(self) -> int: ...

    def pause_begins(self, until: float) -> None: ...


class LocalPartition(Protocol):
    """The part of `Partition` that routing uses."""

    takes_part: bool

    @property
    def group(self) -> LocalRaftGroup: ...

    @property
    def transactions(self) -> LocalTransactions: ...

    @property
    def waiting(self) -> BlockedCalls: ...

    @property
    def is_stopped(self) -> bool: ...

    @property
    def level(self) -> int: ...

    @property
    def serves(self) -> bool: ...

    @property
    def leads_long_work(self) -> bool: ...

    @property
    def disk_full(self) -> bool: ...

    @property
    def log_full(self) -> bool: ...

    @property
    def log_too_long(self) -> bool: ...

    @property
    def is_copied(self) -> bool: ...

    @property
    def partition_id(self) -> int: ...

    def submit(self, command: Command, size: int, waiter: Waiter) -> None: ...

    def withdraw(self, waiter: Waiter) -> bool: ...

    def abandon(self, waiter: Waiter) -> bool: ...

    def long_work_cause(self) -> tuple[Waiter, int] | None: ...

    def read(self, code: int, args: Sequence[object], waiter: Waiter) -> None: ...

    def read_stale(self, code: int, args: Sequence[object], waiter: Waiter) -> None: ...

    def read_applied(self, read: Callable[[ReadTransaction], bool]) -> bool | None: ...

    def transact(
        self,
        code: int,
        triple: tuple[int, int, int],
        args: Sequence[object],
        waiter: CancellableResultWaiter,
    ) -> None: ...

    def step(self, sender: NodeId, message: list[object]) -> bool: ...

    def tick(self) -> bool: ...
