"""The data directory of a node: its identity, the peers it knows, and the level it needs.

Two files, each replaced as a whole (`cluster/storage/sealed_files.py`):

- `founding.json`: this node's id and incarnation, the bootstrap configuration, and the level that a
  program must know to open the directory (`cluster/levels.py`);
- `peers.json`: the incarnation first seen of every other node, and whether it accepted ours.

Both also record the levels that the nodes knew at the bootstrap (`DataDirectory.bootstrap_level`).

Once members have changed, it has two more:

- `replicas.json`: the id of each replica that it holds (`local_replicas.py`);
- `members.json`: the last document of members, so that a start finds the other nodes.

`peers.json` is created first, so a directory with a `founding.json` always has both. Both have a
checksum. For damaged files, see `spare_files.py` and `cluster/assembly/lost_log.py`.
"""

import secrets
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Lock
from typing import NotRequired, TypedDict, cast

from cluster.control import local_replicas
from cluster.control.bootstrap_config import (
    BootstrapConfig,
    BootstrapParameters,
    FoundingMismatch,
    check_founding,
    found_cluster,
    listed,
)
from cluster.control.directory_files import (
    FOUNDING_FILE,
    IDENTITY_FILE,
    MEMBERS_FILE,
    PEERS_FILE,
    DirectoryOwner,
    check_empty,
    create_directory,
    forget_join,
    founding_of,
    identity_content,
    lock_directory,
    read_founding_file,
    read_identity,
    read_local_replicas,
    read_members,
    unlock_directory,
    write_founding,
)
from cluster.control.directory_files import read_founding as read_founding
from cluster.control.document import CONTROL, MembershipDocument
from cluster.control.spare_files import SPARES, update_spare
from cluster.levels import ACCESS, FIRST, MEMBERS, NEWEST, TERM_IDS
from cluster.raft.configuration import RENEWED_BITS
from cluster.storage.sealed_files import (
    DataDirectoryError,
    Fsync,
    read_sealed,
    sync_directory,
    write_sealed,
)
from flo._util.system import sync_file


class IncarnationMismatch(DataDirectoryError):
    """A known node has another data directory than when it was first seen."""


class _PeerRecord(TypedDict):
    incarnation: str
    generation: int
    met: bool
    unsure: NotRequired[bool]
    """It knew the id of the cluster no better than this node."""
    level: NotRequired[int]
    """The level of the oldest release that it was seen with, if the bootstrap is recorded."""


