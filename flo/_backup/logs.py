"""Copies the log of a partition up to a restore point."""

import asyncio
import time
from collections.abc import Iterator

from flo._backup.files import Advance, BackupFileWriter
from flo._backup.manifests import PartitionManifest
from flo._backup.source import SourceCluster
from flo.exceptions import FloError, NotFoundError, UnavailableError
from flo.wire.crc import crc32
from flo.wire.messages.backup import RECORD_HEAD, LogRead, RestorePointEntry

_BEHIND_S = 1.0
"""How long a replica may take to learn that the restore point is committed."""
_POLL_S = 0.02


class LogGapError(Exception):
    """The cluster's log does not continue what the backup has: it needs new snapshots."""


async def copy_log(
    source: SourceCluster,
    after: int | PartitionManifest,
    mark: RestorePointEntry,
    file: BackupFileWriter,
    advance: Advance,
) -> None:
    """Appends the entries after a snapshot's last one, or after an earlier restore point. Raises
    LogGapError, FloError and OSError."""
    # The last entry of the earlier restore point is read again: nodes that were started on old
    # copies of their disks have the same identity, and another log.
    known = after if isinstance(after, PartitionManifest) else None
    index = after.entry if isinstance(after, PartitionManifest) else after + 1
    if index > mark.entry - (known is not None):
        raise LogGapError(
            f"the log of partition {mark.partition} is shorter than at the previous restore point"
        )
    while index <= mark.entry:
        records = await _read(source, LogRead(0, mark.partition, index, mark.entry))
        for term, crc, record in _split(records):
            if known is not None and index == known.entry:
                if (term, crc) != (known.term, known.crc):
                    raise LogGapError(
                        f"the log of partition {mark.partition} was replaced since the previous "
                        "restore point"
                    )
            else:
                file.write(record)
            if index == mark.entry and (term, crc) != (mark.term, mark.crc):
                raise LogGapError(
                    f"the log of partition {mark.partition} lacks the entry that marks the "
                    "restore point"
                )
            index += 1
        advance(len(records))


async def _read(source: SourceCluster, request: LogRead) -> bytes:
    """At least one entry, from the first replica that has it."""
    failure: Exception = UnavailableError(
        f"no replica of partition {request.partition} has the log entries up to the restore point"
    )
    for node in source.in_turn(request.partition):
        until = time.monotonic() + _BEHIND_S
        try:
            while time.monotonic() < until:
                records: bytes = (await source.ask(request._replace(node=node))).records
                if records:
                    return records
                await asyncio.sleep(_POLL_S)
            source.avoid(node)
        except NotFoundError:
            failure = LogGapError(f"the log of partition {request.partition} has been compacted")
        except FloError as error:
            failure = failure if isinstance(failure, LogGapError) else error
    raise failure


def _split(records: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Term, checksum and bytes of each record."""
    at = 0
    while at < len(records):
        term, length, crc = RECORD_HEAD.unpack_from(records, at)
        record = records[at : at + RECORD_HEAD.size + length]
        if crc32(record[RECORD_HEAD.size :]) != crc:
            raise UnavailableError("a log entry was corrupted in transit")
        yield term, crc, record
        at += len(record)
