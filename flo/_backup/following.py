"""Makes a restore point at each interval, and begins a new set when the present one has grown too
long."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from flo._backup.files import DamagedError
from flo._backup.logs import LogGapError
from flo._backup.manifests import RestorePoint, read_manifest
from flo._backup.recorder import BackupWriter, BaseSnapshots, LogCompactedError
from flo._backup.sets import chain_to
from flo._backup.source import SourceCluster
from flo._backup.target import TargetDirectory
from flo._util.display import span
from flo.exceptions import BadRequestError, FloError, UnauthorizedError

LOG_BYTES_LEAST = 64 << 20
"""A set ends when its log is larger than this and than its snapshots, so that a restore takes as
long as the data is large, not as its history is long."""
CUTS_MAX = 100_000
_SETS_KEPT = 4
"""A set spans at most this share of what is kept, as only whole sets are deleted."""
_DIGESTS_S, _DIGESTS_FACTOR = 600.0, 100
"""Cuts with digests are so far apart, and take at most a hundredth of the time."""
_DIGESTS_BYTES_MAX = 32 << 20
"""A wrong digest would spoil all later restore points, so the set is restored before one is stored.
In a larger set that would delay the restore points, and only the first has digests."""
_PART_BYTES = 128
"""In a manifest. They count as log, since a restore and a restart read them all."""
_PRUNE_S = 60.0
_AGAIN_S, _AGAIN_MAX_S = 1.0, 30.0
_RENEW_AGAIN_S, _RENEW_AGAIN_MAX_S = 30.0, 3600.0
"""Pauses after failures, which double from the first to the second."""


class _ActiveBackupSet:
    """The set that grows."""

    def __init__(self, first: RestorePoint) -> None:
        self.last = first
        self.begun_ms = first.at_ms
        self.cuts = 1
        snapshot_bytes = sum(each.snapshot.size for each in first.parts if each.snapshot)
        self.nbytes = snapshot_bytes
        self.room_bytes = max(LOG_BYTES_LEAST, snapshot_bytes)

    def add(self, cut: RestorePoint) -> None:
        self.last = cut
        self.cuts += 1
        self.nbytes += cut.log_bytes + _PART_BYTES * len(cut.parts)
        self.room_bytes -= cut.log_bytes + _PART_BYTES * len(cut.parts)

    def is_full(self, keep_ms: int) -> bool:
        is_old = _SETS_KEPT * (self.last.at_ms - self.begun_ms) > keep_ms
        return is_old or self.room_bytes < 0 or self.cuts >= CUTS_MAX


class ContinuousBackup:
    """`on_cut` hears of each stored restore point, `warn` of each trouble that is tried again."""

    def __init__(
        self,
        source: SourceCluster,
        target: TargetDirectory,
        recorder: BackupWriter,
        *,
        every_ms: int,
        keep_ms: int,
        on_cut: Callable[[RestorePoint], None],
        warn: Callable[[str], None],
    ) -> None:
        self._source = source
        self._target = target
        self._recorder = recorder
        self._every_ms = every_ms
        self._keep_ms = keep_ms
        self._on_cut = on_cut
        self._warn = warn
        self._set = self._resume()
        self._renewal: asyncio.Task[BaseSnapshots] | None = None
        """Copies the snapshots of the next set, while the present one gets further restore
        points."""
        self._renew_at = 0.0
        self._renew_pause_s = _RENEW_AGAIN_S
        self._digests_at = 0.0
        self._prune_at = 0.0

    async def run(self) -> NoReturn:
        """Raises what waiting does not cure: BackupError, OSError, and a refusal of the key or of
        the request."""
        again_s = _AGAIN_S
        try:
            while True:
                begun, pause_s = time.monotonic(), self._every_ms / 1000
                try:
                    await self.step()
                    again_s = _AGAIN_S
                except (UnauthorizedError, BadRequestError):
                    raise
                except (FloError, LogCompactedError) as error:
                    self._warn(f"{error}; trying again")
                    begun, pause_s = time.monotonic(), min(pause_s, again_s)
                    again_s = min(2 * again_s, _AGAIN_MAX_S)
                await asyncio.sleep(max(0.0, begun + pause_s - time.monotonic()))
        finally:
            await self.stop()

    async def step(self) -> None:
        """Stores a restore point, and the first of the next set if its snapshots are there."""
        renewal = self._renewal if self._renewal and self._renewal.done() else None
        # The present set comes first: its restore point proves that the log is still that of the
        # snapshots.
        cut = await self._next_cut()
        self._on_cut(cut)
        if renewal is not None and renewal is self._renewal:
            cut = await self._renew(renewal) or cut
        if not cut.previous or time.monotonic() >= self._prune_at:
            self._prune_at = time.monotonic() + _PRUNE_S
            await self._recorder.remove_before(cut.at_ms - self._keep_ms)
        is_due = self._renewal is None and time.monotonic() >= self._renew_at
        if is_due and self._set is not None and self._set.is_full(self._keep_ms):
            self._renewal = asyncio.create_task(self._recorder.begin())
        # The restore point is stored, and the next one tells the cluster again.
        with suppress(FloError):
            await self._source.note(cut.at_ms, self._every_ms)

    async def stop(self) -> None:
        renewal, self._renewal = self._renewal, None
        if renewal is not None:
            renewal.cancel()
            await asyncio.gather(renewal, return_exceptions=True)

    async def _next_cut(self) -> RestorePoint:
        present = self._set
        if present is not None:
            try:
                return await self._extend(present)
            except LogGapError as gap:
                self._warn(f"{gap}: starting a new full backup")
                self._set = None
                await self.stop()
        return self._begin_set(await self._recorder.create())

    async def _renew(self, renewal: asyncio.Task[BaseSnapshots]) -> RestorePoint | None:
        self._renewal = None
        try:
            first = await self._recorder.cut(renewal.result(), with_digests=True)
        except (FloError, LogGapError) as error:
            pause_s = self._renew_pause_s
            self._warn(f"{error}: retrying the full backup in {span(round(1000 * pause_s))}")
            self._renew_at = time.monotonic() + pause_s
            self._renew_pause_s = min(2 * pause_s, _RENEW_AGAIN_MAX_S)
            return None
        self._renew_pause_s = _RENEW_AGAIN_S
        self._on_cut(self._begin_set(first))
        return first

    async def _extend(self, present: _ActiveBackupSet) -> RestorePoint:
        begun = time.monotonic()
        with_digests = begun >= self._digests_at and present.nbytes <= _DIGESTS_BYTES_MAX
        present.add(await self._recorder.cut(present.last, with_digests=with_digests))
        if with_digests:
            took_s = time.monotonic() - begun
            self._digests_at = begun + max(_DIGESTS_S, _DIGESTS_FACTOR * took_s)
        return present.last

    def _begin_set(self, first: RestorePoint) -> RestorePoint:
        self._set = _ActiveBackupSet(first)
        self._digests_at = max(self._digests_at, time.monotonic() + _DIGESTS_S)
        return first

    def _resume(self) -> _ActiveBackupSet | None:
        newest = self._target.newest()
        if newest is None:
            return None
        try:
            first, *later = chain_to(newest)
            self._recorder.check_set([first, *later])
            found = _ActiveBackupSet(read_manifest(first))
            for path in later:
                found.add(read_manifest(path))
        except DamagedError as error:
            self._warn(f"{error}: starting a new full backup")
            return None
        return found