class DataDirectory:
    """A node's persistent identity, locked against other processes until `close`.

    Everything that a method records is synced when it returns.
    """

    founding: BootstrapConfig
    node_id: int
    incarnation: str
    """128 random bits in hex, created with the directory."""
    generation: int
    """0, or the unix time in milliseconds when a release before 0.12.0 created the directory to
    repair a lost disk. A higher generation replaces a lower one."""
    identity = ""
    """The random identity of its cluster (`cluster/membership/cluster_identity.py`), if known."""
    held: local_replicas.LocalReplicas
    document: MembershipDocument | None = None
    """The last one that was stored."""
    level = FIRST
    """The level that a program must know to open the directory; no partition here is above it."""
    _own_bootstrap_level = 0
    """The newest level that this node knew at its bootstrap; 0 if that was not recorded."""
    _peers: dict[str, _PeerRecord]
    _has_spares = False

    def __init__(
        self,
        path: Path,
        node_id: int,
        parameters: BootstrapParameters | None,
        *,
        fsync: Fsync = sync_file,
    ) -> None:
        """Opens or creates the directory; without `parameters` it must exist.

        Raises DataDirectoryError, FoundingMismatch, or PlacementError.
        """
        self.path = path
        self.node_id = node_id
        self._fsync = fsync
        self._level_lock = Lock()
        self._held_lock = Lock()
        self._has_holdings = False
        if parameters is not None and node_id not in parameters.zones:
            raise FoundingMismatch(
                f"node id {node_id} is not one of the cluster's node ids "
                f"{listed(parameters.zones)}: give the node the id it has in the member list"
            )
        create_directory(path, fsync)
        self.lock = lock_directory(path)
        try:
            if parameters is None or (path / FOUNDING_FILE).exists():
                self._load(parameters)
            else:
                self._create(parameters)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Unlocks the directory."""
        unlock_directory(self.lock)

    def keep_spares(self) -> None:
        """Keeps the copies of `spare_files.py` up to date from now on."""
        self._has_spares = True
        for name in SPARES:
            update_spare(self.path, name)

    @property
    def is_new(self) -> bool:
        """Whether it has met no node yet that confirms the id of the cluster."""
        is_unconfirmed = all(each.get("unsure", False) for each in self._peers.values())
        return self.is_founder and is_unconfirmed and self.document is None

    @property
    def is_untried(self) -> bool:
        """Whether it is a founder that nothing tells from an emptied one: those that have accepted
        it may be emptied too, and are too few to let it vote."""
        if not self.is_founder or self.document is not None:
            return False
        own = [nodes for nodes in self.founding.replicas if self.node_id in nodes]
        return not any(self.may_vote(nodes) for nodes in [*own, tuple(self.founding.zones)])

    @property
    def precedes_identity(self) -> bool:
        """Whether it may have acknowledged writes before its new cluster had an identity, as
        partitions do that start while some founders are absent."""
        is_recent = self._own_bootstrap_level >= TERM_IDS and len(self.founding.zones) > 1
        return not self.identity and is_recent and self.is_founder and not self.is_untried

    @property
    def is_founder(self) -> bool:
        """False if it has joined, or replaces a lost directory."""
        return self.held.is_founder

    @property
    def replica_numbers(self) -> Mapping[int, int]:
        """By partition, the number of the replica that it holds."""
        return self.held.numbers

    @property
    def open_partitions(self) -> list[int]:
        """Those whose replicas a start opens."""
        return [at for at in self.held.numbers if at != CONTROL or self.level >= ACCESS]

    def incarnations(self) -> list[tuple[int, int, str]]:
        """Node id, generation and incarnation of this directory, and of the known peers."""
        peers = [
            (int(at), row["generation"], row["incarnation"]) for at, row in self._peers.items()
        ]
        return sorted([(self.node_id, self.generation, self.incarnation), *peers])

    def record_bootstrap(self, level: int) -> None:
        """Records that this node, which knows `level`, bootstraps a cluster, unless it has met
        another node. Call it only if no partition here has had a leader. Raises
        DataDirectoryError."""
        if self.is_new and not self._peers and level != self._own_bootstrap_level:
            with self._level_lock:
                self._own_bootstrap_level = level
                self._write_founding(self.level)

    def bootstrap_level(self) -> int:
        """The level at which the cluster starts: the newest that all its initial nodes knew at the
        bootstrap. It is 0 if this directory has no record of that.

        A node with a replaced disk records a bootstrap too, but the others refuse it. So the result
        is the first level until all of them have accepted this directory.
        """
        if not self.is_founder:
            return 0
        levels = [self._own_bootstrap_level]
        levels += [peer.get("level", 0) for peer in self._peers.values()]
        if sum(peer["met"] for peer in self._peers.values()) < len(self.founding.zones) - 1:
            levels.append(FIRST)
        return min(levels)

    def adopt_cluster_id(self, cluster_id: str) -> None:
        """Replaces the id of a new directory; synced when this returns. Raises
        DataDirectoryError."""
        with self._level_lock:
            former = self.founding
            self.founding = replace(former, cluster_id=cluster_id)
            try:
                self._write_founding(self.level)
            except DataDirectoryError:
                self.founding = former
                raise
            self.identity = ""

    def set_identity(self, identity: str) -> None:
        """Raises DataDirectoryError, and then keeps the former one."""
        content = identity_content(identity, self.founding, is_founder=self.is_founder)
        self._write(IDENTITY_FILE, content)
        self.identity = identity

    def remember_peer(
        self,
        node_id: int,
        incarnation: str,
        generation: int = 0,
        is_unsure: bool = False,
        *,
        level: int = 0,
    ) -> None:
        """Records the incarnation of a node; synced when this returns.

        Only the first incarnation, or one of a higher generation, may hold the bootstrap replicas
        of the node. Raises IncarnationMismatch for another one, and DataDirectoryError when the
        record cannot be stored. Unless the node `is_unsure`, it confirms the id of the cluster.
        `level` is the newest that its program knows.
        """
        known = self._peers.get(str(node_id))
        if known is None or generation > known["generation"]:
            # If the peer had accepted us before its disk was lost, this still counts, so `may_vote`
            # stays true.
            met = known is not None and known["met"]
            record: _PeerRecord = {
                "incarnation": incarnation,
                "generation": generation,
                "met": met,
            }
            if self._own_bootstrap_level and not generation:
                record["level"] = level
            self._store_peer(node_id, {**record, "unsure": True} if is_unsure else record)
        elif known["incarnation"] != incarnation:
            raise IncarnationMismatch(
                f"node {node_id} came back with an empty or different data directory (known "
                f"incarnation {known['incarnation'][:8]}, now {incarnation[:8]}); it has lost its "
                "votes and acknowledged writes. Start it with its previous data directory, or "
                "with an empty one: it then copies its replicas from the other nodes"
            )
        else:
            record = known.copy()
            if known.get("unsure") and not is_unsure:
                record["unsure"] = False
            if level < known.get("level", 0):
                record["level"] = level
            if record != known:
                self._store_peer(node_id, record)

    def note_level(self, level: int) -> None:
        """Makes `level` the one that programs must know to open the directory; synced when this
        returns.

        Call it before any data of that level is stored; callable from any thread. Raises
        DataDirectoryError.
        """
        with self._level_lock:
            if level > self.level:
                self._write_founding(level)
                self.level = level

    def set_replica(self, partition: int, number: int | None) -> None:
        """Records a new replica, or with None the end of one. Raises DataDirectoryError."""
        with self._held_lock:
            numbers = {at: each for at, each in self.held.numbers.items() if at != partition}
            if number is not None:
                numbers[partition] = number
            if numbers != self.held.numbers:
                self._hold(self.held._replace(numbers=numbers))

    def succeed(self) -> None:
        """Gives up all bootstrap replicas, and forgets the peers: one that has accepted this
        directory as a founder may be emptied too. Raises DataDirectoryError."""
        if self.identity and len(self.founding.zones) == 1:
            self.set_identity("")  # It has drawn that alone.
        with self._held_lock:
            if self._peers:
                self._write(PEERS_FILE, {})
                self._peers = {}
            self._hold(local_replicas.LocalReplicas({}, is_founder=False))

    def renew_replicas(self, partitions: Iterable[int]) -> None:
        """Gives replicas that have forgotten entries new ids. Raises DataDirectoryError."""
        if self.identity:
            self.set_identity(self.identity)  # The form of earlier releases would become invalid.
        with self._held_lock:
            numbers = dict(self.held.numbers)
            for at in numbers.keys() & partitions:
                numbers[at] ^= 1 + secrets.randbelow((1 << RENEWED_BITS) - 1)
            self._hold(self.held._replace(numbers=numbers, is_founder=False))

    def renew_identity(self) -> None:
        """Makes an outdated directory a later one of its node, of which no peer expects a vote or
        an entry. It keeps its data. Raises DataDirectoryError."""
        self.renew_replicas(self.held.numbers)
        with self._level_lock:
            self.incarnation = secrets.token_hex(16)
            self._write_founding(self.level)

    def mark_removed(self) -> None:
        """Records that the cluster has removed this node. Raises DataDirectoryError."""
        with self._held_lock:
            self._hold(self.held._replace(is_removed=True))

    def store_document(self, document: MembershipDocument) -> None:
        """Raises DataDirectoryError."""
        self._write(MEMBERS_FILE, document.to_json())
        self.document = document
        if self._has_spares:
            update_spare(self.path, MEMBERS_FILE)

    def record_met(self, node_id: int) -> None:
        """Record that a remembered peer has accepted our incarnation; synced when this returns."""
        known = self._peers.get(str(node_id))  # `succeed` may have forgotten it.
        if known is not None and not known["met"]:
            self._store_peer(node_id, {**known, "met": True})

    def may_vote(self, replicas: Sequence[int]) -> bool:
        """Whether this node may vote and acknowledge in a partition with these replicas.

        To a peer that never met it, a node whose directory was emptied looks like a new one. But if
        it ever acknowledged an entry, a majority did so too, and each node of that majority knows
        its old incarnation. So this node must be accepted by enough replicas to include one of
        them. Once true, this stays true.
        """
        others = [node_id for node_id in replicas if node_id != self.node_id]
        met = sum(
            str(node_id) in self._peers and self._peers[str(node_id)]["met"] for node_id in others
        )
        majority = len(replicas) // 2 + 1
        return not others or met >= len(replicas) - majority + 1

    def _create(self, parameters: BootstrapParameters) -> None:
        check_empty(self.path)
        forget_join(self.path)
        self.founding = found_cluster(parameters)
        self.incarnation = secrets.token_hex(16)
        self._peers = {}
        self.generation = 0
        self.held = local_replicas.of_founder(self.founding, self.node_id)
        self._write(PEERS_FILE, self._peers)
        self._write_founding(FIRST)

    def _write_founding(self, level: int) -> None:
        owner = DirectoryOwner(
            self.node_id,
            self.incarnation,
            self.generation,
            self.founding,
            self._has_holdings,
            self._own_bootstrap_level,
        )
        write_founding(self.path, owner, level, self._fsync)
        if self._has_spares:
            update_spare(self.path, FOUNDING_FILE)

    def _load(self, parameters: BootstrapParameters | None) -> None:
        # A process may have died between a rename and its sync. Sync first, so that a power cut
        # cannot revert what is read here and told to others.
        try:
            sync_directory(self.path, self._fsync)
        except OSError as error:
            raise DataDirectoryError(f"cannot sync {self.path}: {error.strerror}") from error
        content = read_founding_file(self.path / FOUNDING_FILE)
        stored_id = cast("int", content["node_id"])
        if stored_id != self.node_id:
            raise FoundingMismatch(
                f"node id differs: {self.path} belongs to node {stored_id}, but this node was "
                f"started as node {self.node_id}. Give each node its own data directory"
            )
        self.incarnation = cast("str", content["incarnation"])
        self.level = cast("int", content.get("level", FIRST))
        # After a downgrade, the return to the later release is an upgrade like any other.
        self._own_bootstrap_level = min(cast("int", content.get("bootstrap_level", 0)), NEWEST)
        self.founding = founding_of(content)
        if parameters is not None:
            check_founding(self.founding, parameters, self.path)
        self.generation = cast("int", content["generation"])
        self._peers = cast("dict[str, _PeerRecord]", read_sealed(self.path / PEERS_FILE))
        self.held = read_local_replicas(self.path, content)
        self.identity = read_identity(self.path, self.founding, is_founder=self.is_founder)
        self._has_holdings = content.get("has_holdings") is True
        if not self.is_founder and not (self.path / local_replicas.FILE).exists():
            self._hold(self.held)
        self.document = read_members(self.path)

    def _hold(self, held: local_replicas.LocalReplicas) -> None:
        # Earlier programs would take every replica for a bootstrap one.
        self.note_level(MEMBERS)
        self._write(local_replicas.FILE, held.to_json())
        self.held = held
        if not self._has_holdings:
            # The change is made, whatever becomes of this note.
            with self._level_lock, suppress(DataDirectoryError):
                self._has_holdings = True
                self._write_founding(self.level)

    def _store_peer(self, node_id: int, record: _PeerRecord) -> None:
        peers = {**self._peers, str(node_id): record}
        self._write(PEERS_FILE, peers)
        # Only now, as a record that could not be stored must not be used.
        self._peers = peers

    def _write(self, name: str, content: Mapping[str, object]) -> None:
        write_sealed(self.path / name, content, self._fsync)
