"""Replaces a damaged or differing state by a peer's snapshot, which it reads as a backup does.

The replica keeps its id, votes and log, so to Raft it has only been stopped for a while. Its files
stay until the snapshot is complete, synced and verified, unless `space_freeing` needs their space.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.partition.status import ReplicaStatus, StopCause
from cluster.repair import rules
from cluster.repair.state_quarantine import mark, read_mark, set_aside, unmark
from cluster.storage.files import SyncFailed
from cluster.storage.snapshots import SnapshotInfo
from flo.wire.messages.backup import SnapshotRead, SnapshotTake
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.backup.node_calls import BackupRpcClient
    from cluster.backup.service import BackupDependencies
    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.repair.installer import SnapshotInstaller
    from cluster.routing.calls import Outcome
    from cluster.storage.snapshots import IncomingSnapshot

logger = logging.getLogger("flo.snapshot")

_ANSWER_S: Final = 10.0
_POLL_S: Final = 0.02
_HAND_OVER_S: Final = 1.0
_STORE_S: Final = 3.0
"""The longest time for which a rejected replica continues after that, to store its changes."""
_REFUSED_MAX_S: Final = 5.0
_NO_SPACE_S: Final = 60.0
"""The pause while the last snapshot would still not fit. The next one may be smaller."""
_FORGET_S: Final = 3600.0
_RETRY_S: Final = 1.0
_BACKOFF_MAX_S: Final = 300.0
_PIECES_IN_FLIGHT: Final = 8
_REFUSALS_MAX: Final = 3
_IN_REPAIR: Final = (ReplicaStatus.DAMAGED, ReplicaStatus.AWAITING_COPY, ReplicaStatus.REBUILDING)


@dataclass(slots=True)
class _RepairAttempts:
    next_at: float
    copies: int = 0
    refusals: int = 0


class _SnapshotDownload:
    """One attempt to get a snapshot. If the source lags, this replica's log has the rest."""

    def __init__(self, partition: Partition, node: NodeId, calls: BackupRpcClient) -> None:
        self.partition = partition
        self.node = node
        self.incoming: IncomingSnapshot | None = None
        self.problem = ""
        self._calls = calls
        self._least = max(partition.group.commit_index, partition.group.applied_index, 1)
        self._least = max(self._least, partition.group.base_index)
        self._next = self._piece_bytes = self._refusals = 0
        self._in_flight = 1  # Until the source is checked.
        self._ask_at = 0.0

    def checked(self, problem: str) -> None:
        self._in_flight, self.problem = 0, self.problem or problem

    def go_on(self) -> None:
        if self._in_flight or self._calls.now() < self._ask_at:
            return
        if self.incoming is None:
            self._ask_at = self._calls.now() + _POLL_S
            request = SnapshotTake(self.node, self.partition.partition_id, self._least)
            self._ask(request, self._offered)
        else:
            self._next = self.incoming.received
            self._read(self.incoming)

    def cancel(self) -> None:
        self.problem = self.problem or "cancelled"
        if self.incoming is not None:
            self.incoming.discard()

    def _offered(self, fields: tuple[Any, ...]) -> None:
        applied, index, term, size, digest = fields
        number, needed = self.partition.partition_id, max(self.partition.group.base_index, 1)
        self._least = min(self._least, applied)
        if applied < needed:
            self.problem = (
                f"the peer's state ends with entry {applied}, but this node's log begins after "
                f"entry {needed}"
            )
        elif index >= self._least:
            logger.info("partition %d: copying the state of node %d", number, self.node)
            info = SnapshotInfo(index, term, size, digest)
            self.incoming = self.partition.snapshots.receive(info)

    def _read(self, incoming: IncomingSnapshot) -> None:
        """The first piece tells the size of the others."""
        for _ in range((_PIECES_IN_FLIGHT if self._piece_bytes else 1) - self._in_flight):
            offset, info = self._next, incoming.info
            if offset < info.size:
                self._next += self._piece_bytes
                request = SnapshotRead(self.node, self.partition.partition_id, info.digest, offset)
                self._ask(request, partial(self._received, incoming, offset))

    def _received(self, incoming: IncomingSnapshot, offset: int, fields: tuple[Any, ...]) -> None:
        data: bytes = fields[0]
        if not data:
            self.problem = "the download of the peer's snapshot ended before it was complete"
        elif offset == incoming.received:  # After a gap, `go_on` asks again.
            incoming.write(data)
            self._piece_bytes, self._refusals = len(data), 0
            self._next = max(self._next, incoming.received)
            self._read(incoming)

    def _ask(self, request: SnapshotTake | SnapshotRead, then: Callable[[Any], None]) -> None:
        self._in_flight += 1
        at, code = (self.node, self.partition.partition_id), OP_OF_REQUEST[type(request)].code
        self._calls.ask(at, code, tuple(request), _ANSWER_S, partial(self._answered, then))

    def _answered(self, then: Callable[[Any], None], outcome: Outcome) -> None:
        self._in_flight -= 1
        if self.problem or self.partition.status is not ReplicaStatus.AWAITING_COPY:
            return
        if not isinstance(outcome, Refusal):
            try:
                then(cast("Any", outcome)[1:])
            except OSError as error:
                self.problem = str(error)
        elif self.incoming is None or outcome.reason != Reason.SHARD_BUSY:
            self.problem = outcome.message
        elif self._calls.now() >= self._ask_at:
            self._refusals, self._ask_at = self._refusals + 1, self._calls.now() + _RETRY_S
            if self._refusals >= _REFUSALS_MAX:
                self.problem = outcome.message


