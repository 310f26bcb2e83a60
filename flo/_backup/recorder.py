"""Writes restore points of a cluster into the directory of a backup."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median_high
from typing import NamedTuple

from flo._backup.checking import BackupChecker, ContentVerifier
from flo._backup.files import (
    Advance,
    BackupError,
    BackupFileWriter,
    DamagedError,
    cancellable,
    in_thread,
)
from flo._backup.logs import LogGapError, copy_log
from flo._backup.manifests import (
    PartitionManifest,
    RestorePoint,
    Snapshot,
    read_manifest,
    stamp_of,
    time_of,
    write_manifest,
)
from flo._backup.sets import chain_to
from flo._backup.snapshots import SnapshotSourcePolicy, copy_snapshots
from flo._backup.source import SourceCluster
from flo._backup.target import TargetDirectory, check_founding, new_log
from flo._util.display import now_ms
from flo.exceptions import UnavailableError
from flo.wire.messages.backup import RestorePointEntry

_TRIES = 3
SKEW_MS = 60_000
"""A clock that is further ahead of the others is wrong."""


class LogCompactedError(BackupError):
    """The nodes compact their logs faster than the snapshots are copied."""


class StateDivergedError(LogGapError):
    """A restore would not give the state that a leader has."""


class BaseSnapshots(NamedTuple):
    """A set that has its snapshots, and no restore point yet."""

    folder: Path
    snapshots: dict[int, Snapshot]


def time_of_cut(stamps: list[int], own_ms: int) -> int:
    """The latest of the leaders' stamps that can be right.

    A wrong clock leaves a partition's time ahead for long. With that time, `--at` would not find
    the restore point, and `--keep` would delete the earlier ones. So of two clocks, the lower one
    counts.
    """
    usual = min(own_ms, median_high(stamps))
    return max((each for each in stamps if each <= usual + SKEW_MS), default=usual)


class BackupWriter:
    """Its methods raise FloError, BackupError and OSError. Whatever interrupts them, the restore
    points that have a manifest stay whole."""

    def __init__(
        self,
        source: SourceCluster,
        target: TargetDirectory,
        advance: Advance,
        warn: Callable[[str], None] = lambda _: None,
        verifier: ContentVerifier | None = None,
    ) -> None:
        self._verifier = verifier or ContentVerifier()
        self._origins = SnapshotSourcePolicy(self._verifier, warn)
        self._damaged: set[Path] = set()
        """The first manifests of sets that cannot replace older ones."""
        self._tried: dict[Path, Path] = {}
        """By set, the last manifest that was verified as it was written."""
        self._source = source
        self._target = target
        self._advance = advance
        self._warn = warn
        self._cluster_id = source.cluster_id
        self._directories = target.check_cluster(self._cluster_id, source.directories)
        newest = target.newest()
        self._last_ms = 0 if newest is None else time_of(newest)
        self._clocks_differ = False

    async def create(self) -> RestorePoint:
        """A new set with one restore point."""
        # Shows before the long copy that a restore point is possible, and which addresses may be
        # used.
        await self._source.cut(with_digests=False)
        for _ in range(_TRIES):
            try:
                return await self.cut(await self.begin(), with_digests=True)
            except LogGapError as error:
                gap = error
        if isinstance(gap, StateDivergedError):
            raise UnavailableError(f"{gap}: run `flo cluster verify`")
        raise LogCompactedError(
            f"{gap} while the snapshots were copied, {_TRIES} times: run the backup closer to the"
            " nodes, or raise their log_bytes_max"
        )

    async def begin(self) -> BaseSnapshots:
        self._check_cluster()
        folder = self._target.begin_set()
        return BaseSnapshots(
            folder, await copy_snapshots(self._source, folder, self._advance, self._origins)
        )

    async def cut(self, after: BaseSnapshots | RestorePoint, *, with_digests: bool) -> RestorePoint:
        """Adds a restore point to a set. Raises LogGapError too."""
        source = self._source
        marks = await source.cut(with_digests=with_digests)
        self._check_cluster()
        at_ms = self._time_of(marks, after)
        folder = after.folder if isinstance(after, BaseSnapshots) else after.path.parent
        previous = "" if isinstance(after, BaseSnapshots) else after.path.name
        # Meanwhile: leaders give up a digest that nobody asks for, and nodes compact their logs.
        digests = asyncio.create_task(source.digests(marks if with_digests else (), self._advance))
        try:
            with new_log(folder) as file:
                parts = await self._copy_logs(after, marks, file)
                for number, digest in enumerate(await digests):
                    parts[number] = parts[number]._replace(digest=digest)
                log = await in_thread(file.publish, stamp_of(at_ms), ".log")
                count = source.plan.partition_count
                cut = RestorePoint(self._cluster_id, count, at_ms, previous, log.name, tuple(parts))
                if with_digests:
                    cut = await self._verified(after, cut._replace(path=folder / "manifest"), marks)
                cut = write_manifest(folder, cut._replace(directories=self._directories))
                if with_digests:
                    self._tried = {at: last for at, last in self._tried.items() if at.exists()}
                    self._tried[folder] = cut.path
                return cut
        finally:
            digests.cancel()

    async def remove_before(self, at_ms: int) -> int:
        """See `TargetDirectory.remove_before`; the set that replaces the others must be
        restorable."""

        def remove(advance: Advance) -> int:
            return self._target.remove_before(at_ms, partial(self._is_restorable, advance))

        return await cancellable(remove, self._advance)

    def check_set(self, manifests: list[Path], advance: Advance | None = None) -> None:
        """Verifies all files, and restores up to the last digest. Blocks."""
        advance = advance or (lambda _: self._advance(0))
        for fault in BackupChecker(advance).faults_of(manifests):
            raise fault
        compared = (
            count
            for count, path in enumerate(manifests, 1)
            if any(part.digest for part in read_manifest(path).parts)
        )
        cuts = [read_manifest(path) for path in manifests[: max(compared, default=1)]]
        # The same files give the same states, and `follow` stores no restore point during a
        # restore.
        is_tried = self._tried.get(manifests[0].parent) == cuts[-1].path
        if not is_tried and self._verifier.mismatches(cuts, advance):
            raise DamagedError(
                manifests[0].parent,
                "failed verification: the restored state does not match the recorded digest",
            )

    def _is_restorable(self, advance: Advance, manifests: list[Path]) -> bool:
        first = manifests[0]
        if first in self._damaged:
            return False
        try:
            self.check_set(manifests, advance)
        except BackupError as error:
            self._damaged.add(first)
            self._warn(f"{error}; the older backups are kept")
            return False
        return True

    async def _verified(
        self,
        after: BaseSnapshots | RestorePoint,
        cut: RestorePoint,
        marks: tuple[RestorePointEntry, ...],
    ) -> RestorePoint:
        """Restores a restore point before it gets its manifest. Raises LogGapError."""
        try:
            earlier = [] if isinstance(after, BaseSnapshots) else chain_to(after.path)
            cuts = [*map(read_manifest, earlier), cut]
            differing = await cancellable(partial(self._verifier.mismatches, cuts), self._advance)
        except DamagedError as error:
            if isinstance(after, BaseSnapshots):
                raise
            raise LogGapError(str(error)) from error
        leaders = {each.partition: each.node for each in marks}
        unclear = differing
        if isinstance(after, BaseSnapshots):
            unclear = [at for at in differing if not self._blames_leader(after, at, leaders[at])]
        if unclear:
            raise StateDivergedError(
                f"the copy of partition {unclear[0]} differs from its leader's state"
            )
        self._origins.doubted.clear()
        parts = [
            each._replace(digest="") if each.partition in differing else each for each in cut.parts
        ]
        return cut._replace(parts=tuple(parts))

    def _blames_leader(self, base: BaseSnapshots, number: int, leader: int) -> bool:
        """True once two followers have differed from it; else the snapshot is given up."""
        node = self._origins.nodes[number]
        former = self._origins.doubted.setdefault(number, node)
        self._warn(
            f"partition {number} on node {node} differs from its leader, node {leader}: run"
            " `flo cluster verify`"
        )
        if len({node, former, leader}) == 3:
            return True
        (base.folder / base.snapshots[number].file).unlink()
        return False

    async def _copy_logs(
        self,
        after: BaseSnapshots | RestorePoint,
        marks: tuple[RestorePointEntry, ...],
        file: BackupFileWriter,
    ) -> list[PartitionManifest]:
        snapshots = after.snapshots if isinstance(after, BaseSnapshots) else {}
        starts: dict[int, int | PartitionManifest] = {
            number: each.entry for number, each in snapshots.items()
        }
        if isinstance(after, RestorePoint):
            starts = {each.partition: each for each in after.parts}
        if starts.keys() != {each.partition for each in marks}:
            raise LogGapError(
                "the cluster's partitions have changed since the previous restore point"
            )
        parts: list[PartitionManifest] = []
        for mark in marks:
            number, begun = mark.partition, file.size
            try:
                await copy_log(self._source, starts[number], mark, file, self._advance)
            except LogGapError:
                if isinstance(after, BaseSnapshots):
                    # A replica that is far behind would offer the same snapshot again.
                    (after.folder / snapshots[number].file).unlink()
                raise
            place = (number, mark.entry, mark.term, mark.crc)
            parts.append(PartitionManifest(*place, file.size - begun, "", snapshots.get(number)))
        return parts

    def _time_of(
        self, marks: tuple[RestorePointEntry, ...], after: BaseSnapshots | RestorePoint
    ) -> int:
        """Later than that of the restore point before, unless that one was far in the future."""
        stamps = [each.stamp_ms for each in marks]
        at_ms = time_of_cut(stamps, now_ms())
        if at_ms < max(stamps) and not self._clocks_differ:
            self._warn(
                "a partition's clock is more than a minute ahead of other clocks, so restore "
                "points are stamped with the earlier time: check this machine's clock, and run "
                "`flo doctor`"
            )
        self._clocks_differ = at_ms < max(stamps)
        if self._last_ms <= at_ms + SKEW_MS:
            at_ms = max(at_ms, self._last_ms + 1)
        if isinstance(after, RestorePoint) and at_ms <= after.at_ms:
            raise LogGapError("the previous restore point has a time in the future")
        self._last_ms = at_ms
        return at_ms

    def _check_cluster(self) -> None:
        if self._source.cluster_id != self._cluster_id:
            raise BackupError(
                f"cluster {self._source.cluster_id} now responds instead of cluster "
                f"{self._cluster_id}: back it up to a directory other than {self._target.path}"
            )
        present = self._source.directories
        self._directories = check_founding(self._directories, present, self._target.path)
