"""The operations of backups, which only our own client uses (v1 frames)."""

from __future__ import annotations

from typing import Final

from flo.wire.codec.op import NODE, Op, OpTraits
from flo.wire.codec.packed import node_row
from flo.wire.limits import U32_MAX
from flo.wire.messages import backup
from flo.wire.messages.core import Done
from flo.wire.shapes import Answer, Blob, Bool, Int, ListShape, NamedTupleShape

_U16, _U63 = Int(0, 2**16 - 1), Int(0, 2**63 - 1)
_ENTRY = Int(1, 2**63 - 1)
_READ, _WRITE = OpTraits("read", "none", True), OpTraits("write", "none", True)

CUT_DIGEST: Final = NamedTupleShape(backup.RestorePointDigestRequest, _U16, _U16, _ENTRY)
SNAPSHOT_TAKE: Final = NamedTupleShape(backup.SnapshotTake, _U16, _U16, _U63)
SNAPSHOT_READ: Final = NamedTupleShape(
    backup.SnapshotRead, _U16, _U16, Blob(backup.DIGEST_BYTES, backup.DIGEST_BYTES), _U63
)
LOG_READ: Final = NamedTupleShape(backup.LogRead, _U16, _U16, _ENTRY, _ENTRY)
_NOTE = NamedTupleShape(backup.BackupCompletedNotice, Int(0, 2**47), Int(0, backup.EVERY_MS_MAX))
_SOURCES = Answer(
    backup.BackupSources,
    partitions=ListShape(Answer(backup.PartitionReplicas), U32_MAX),
    nodes=ListShape(Answer(backup.NodeAddress), U32_MAX),
)
_MADE = Answer(
    backup.RestorePointCreated, marks=ListShape(Answer(backup.RestorePointEntry), U32_MAX)
)

ROWS: Final[tuple[Op, ...]] = (
    node_row(0xF0A0, "backup.plan", NODE, NamedTupleShape(backup.BackupSourcesRequest), _SOURCES),
    node_row(
        0xF0A1, "backup.cut", _WRITE, NamedTupleShape(backup.RestorePointCreate, Bool()), _MADE
    ),
    node_row(0xF0A2, "backup.digest", _READ, CUT_DIGEST, Answer(backup.StateDigest)),
    node_row(0xF0A3, "backup.take", _READ, SNAPSHOT_TAKE, Answer(backup.NewestSnapshot)),
    node_row(0xF0A4, "backup.snapshot", _READ, SNAPSHOT_READ, Answer(backup.SnapshotPiece)),
    node_row(0xF0A5, "backup.log", _READ, LOG_READ, Answer(backup.RaftLogChunk)),
    node_row(0xF0A6, "backup.note", _WRITE, _NOTE, Answer(Done)),
)
