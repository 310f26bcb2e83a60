"""What the directory of a stopped node has of one partition."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cluster.control.directory_files import state_folder
from cluster.control.topology import CONTROL
from cluster.partition.replica import Replica
from cluster.raft.configuration import FOUNDING, ReplicaId, decode_configuration
from cluster.repair.state_quarantine import read_mark
from cluster.restore.node_files import NodeFiles
from cluster.restore.replay import BATCH_BYTES, check_snapshot
from cluster.restore.states import ScratchPartitionStores
from cluster.state.errors import CorruptState
from cluster.storage.checkpoint_file import has_checkpoint
from cluster.storage.records import RaftLogEntry
from cluster.storage.trust import killed_by
from cluster.storage.wal import Wal
from cluster.storage.wal_errors import WalDamaged
from flo._backup.files import BackupError, DamagedError, quiet, verified_blocks
from flo._util.system import read_boot_id

_UNFINISHED = "has not finished receiving its replica"


class OfflineReplicaReader:
    """Raises BackupError, as its methods do for what they cannot read."""

    def __init__(self, node: NodeFiles, wal: Wal, number: int) -> None:
        self.node = node
        self.number = number
        log = self._log = wal.group(number)
        try:
            self._snapshot = node.snapshot(number)
        except OSError as error:
            raise BackupError(node.trouble(error)) from error
        self.base, self.last, self.term = log.base_index, log.last_index, log.last_term
        self.committed = log.hard_state.commit
        """The last entry that is known to be committed."""
        index, term, _ = self._snapshot or (0, 0, None)
        if index > self.base and log.term_at(index) != term:
            # The node ended after it had received this snapshot, before its log was set to it.
            self.base, self.last, self.term = index, index, term
        self.end = self.last
        """The last entry to restore."""
        founding = node.founding
        is_alone = (len(founding.zones) if number == CONTROL else founding.replication) == 1
        is_alone = is_alone and not node.has_changed and not log.configurations
        self.committed = self.last if is_alone else max(self.committed, index)
        self._is_alone = is_alone
        self._own = ReplicaId(node.node_id, node.held.numbers[number])
        if self.last <= 1:  # Every log begins with an entry that no leader wrote.
            is_new = self._own.number != FOUNDING
            why = _UNFINISHED if is_new else "has never heard from a leader"
            raise BackupError(f"{node.path} {why}")

    def lacks_what(self, other: "OfflineReplicaReader") -> bool:
        """Whether `other` has a committed entry that is not here, however late the term is."""
        index = other.committed
        return index > self.base and self._term_at(index) != other._term_at(index)

    def begin(self, states: ScratchPartitionStores) -> Replica:
        """Adds a state that the log continues. Raises what `ScratchPartitionStores.add` raises."""
        replica = self._first_state(states)
        # A new replica is complete once it has the entry that names it.
        known = [decode_configuration(each.data[1:]) for each in self._log.configurations]
        is_named = any(
            each and each.names_ancestor(self._own) for each in (replica.configuration, *known)
        )
        if not is_named and not self._own.descends_from(ReplicaId(self._own.node, FOUNDING)):
            raise BackupError(f"{self.node.path} {_UNFINISHED}")
        return replica

    def _first_state(self, states: ScratchPartitionStores) -> Replica:
        """The node's own state is the last choice: it has no digest, and in a snapshot of a volume
        it may be torn although it has the present boot id, unless it has a checkpoint."""
        if read_mark(self.node.path, self.number) is not None:  # Its snapshot may be as wrong.
            if self.base:
                raise BackupError(f"{self.node.path} has a state that differs from the majority's")
            return states.add(self.number)
        lack = f"{self.node.path} lacks the snapshot of entry {self.base:,} or a later one"
        too_late = f"{self.node.path} has no state from before entry {self.end + 1}"
        if self._snapshot is not None and self._snapshot[0] > self.end:
            lack = too_late
        elif self._snapshot is not None and self._snapshot[0] >= self.base:
            try:
                for _ in verified_blocks(self._snapshot[2]):
                    continue
                check_snapshot(self._snapshot[2], quiet)
            except DamagedError as error:
                lack = str(error)
            else:
                return states.add(self.number, self._snapshot[2])
        if not self.base:
            return states.add(self.number)
        own = self._trusted_state()
        if own is not None:
            try:
                replica = states.add(self.number, own, check=True)
                if self.base <= replica.applied_index <= self.end:
                    return replica
                if replica.applied_index > self.end:
                    if self._is_alone and self.end == self.last:
                        return replica  # The log has lost its end, and nothing has more.
                    lack = too_late
            except CorruptState as damage:
                lack = lack if self._snapshot else f"{own} is damaged: {damage}"
        folder = state_folder(self.node.path, self.number)
        if killed_by(folder) and self._snapshot is None:
            lack = (
                f"the node died while it opened {folder}; to use that state anyway, delete the "
                "file `opening` there"
            )
        raise BackupError(lack)

    def batches(self, after: int, last: int) -> Iterator[list[RaftLogEntry]]:
        while after < last:
            try:
                entries = self._log.entries(after + 1, last + 1, BATCH_BYTES)
            except (WalDamaged, OSError) as error:
                raise BackupError(self.node.trouble(error)) from error
            yield entries
            after = entries[-1].index

    def _term_at(self, index: int) -> int | None:
        if index >= self.last:
            return self.term if index == self.last else None
        return self._log.term_at(index)

    def _trusted_state(self) -> Path | None:
        folder = state_folder(self.node.path, self.number)
        with suppress(OSError, ValueError):
            is_synced = has_checkpoint(folder) or (folder / "clean").exists()
            is_trusted = is_synced or (folder / "boot").read_text() == read_boot_id()
            if is_trusted and not killed_by(folder):
                (folder / "data.mdb").open("rb").close()
                return folder / "data.mdb"
        return None