@dataclass(slots=True)
class _DivergedReplica:
    """A state that a comparison has rejected."""

    partition: Partition
    sources: tuple[NodeId, ...]
    why: str
    differs: bool
    """Its rows may verify, so nothing but a mark would keep a restart from serving them."""
    stops_at: float = 0.0
    index: int = 0
    """An entry that the file must have when it is set aside."""
    is_recorded: bool = False


def _any_source(_node: NodeId, _number: int, done: Callable[[str], None]) -> None:
    done("")


class ReplicaRepairer:
    """Copies a state for one replica at a time. Call `tick` after that of `installer`."""

    def __init__(
        self,
        topology: Topology,
        parts: BackupDependencies,
        calls: BackupRpcClient,
        node_heartbeats: NodeHeartbeats,
        data_dir: Path,
        *,
        installer: SnapshotInstaller,
    ) -> None:
        self._topology = topology
        self._groups = parts.groups
        self._installer = installer
        self._request_turn = parts.request_turn
        self._calls = calls
        self._node_heartbeats = node_heartbeats
        self._data_dir = data_dir
        self._download: _SnapshotDownload | None = None
        self.check_source: Callable[[NodeId, int, Callable[[str], None]], None] = _any_source
        """See `RollbackRecovery.check_source`."""
        self._attempts: dict[int, _RepairAttempts] = {}
        self._rejected: dict[int, _DivergedReplica] = {}
        for number, partition in self._groups.items():
            sources = read_mark(data_dir, number)
            if sources is not None and self.has_peers(number):
                why = (
                    "the replica's rows differed from those of the majority before the node "
                    "restarted"
                )
                self._rejected[number] = _DivergedReplica(
                    partition, sources, why, True, is_recorded=True
                )
                self._stop_rejected(number)

    @property
    def has_work(self) -> bool:
        return self._download is not None or bool(self._rejected)

    def has_peers(self, number: int) -> bool:
        return bool(self._topology.peers_of(number))

    def progress_of(self, partition: Partition) -> str:
        """Empty unless the replica is being repaired."""
        download, number = self._download, partition.partition_id
        if download is not None and download.partition is partition and download.incoming:
            percent = 100 * download.incoming.received // max(download.incoming.info.size, 1)
            return f"{percent} % copied from node {download.node}"
        if number in self._rejected and self._rejected[number].partition is partition:
            return self._rejected[number].why
        return (partition.stop_reason or "") if partition.status in _IN_REPAIR else ""

    def replace(
        self, partition: Partition, sources: tuple[NodeId, ...], why: str, *, differs: bool
    ) -> None:
        """Sets a state aside, and replaces it by that of one of `sources`."""
        number, group = partition.partition_id, partition.group
        if partition.is_stopped or number in self._rejected:
            return
        rejected = self._rejected[number] = _DivergedReplica(partition, sources, why, differs)
        rejected.stops_at = self._calls.now()
        rejected.index = partition.replica.applied_index if differs else 0
        if any(group.transfer_leadership(node) for node in sources):
            rejected.stops_at += _HAND_OVER_S
            self._request_turn(number)
        self._stop_rejected(number)

    def tick(self) -> None:
        for number in list(self._rejected):
            self._stop_rejected(number)
        for number, partition in self._groups.items():
            if partition.status is ReplicaStatus.AWAITING_COPY and self._download is None:
                self._begin(number, partition)
        if self._download is not None:
            self._go_on(self._download)

    def stop(self) -> None:
        if self._download is not None:
            self._download.cancel()
            self._download = None

    def _stop_rejected(self, number: int) -> None:
        """Stops the replica once it is stored and another leads; forgets it once it is replaced."""
        rejected = self._rejected[number]
        partition, group = rejected.partition, rejected.partition.group
        if self._groups.get(number) is not partition:
            del self._rejected[number]
            unmark(self._data_dir, number)
            return
        is_handled = partition.status in (ReplicaStatus.AWAITING_COPY, ReplicaStatus.CLOSED)
        if is_handled or self._installer.installs(number):
            return
        has_successor = bool(group.leader) and not group.is_leader
        if (has_successor or self._calls.now() >= rejected.stops_at) and self._store(rejected):
            logger.error("partition %d: replacing this replica: %s", number, rejected.why)
            partition.transition(
                ReplicaStatus.AWAITING_COPY,
                StopCause(f"A replica comparison found: {rejected.why}"),
                damage="" if rejected.differs else rejected.why,
            )
            self._request_turn(number)
            self._record(number)

    def _store(self, rejected: _DivergedReplica) -> bool:
        """False while the file lacks the rejected rows, or has only a part of a store."""
        partition, replica = rejected.partition, rejected.partition.replica

        def is_stored() -> bool:
            return replica.flushed_index >= rejected.index and replica.sliced is None

        if not is_stored():
            partition.flush()
            self._request_turn(partition.partition_id)
        is_late = self._calls.now() >= rejected.stops_at + _STORE_S
        return is_stored() or is_late or partition.disk_full or partition.is_stopped

    def _record(self, number: int) -> bool:
        """False while a rejected state is not set aside."""
        rejected = self._rejected.get(number)
        if rejected is not None and not rejected.is_recorded:
            try:
                set_aside(self._data_dir, number)
                if rejected.differs:
                    mark(self._data_dir, number, rejected.sources)
            except (OSError, SyncFailed) as error:
                logger.error(
                    "partition %d: cannot move the divergent state file aside yet: %s",
                    number,
                    error,
                )
                return False
            rejected.is_recorded = True
        return True

    def _sources(self, number: int) -> list[NodeId]:
        peers, rejected = self._topology.peers_of(number), self._rejected.get(number)
        alive = [node for node in peers if self._node_heartbeats.is_alive(node)]
        return rules.copy_sources(
            peers,
            alive=alive,
            leaders=[node for node in alive if number in self._node_heartbeats.peers[node].leads],
            agreed=() if rejected is None else rejected.sources,
            differs=rejected is not None and rejected.differs,
        )

    def _begin(self, number: int, partition: Partition) -> None:
        now, attempts = self._calls.now(), self._attempts.get(number)
        if attempts is None or now > attempts.next_at + _FORGET_S:
            attempts = self._attempts[number] = _RepairAttempts(now)
        sources = self._sources(number)
        if not sources or now < attempts.next_at or self._installer.receives(number):
            return
        if partition.snapshots.lacking_bytes() and now < attempts.next_at + _NO_SPACE_S:
            return
        if self._record(number):
            node = sources[(attempts.copies + attempts.refusals) % len(sources)]
            self._download = _SnapshotDownload(partition, node, self._calls)
            self.check_source(node, number, self._download.checked)
        else:
            attempts.next_at = now + _REFUSED_MAX_S

    def _go_on(self, download: _SnapshotDownload) -> None:
        number, incoming = download.partition.partition_id, download.incoming
        if download.partition.status is not ReplicaStatus.AWAITING_COPY:  # It was deleted.
            self.stop()
        elif download.problem:
            logger.error(
                "partition %d: cannot copy the state of node %d yet: %s",
                *(number, download.node, download.problem),
            )
            download.cancel()
            self._end(download)
        elif incoming is None or incoming.received < incoming.info.size:
            download.go_on()
        else:
            self._installer.snapshot_received(number, incoming)
            self._end(download)

    def _end(self, download: _SnapshotDownload) -> None:
        """Backs off also after a success: the disk may damage the new state too."""
        attempts = self._attempts[download.partition.partition_id]
        if download.incoming is None and download.partition.snapshots.lacking_bytes():
            pause_s = _POLL_S  # The source is not at fault, and stays the first choice.
        elif download.incoming is None:
            pause_s = min(_POLL_S * (1 << min(attempts.refusals, 16)), _REFUSED_MAX_S)
            attempts.refusals += 1
        else:
            pause_s = min(_RETRY_S * (1 << min(attempts.copies, 16)), _BACKOFF_MAX_S)
            attempts.copies += 1
        attempts.next_at = self._calls.now() + pause_s
        self._download = None
