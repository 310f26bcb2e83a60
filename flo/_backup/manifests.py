"""The manifest of a restore point: a JSON file that is written after all files that it names."""

import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple, TypeVar, cast

from flo._backup.files import UNFINISHED, BackupFileWriter, DamagedError, verified_blocks
from flo._version import __version__

FORMAT = 1
CONTROL = 65_535
PARTITIONS_MAX = 1024
_BYTES_MAX = 4 << 20
_STAMP = r"[1-8][0-9]{7}T[0-9]{6}\.[0-9]{3}Z"
_EPOCH = datetime.fromtimestamp(0, UTC)
_FILE = re.compile(r"[0-9A-Z.-]{1,80}-[0-9a-f]{32}\.(snapshot|log|json)\Z")

SET_NAME = re.compile(rf"{_STAMP}\Z")
MANIFEST_NAME = re.compile(rf"{_STAMP}-[0-9a-f]{{32}}\.json\Z")
LOG_NAME = re.compile(rf"{_STAMP}-[0-9a-f]{{32}}\.log\Z")
NEXT_MANIFEST = f"manifest{UNFINISHED}"
"""Exists from before a restore point's log has its name, until it becomes the manifest."""

_T = TypeVar("_T")


class Snapshot(NamedTuple):
    """The state of a partition after `entry`."""

    file: str
    entry: int
    size: int


class PartitionManifest(NamedTuple):
    """What a restore point has of one partition: its entries up to `entry`, after those of
    `snapshot` or of the previous restore point."""

    partition: int
    entry: int
    term: int
    crc: int
    """Of the last entry, by which a later restore point recognizes the same log."""
    log_bytes: int
    """Its share of the log file, in which the partitions follow each other."""
    digest: str
    """Of the state at the restore point, as its leader had it; empty if none was made."""
    snapshot: Snapshot | None


class RestorePoint(NamedTuple):
    cluster_id: str
    partition_count: int
    at_ms: int
    """No write in the restore point is later, by a clock that is right."""
    previous: str
    """The manifest of the restore point before; empty for the first of a set, which has the
    snapshots."""
    log: str
    parts: tuple[PartitionManifest, ...]
    path: Path = Path()
    directories: tuple[str, ...] = ()
    """Of the nodes, each as `node/generation/incarnation`."""

    @property
    def log_bytes(self) -> int:
        return sum(each.log_bytes for each in self.parts)

    @property
    def files(self) -> list[tuple[Path, int]]:
        """What this restore point adds to its set, with sizes."""
        folder = self.path.parent
        snapshots = [each.snapshot for each in self.parts if each.snapshot is not None]
        found = [(folder / each.file, each.size) for each in snapshots]
        return [*found, (folder / self.log, self.log_bytes)]


def stamp_of(at_ms: int) -> str:
    """A time for file names, which sort by it."""
    return f"{_EPOCH + timedelta(milliseconds=at_ms):%Y%m%dT%H%M%S}.{at_ms % 1000:03d}Z"


def time_of(path: Path) -> int:
    """The time in the name of a manifest or set, in unix milliseconds. Raises DamagedError."""
    try:
        moment = datetime.strptime(path.name[:20], "%Y%m%dT%H%M%S.%f%z")
    except ValueError:
        raise DamagedError(path, "has no timestamp in its file name") from None
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def write_manifest(folder: Path, cut: RestorePoint) -> RestorePoint:
    """Returns the restore point with its path. Raises OSError."""
    parts = [
        {**each._asdict(), "snapshot": each.snapshot and each.snapshot._asdict()}
        for each in cut.parts
    ]
    content = {"format": FORMAT, "release": __version__, **cut._asdict(), "parts": parts}
    del content["path"]
    with BackupFileWriter(folder / NEXT_MANIFEST) as file:
        file.write(json.dumps(content).encode() + b"\n")
        return cut._replace(path=file.publish(stamp_of(cut.at_ms), ".json"))


def read_manifest(path: Path) -> RestorePoint:
    """Raises DamagedError."""
    data = b""
    for block in verified_blocks(path):
        data += block
        if len(data) > _BYTES_MAX:
            raise DamagedError(
                path, f"is not a backup manifest: it has more than {_BYTES_MAX:,} bytes"
            )
    try:
        content = json.loads(data)
        if _field(content, "format", int) > FORMAT:
            release = _field(content, "release", str)[:20]
            raise DamagedError(path, f"has a later format: use Flo {release} or newer")
        cut = _cut_of(content, path)
    except (ValueError, RecursionError) as error:
        raise DamagedError(path, f"is not a manifest of a Flo backup: {error}") from error
    if cut.at_ms != time_of(path):
        raise DamagedError(
            path, "was renamed: the timestamp in its name differs from the one in the manifest"
        )
    return cut


def _cut_of(content: object, path: Path) -> RestorePoint:
    parts = tuple(_part_of(each) for each in _field(content, "parts", list))
    count = _field(content, "partition_count", int)
    previous = _field(content, "previous", str) and _file(content, "previous")
    numbers = [each.partition for each in parts]
    is_complete = 0 < count <= PARTITIONS_MAX and numbers[:count] == list(range(count))
    if not is_complete or numbers[count:] not in ([], [CONTROL]):
        raise ValueError(f"the manifest does not list {count} partitions")
    if any((each.snapshot is None) != bool(previous) for each in parts):
        raise ValueError(
            "the backup manifest must list either snapshots or a previous restore point"
        )
    cluster_id, at_ms = _field(content, "cluster_id", str), _field(content, "at_ms", int)
    directories = tuple(map(str, _field(content, "directories", list)))
    return RestorePoint(
        cluster_id, count, at_ms, previous, _file(content, "log"), parts, path, directories
    )


def _part_of(row: object) -> PartitionManifest:
    number, entry, term, crc, size = (
        _field(row, name, int) for name in PartitionManifest._fields[:5]
    )
    snapshot, told = None, cast("dict[str, object]", row).get("snapshot")
    if told is not None:
        numbers = _field(told, "entry", int), _field(told, "size", int)
        snapshot = Snapshot(_file(told, "file"), *numbers)
    return PartitionManifest(number, entry, term, crc, size, _field(row, "digest", str), snapshot)


def _file(row: object, name: str) -> str:
    """Never a path, which could lead out of the backup."""
    found = _field(row, name, str)
    if not _FILE.match(found):
        raise ValueError(f"{name!r} is not a valid backup file name")
    return found


def _field(row: object, name: str, kind: type[_T]) -> _T:
    found = row.get(name) if isinstance(row, dict) else None
    if type(found) is not kind or (isinstance(found, int) and not 0 <= found < 1 << 63):
        raise ValueError(f"the field {name!r} is missing or invalid")
    return found
