"""What `own_backup.jsonl` says in our own types."""

from flo.wire import Done
from flo.wire.messages import backup

_DIGEST = bytes(range(16))
_AT_MS = 1_800_000_000_000
_HOLDERS = (backup.PartitionReplicas(0, 2, (2, 1)), backup.PartitionReplicas(65_535, 0, (1, 2)))
_NODES = (backup.NodeAddress(1, b"a:9000"), backup.NodeAddress(2, b""))
_MARK = backup.RestorePointEntry(65_535, 2, 300, 4, 0xDEADBEEF, _AT_MS)

EXAMPLES = {
    "backup.plan": (
        backup.BackupSourcesRequest(),
        backup.BackupSources(b"c1", 1, _HOLDERS, _NODES, _AT_MS, 500, ((1, 0, b"ab"),)),
    ),
    "backup.cut": (backup.RestorePointCreate(True), backup.RestorePointCreated((_MARK,))),
    "backup.digest": (backup.RestorePointDigestRequest(2, 7, 300), backup.StateDigest(b"0f")),
    "backup.take": (backup.SnapshotTake(2, 7, 300), backup.NewestSnapshot(9, 8, 4, 500, _DIGEST)),
    "backup.snapshot": (backup.SnapshotRead(2, 7, _DIGEST, 1 << 32), backup.SnapshotPiece(b"ab")),
    "backup.log": (backup.LogRead(2, 7, 9, 300), backup.RaftLogChunk(b"cd")),
    "backup.note": (backup.BackupCompletedNotice(_AT_MS, 500), Done()),
}
