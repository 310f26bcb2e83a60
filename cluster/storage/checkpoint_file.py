"""The file `checkpoint` beside a state: the heads of LMDB's two meta pages, as they were when the
state was last synced. Writing them back returns the state to that version.

The file is one sector, overwritten in place: that is atomic, and needs no space on a full disk.
"""

from __future__ import annotations

import os
from struct import Struct
from typing import TYPE_CHECKING, Final

import lmdb

from cluster.state.errors import CorruptState
from cluster.storage.files import sync_path
from cluster.storage.lmdb_pages import meta_of, read_meta
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from pathlib import Path

NAME: Final = "checkpoint"
_MAGIC: Final = b"FCP1"
_META_BYTES: Final = 240
"""The number of bytes of each LMDB meta page that a checkpoint saves. It covers the 152 that LMDB
0.9 uses."""
_CRC_BYTES: Final = 4
# magic, page size, LMDB's transaction id, both meta pages
_BODY: Final = Struct(f"<4sIQ12x{_META_BYTES}s{_META_BYTES}s")


def has_checkpoint(folder: Path) -> bool:
    return (folder / NAME).exists()


def record_of(env: lmdb.Environment, data: Path) -> bytes:
    """Builds the checkpoint record of the last commit. No commit may be in progress. Raises
    OSError."""
    page_bytes: int = env.stat()["psize"]
    with data.open("rb", buffering=0) as file:
        first, second = [os.pread(file.fileno(), _META_BYTES, at) for at in (0, page_bytes)]
    body = _BODY.pack(_MAGIC, page_bytes, env.info()["last_txnid"], first, second)
    return crc32(body).to_bytes(_CRC_BYTES, "little") + body


def record_of_copy(data: Path) -> bytes:
    """Builds the checkpoint record of an LMDB file that is not open. Raises OSError."""
    try:
        with _opened(data) as env:
            return record_of(env, data)
    except lmdb.Error as error:
        raise OSError(f"{data}: {error}") from error


def read_record(folder: Path) -> bytes:
    """Reads a state's checkpoint record, and verifies its checksum. Raises OSError and
    CorruptState."""
    record = (folder / NAME).read_bytes()
    body = record[_CRC_BYTES:]
    is_sealed = record[:_CRC_BYTES] == crc32(body).to_bytes(_CRC_BYTES, "little")
    if len(body) != _BODY.size or not is_sealed or not body.startswith(_MAGIC):
        raise CorruptState(f"{folder / NAME} does not match its checksum")
    return record


def read_metas(folder: Path) -> tuple[bytes, ...]:
    """The used bytes of both LMDB meta pages, as saved in the checkpoint. Raises OSError and
    CorruptState."""
    record = read_record(folder)
    with (folder / "data.mdb").open("rb") as file:
        _check_not_outdated(file.fileno(), record)
    return _BODY.unpack(record[_CRC_BYTES:])[-2:]


def write_record(folder: Path, record: bytes, *, is_first: bool) -> None:
    """Writes and syncs a checkpoint record; with `is_first` also syncs the directory. Raises
    OSError and SyncFailed; the disk may then have either the new or the previous record."""
    path = folder / NAME
    if path.exists():
        with path.open("r+b") as file:
            file.write(record)
        sync_path(path)
    else:
        temporary = path.with_suffix(".tmp")
        temporary.write_bytes(record)
        sync_path(temporary)
        temporary.replace(path)
    if is_first:
        sync_path(folder)


def roll_back(data: Path, record: bytes) -> None:
    """Rolls a closed LMDB file back to a checkpoint by restoring its meta pages. It needs no sync,
    as each start repeats it. Raises OSError and CorruptState."""
    _, page_bytes, transaction, first, second = _BODY.unpack(record[_CRC_BYTES:])
    with data.open("r+b", buffering=0) as file:
        # If a meta page is unreadable, that may be all that is wrong with the file.
        found = [read_meta(file.fileno(), offset) for offset in (0, page_bytes)]
        if all(each is not None and each.transaction < transaction for each in found):
            raise CorruptState("the state file is older than its checkpoint")
        _check_not_outdated(file.fileno(), record)
        for offset, meta in ((0, first), (page_bytes, second)):
            if os.pread(file.fileno(), _META_BYTES, offset) != meta:
                os.pwrite(file.fileno(), meta, offset)


def _check_not_outdated(descriptor: int, record: bytes) -> None:
    """Raises CorruptState if later commits may have reused the checkpoint's pages.

    Each commit adds a row to LMDB's free list, and a pin keeps the rows from its own commit on. So
    fewer rows prove that the pin had moved. Only meta pages are read: a power cut may tear others.
    """
    _, page_bytes, transaction, *metas = _BODY.unpack(record[_CRC_BYTES:])
    saved = meta_of(metas[transaction % 2])
    first, second = [read_meta(descriptor, offset) for offset in (0, page_bytes)]
    if saved and first and second and abs(first.transaction - second.transaction) == 1:
        last = first if first.transaction > second.transaction else second
        commits = last.transaction - transaction
        # A compacted copy begins with an empty free list.
        if commits > 0 and last.free.rows < commits + min(1, saved.free.rows):
            raise CorruptState(
                "the checkpoint is too old for the state file, as in a copy of a running node"
            )


def _opened(data: Path) -> lmdb.Environment:
    return lmdb.open(os.fspath(data), subdir=False, readonly=True, lock=False)
