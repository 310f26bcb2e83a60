"""Strategies for the requests of backups."""

from hypothesis import strategies as st

from flo.wire.messages import backup

_U16 = st.integers(0, 2**16 - 1)
_U63 = st.integers(0, 2**63 - 1)
_ENTRY = st.integers(1, 2**63 - 1)
_DIGEST = st.binary(min_size=backup.DIGEST_BYTES, max_size=backup.DIGEST_BYTES)
_OWN = {
    backup.BackupSourcesRequest: (),
    backup.RestorePointCreate: (st.booleans(),),
    backup.RestorePointDigestRequest: (_U16, _U16, _ENTRY),
    backup.SnapshotTake: (_U16, _U16, _U63),
    backup.SnapshotRead: (_U16, _U16, _DIGEST, _U63),
    backup.LogRead: (_U16, _U16, _ENTRY, _ENTRY),
    backup.BackupCompletedNotice: (st.integers(0, 2**47), st.integers(0, backup.EVERY_MS_MAX)),
}

V1_ONLY = st.one_of([st.builds(kind, *fields) for kind, fields in _OWN.items()])
TRIED_V1 = set(_OWN)
