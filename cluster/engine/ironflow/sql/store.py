"""The file of one SQL projection at one node. Everything here blocks, and runs in a thread.

Beside the user's tables it has `flo_mark`, whose one row is the `StoreMetadata` as JSON. Rows and
mark change in one transaction. A file of another `FORM` is built again.
"""

import errno
import json
import os
import sqlite3
from collections.abc import Sequence
from contextlib import closing, suppress
from hashlib import blake2b
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from cluster.engine.ironflow.sql.program import CompiledProjection
from cluster.engine.ironflow.sql.sandbox import CHANGE, Sandbox, code_of, is_damage
from cluster.engine.ironflow.sql.statements import SqlError
from flo.functions._sourcing.log import START
from flo.functions._sourcing.projection_feed import ProjectionFeed
from flo.functions._sourcing.projection_rows import StoredProjection
from flo.wire.messages.stream import StreamId, StreamRecord

FORM = 1
SUFFIX = ".sqlite"
STORE_BYTES_MAX = 4 << 30
FREE_BYTES_MIN = 256 << 20
"""A store leaves the rest of the disk to the node, whose data cannot be built again."""
HANDLER_S = 5.0
"""Processor time for one event."""
_PAGE_BYTES = 4096
_TURN_S = 0.25
"""A transaction takes no further event after so long, so that other stores get their turn."""


class StoreMetadata(NamedTuple):
    namespace: str
    name: str
    life: str
    start: StreamId
    position: StreamId
    digest: str = ""
    """Of the record at the position; empty at the start."""
    form: int = FORM

    def is_like(self, other: "StoreMetadata") -> bool:
        """Whether both belong to the same rows, of which one may have come further."""
        return self._replace(position=other.position, digest=other.digest) == other


def first_mark(namespace: bytes, stored: StoredProjection) -> StoreMetadata:
    life, rebuild = stored.progress.life, stored.progress.rebuild
    start = rebuild.start if rebuild is not None and rebuild.id == life else START
    return StoreMetadata(namespace.decode(), stored.definition.name, life, start, start)


def digest_of(data: bytes) -> str:
    return blake2b(data, digest_size=16).hexdigest()


def path_of(folder: Path, namespace: bytes, name: str) -> Path:
    return folder / (digest_of(b"%b\0%b" % (namespace, name.encode())) + SUFFIX)


def mark_in(db: sqlite3.Connection) -> StoreMetadata | None:
    """Raises sqlite3.Error."""
    try:
        mark = StoreMetadata(*json.loads(db.execute("SELECT mark FROM flo_mark").fetchone()[0]))
        return mark._replace(start=StreamId(*mark.start), position=StreamId(*mark.position))
    except (ValueError, TypeError):
        return None


def mark_at(path: Path) -> StoreMetadata | None:
    with (
        suppress(sqlite3.Error),
        closing(sqlite3.connect(f"{path.as_uri()}?mode=rw", uri=True)) as db,
    ):
        return mark_in(db)
    return None


def remove(path: Path) -> None:
    # The file goes last: its journal must not outlive it, and meet its successor.
    for ending in ("-wal", "-shm", "-journal", ""):
        path.with_name(path.name + ending).unlink(missing_ok=True)


class ProjectionStore:
    """Its methods raise SqlError, sqlite3.Error and OSError."""

    def __init__(self, path: Path, namespace: bytes, stored: StoredProjection) -> None:
        self.path = path
        self.box = Sandbox()
        self.mark = first_mark(namespace, stored)
        self._definition = stored.definition
        self._feed = ProjectionFeed(stored.definition)
        self._program: CompiledProjection

    def resume(self) -> bool:
        """Opens the file, if it is sound and of this life."""
        self._program = CompiledProjection(self._definition)
        if not self.path.exists():
            return False
        try:
            self._open()
            found = mark_in(self.box.db)
            if found is None or not found.is_like(self.mark):
                return False
            if self.box.db.execute("PRAGMA quick_check(1)").fetchall() != [("ok",)]:
                return False
        except sqlite3.Error as error:
            if is_damage(error) or code_of(error) == sqlite3.SQLITE_ERROR:
                return False
            raise
        self.mark = found
        return True

    def begin(self) -> None:
        """Replaces the file with one that has empty tables."""
        self.box.close()
        remove(self.path)
        for folder in (self.path.parent.parent, self.path.parent):
            folder.mkdir(mode=0o700, exist_ok=True)
        self._open()
        self.mark = self.mark._replace(position=self.mark.start, digest="")
        with self.box.db as db:
            db.execute("BEGIN")
            self._program.create(self.box)
            db.execute("INSERT INTO flo_mark VALUES (?)", [json.dumps(self.mark)])

    def apply(self, records: Sequence[StreamRecord]) -> int:
        """Applies the first of the records, and says how many. If an event fails, those before it
        are kept, so that every node stops at the same rows."""
        disk = os.statvfs(self.path.parents[2])  # The data directory: the others may be gone.
        if (room := disk.f_bavail * disk.f_frsize - FREE_BYTES_MIN) < 0:
            raise OSError(errno.ENOSPC, f"the disk has less than {FREE_BYTES_MIN} bytes free")
        box, until, count = self.box, monotonic() + _TURN_S, 0
        # One event may write gigabytes, and a new page is in the journal and then in the file.
        (pages,) = box.db.execute("PRAGMA page_count").fetchone()
        most = min(pages + room // 2 // _PAGE_BYTES, STORE_BYTES_MAX // _PAGE_BYTES)
        box.db.execute(f"PRAGMA max_page_count = {most}").close()
        try:
            with box.db as db:
                db.execute("BEGIN")
                with box.confined(CHANGE, HANDLER_S):
                    while count < len(records) and (not count or monotonic() < until):
                        self._handle(records[count])
                        count += 1
                last = records[count - 1]
                mark = self.mark._replace(position=last.id, digest=digest_of(last.payload))
                db.execute("UPDATE flo_mark SET mark = ?", [json.dumps(mark)])
        except SqlError as error:
            if count:
                return self.apply(records[:count])
            events = [each.event for each in self._feed.items(records[:1])]
            what = "".join(f" {each.name!r} with the id {each.id}" for each in events)
            raise SqlError(f"the handler cannot apply the event{what}: {error!s:.500}") from None
        self.mark = mark
        return count

    def _handle(self, record: StreamRecord) -> None:
        for _, event, *_ in self._feed.items((record,)):
            self.box.time_ms = event.time_ms
            self.box.allow(HANDLER_S)
            for statement in self._program.handler_of(event.name):
                self.box.run(statement.sql, statement.values(event)).close()

    def _open(self) -> None:
        self.box.open(self.path.as_uri())
        self.box.fix_time()
        # A power cut may lose the last transactions, which the log still has.
        self.box.db.executescript(
            f"PRAGMA page_size = {_PAGE_BYTES}; PRAGMA journal_mode = WAL;"
            f" PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = {16 << 20};"
            f" PRAGMA max_page_count = {STORE_BYTES_MAX // _PAGE_BYTES}"
        )
