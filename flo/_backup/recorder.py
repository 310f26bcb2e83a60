"""Writes cuts of a cluster into the directory of a backup."""

import asyncio
from pathlib import Path
from typing import NamedTuple

from flo._backup.files import UNFINISHED, Advance, BackupError, NewFile
from flo._backup.logs import GapError, copy_log
from flo._backup.manifests import Cut, Part, Snapshot, stamp_of, time_of, write_manifest
from flo._backup.snapshots import copy_snapshots
from flo._backup.source import Source
from flo._backup.target import Target

_TRIES = 3


class Base(NamedTuple):
    """A set that has its snapshots, and no cut yet."""

    folder: Path
    snapshots: dict[int, Snapshot]


class Recorder:
    """Its methods raise FloError, BackupError and OSError. Whatever interrupts them, the cuts that
    have a manifest stay whole."""

    def __init__(self, source: Source, target: Target, advance: Advance) -> None:
        self._source = source
        self._target = target
        self._advance = advance
        self._checked_id = ""
        newest = target.newest()
        self._last_ms = 0 if newest is None else time_of(newest)

    async def create(self) -> Cut:
        """A new set with one cut."""
        for _ in range(_TRIES):
            try:
                return await self.cut(await self.begin(), with_digests=True)
            except GapError as error:
                gap = error
        raise BackupError(
            f"{gap} while the snapshots were copied, {_TRIES} times: run the backup closer to the"
            " nodes, or raise their log_bytes_max"
        )

    async def begin(self) -> Base:
        await self._refresh()
        folder = self._target.begin_set()
        return Base(folder, await copy_snapshots(self._source, folder, self._advance))

    async def cut(self, after: Base | Cut, *, with_digests: bool) -> Cut:
        """Adds a cut to a set. Raises GapError too."""
        source = self._source
        await self._refresh()
        marks = await source.cut(with_digests=with_digests)
        starts: dict[int, int | Part]
        if isinstance(after, Base):
            folder, previous, snapshots = after.folder, "", after.snapshots
            starts = {number: each.entry for number, each in snapshots.items()}
        else:
            folder, previous, snapshots = after.path.parent, after.path.name, {}
            starts = {each.partition: each for each in after.parts}
        if starts.keys() != {each.partition for each in marks}:
            raise GapError("the cluster has other partitions than before")
        digests = await source.digests(marks) if with_digests else [""] * len(marks)
        at_ms = self._last_ms = max(self._last_ms + 1, *(each.stamp_ms for each in marks))
        parts: list[Part] = []
        with NewFile(folder / f"log{UNFINISHED}") as file:
            for mark, digest in zip(marks, digests, strict=True):
                number, begun = mark.partition, file.size
                await copy_log(source, starts[number], mark, file, self._advance)
                place = (number, mark.entry, mark.term, mark.crc)
                parts.append(Part(*place, file.size - begun, digest, snapshots.get(number)))
            log = await asyncio.to_thread(file.publish, stamp_of(at_ms), ".log")
        count = source.plan.partition_count
        cut = Cut(source.cluster_id, count, at_ms, previous, log.name, tuple(parts))
        return write_manifest(folder, cut)

    async def _refresh(self) -> None:
        await self._source.refresh()
        if self._source.cluster_id != self._checked_id:
            self._target.check_cluster(self._source.cluster_id)
            self._checked_id = self._source.cluster_id
