"""Finds the last committed entries of a log whose older segments may be damaged."""

from __future__ import annotations

from collections import defaultdict
from contextlib import closing
from typing import TYPE_CHECKING

from cluster.storage import records, wal_format
from cluster.storage.log_marks import marked_sequence, open_marks

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def last_commits(data_dir: Path) -> dict[int, tuple[int, int]] | None:
    """By group, the index and term of its last committed entry, or of a later one. None unless the
    log is intact from the start of its marked segment to the mark."""
    commits: dict[int, int] = {}
    terms: dict[int, dict[int, int]] = defaultdict(dict)
    try:
        for record in _newest_records(data_dir):
            group = record.group_id
            if isinstance(record, records.EntryRecord):
                terms[group][record.entry_index] = record.term
            elif isinstance(record, records.RaftGroupHeader):
                terms[group][record.last_index] = record.last_term
                commits[group] = record.commit
            elif isinstance(record, (records.HardStateRecord, records.CommitRecord)):
                commits[group] = record.commit
            elif isinstance(record, (records.LogCompactedRecord, records.LogResetRecord)):
                terms[group][record.base_index] = record.base_term
                commits[group] = max(commits.get(group, 0), record.base_index)
    except (OSError, EOFError, records.BadRecord):
        return None
    return {
        group: min([each for each in terms[group].items() if each[0] >= index], default=(index, 0))
        for group, index in commits.items()
        if index > 1  # No leader wrote the first entry.
    }


def _newest_records(data_dir: Path) -> Iterator[records.Record]:
    sequence, last = marked_sequence(data_dir), 0
    while (path := data_dir / "wal" / wal_format.segment_name(sequence)).exists():
        data, offset = path.read_bytes(), wal_format.SEGMENT_HEADER.size
        while (header := wal_format.unpack_batch_header(data, offset)) is not None:
            offset += wal_format.BATCH_HEADER.size
            payload = wal_format.batch_payload(data, offset, header)
            if payload is None or header.sequence != sequence:
                break
            yield from records.decode_records(payload)
            offset, last = offset + len(payload), header.number
        sequence += 1
    if not last:
        raise EOFError
    with closing(open_marks(data_dir)) as marks:
        if last < marks.batch:
            raise EOFError
