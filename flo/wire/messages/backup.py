"""Requests of `flo backup`. Any node takes them; one that names another `node` is passed on.

Partitions include the control partition here. `cluster/backup/DESIGN.md` tells their order.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, TypeAlias

from flo.wire.messages.named_tuple import NamedTuple

RECORD_HEAD: Final = Struct("<QII")
"""Before the data of each entry in a `RaftLogChunk`: its term, length and CRC-32."""
DIGEST_BYTES: Final = 16
"""Of a snapshot: BLAKE2b of its file."""
EVERY_MS_MAX: Final = 366 * 86_400_000


class BackupSourcesRequest(NamedTuple):
    """Answered by `BackupSources`."""


class PartitionReplicas(NamedTuple):
    partition: int
    leader: int
    """0 if unknown."""
    nodes: tuple[int, ...]


class NodeAddress(NamedTuple):
    node: int
    address: bytes
    """For clients; empty if the node tells none."""


class BackupSources(NamedTuple):
    cluster_id: bytes
    partition_count: int
    partitions: tuple[PartitionReplicas, ...]
    nodes: tuple[NodeAddress, ...]
    """The asked node, and those that it is connected to."""
    at_ms: int
    every_ms: int
    """Those of the last `BackupCompletedNotice`."""
    directories: tuple[tuple[int, int, bytes], ...]
    """Node, generation and incarnation of each data directory that the asked node knows. They
    tell clusters apart that have the same id, as they were founded with the same settings."""


class RestorePointCreate(NamedTuple):
    """Makes one attempt. Refused with SHARD_BUSY or LEADER_UNKNOWN if the restore point is not
    valid."""

    with_digests: bool = False
    """Each leader computes the digest of its state at the restore point, for
    `RestorePointDigestRequest`."""


class RestorePointEntry(NamedTuple):
    """The last entry of a partition that belongs to a restore point. It is committed."""

    partition: int
    node: int
    entry: int
    term: int
    crc: int
    stamp_ms: int


class RestorePointCreated(NamedTuple):
    marks: tuple[RestorePointEntry, ...]


class RestorePointDigestRequest(NamedTuple):
    """Refused with NOT_FOUND if the node has given the digest up."""

    node: int
    partition: int
    entry: int


class StateDigest(NamedTuple):
    digest: bytes
    """Hexadecimal; empty while it is being computed."""


class SnapshotTake(NamedTuple):
    """Starts a new snapshot unless the newest has the entry `least`. The response does not wait."""

    node: int
    partition: int
    least: int = 0


class NewestSnapshot(NamedTuple):
    applied: int
    """The last entry of the replica's state."""
    entry: int = 0
    """The last entry of the snapshot; 0 if there is none."""
    term: int = 0
    size: int = 0
    digest: bytes = b""


class SnapshotRead(NamedTuple):
    """Refused with NOT_FOUND if the node no longer has this snapshot."""

    node: int
    partition: int
    digest: bytes
    offset: int


class SnapshotPiece(NamedTuple):
    data: bytes


class LogRead(NamedTuple):
    """Reads committed entries, `first` to `last` at most. Refused with NOT_FOUND if the log has
    been compacted beyond `first`."""

    node: int
    partition: int
    first: int
    last: int


class RaftLogChunk(NamedTuple):
    records: bytes
    """Empty if the replica does not know yet that `first` is committed."""


class BackupCompletedNotice(NamedTuple):
    """Tells the cluster that a backup has the restore point of `at_ms`. Answered by `Done`."""

    at_ms: int
    every_ms: int
    """When the next one is expected; 0 for never."""


AtNode: TypeAlias = RestorePointDigestRequest | SnapshotTake | SnapshotRead | LogRead
BackupBody: TypeAlias = BackupSourcesRequest | RestorePointCreate | BackupCompletedNotice | AtNode
BackupResult: TypeAlias = (
    BackupSources
    | RestorePointCreated
    | StateDigest
    | NewestSnapshot
    | SnapshotPiece
    | RaftLogChunk
)
