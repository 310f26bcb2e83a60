"""A data directory as a crash leaves it at each point of a snapshot."""

import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random

from cluster.assembly.data import OpenNodeStorage
from cluster.config.node import NodeConfig
from cluster.levels import CHECKPOINTS
from cluster.storage.records import COMMANDS_KIND
from cluster.storage.snapshots import SnapshotInfo
from cluster.storage.wal_config import WalConfig
from cluster.util.addresses import Address, parse_members
from tests.unit.state.helpers import START_MS, commands_entry, put

BOOT, NEXT_BOOT = "boot-1", "boot-2"

WAL = WalConfig(segment_bytes=64 << 10, batch_bytes_max=16 << 10, groups_max=4)
OLD, NEW = 30, 90
"""What the state of the node that receives a snapshot ends with, and the snapshot."""


def config(data_dir: Path) -> NodeConfig:
    return NodeConfig(
        data_dir,
        node_id=1,
        listen=Address("127.0.0.1", 0),
        peer_listen=Address("127.0.0.1", 0),
        members=parse_members("1=a:1,2=b:1,3=c:1"),
        partition_count=1,
        wal=WAL,
    )


class Disk:
    """The data of a node with one partition, moved without a cluster."""

    def __init__(self, path: Path, *, boot_id: str | None = BOOT) -> None:
        self.path = path
        self.data = OpenNodeStorage(config(path), boot_id=lambda: boot_id)
        self.log = self.data.wal.group(0)

    @property
    def replica_index(self) -> int:
        return self.data.replicas[0].applied_index

    def write(self, last_index: int) -> None:
        """Entries up to `last_index`: synced, and applied. Every node has the same ones."""
        for index in range(self.log.last_index + 1, last_index + 1):
            command = put(b"key %d" % (index % 40), Random(index).randbytes(500))
            entry = commands_entry(index, START_MS + index, command)
            self.log.append(index, 1 + index // 50, entry.data)
        self.sync()
        self.apply()

    def sync(self) -> None:
        ticket = self.data.wal.seal()
        if ticket is not None:
            self.data.wal.write_and_sync(ticket)
            self.data.wal.complete(ticket)

    def apply(self) -> None:
        """Whatever the log holds beyond the state."""
        first = self.replica_index + 1
        if first <= self.log.last_index:
            entries = self.log.entries(first, self.log.last_index + 1)
            assert all(entry.data[0] == COMMANDS_KIND for entry in entries)
            self.data.replicas[0].apply(entries, self.log.durable_index)

    def store(self) -> None:
        """As a running node does from time to time."""
        self.data.replicas[0].flush()

    def checkpoint(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        self.data.note_level(CHECKPOINTS)
        self.store()
        checkpoints = self.data.checkpoints_of(0)
        write = checkpoints.begin(self.replica_index)
        meanwhile()
        self.store()
        write()
        checkpoints.end(is_durable=True)

    def digest(self) -> str:
        return self.data.replicas[0].digest()

    def term_of(self, index: int) -> int:
        term = self.log.term_at(index)
        assert term is not None
        return term

    def snapshot(self) -> SnapshotInfo:
        self.store()
        copy = self.data.snapshots[0].take()
        return copy.publish(self.term_of(copy.applied_index))

    def close(self) -> None:
        self.data.close()


def digests(tmp_path: Path, *indexes: int) -> dict[int, str]:
    """What the state is after each entry, on a node to which nothing happens."""
    disk = Disk(tmp_path / "untouched")
    found: dict[int, str] = {}
    for index in sorted(indexes):
        disk.write(index)
        found[index] = disk.digest()
    disk.close()
    return found


Point = tuple[str, Path]


class Crashes:
    """Copies of a directory as crashes would leave it, by the name of the point."""

    def __init__(self, disk: Disk, into: Path) -> None:
        self._disk = disk
        self._into = into
        self.points: list[Point] = []

    def here(self, name: str, change: Callable[[Path], None] | None = None) -> None:
        path = self._into / name.replace(" ", "-")
        shutil.copytree(self._disk.path, path)
        if change is not None:
            change(path)
        self.points.append((name, path))


def install_points(disk: Disk, into: Path) -> list[Point]:
    """A snapshot is received by a node whose state is far behind."""
    sender = Disk(into / "sender")
    sender.write(NEW)
    info = sender.snapshot()
    content = sender.data.snapshots[0].path_of(info).read_bytes()
    sender.close()

    crashes = Crashes(disk, into)
    disk.write(OLD)
    crashes.here("before")
    incoming = disk.data.snapshots[0].receive(info)
    incoming.write(content[: len(content) // 2])
    crashes.here("received unfinished")
    incoming.write(content[len(content) // 2 :])
    crashes.here("received unnamed")
    incoming.publish()
    crashes.here("named")
    disk.log.reset(info.last_index, info.last_term)
    crashes.here("log set, not synced")
    disk.sync()
    crashes.here("log set")
    for name, change in HALF_REPLACED.items():
        crashes.here(name, change)
    crashes.here("state replaced before the log is set", _replace_state_alone)
    disk.data.reopen_from_snapshot(0)
    crashes.here("state replaced")
    return crashes.points


def only(path: Path, pattern: str) -> Path:
    (found,) = path.rglob(pattern)
    return found


def cut(path: Path) -> None:
    data = path.read_bytes()
    assert len(data) > 2
    path.write_bytes(data[: len(data) // 2])


def _boot_removed(path: Path) -> None:
    only(path, "boot").unlink()


def _content_removed(path: Path) -> None:
    _boot_removed(path)
    for name in ("data.mdb", "lock.mdb"):
        only(path, name).unlink()


def _content_copied_in_part(path: Path) -> None:
    _content_removed(path)
    _copy_content(path)
    cut(path / "state" / "0000" / "data.mdb")


def _copy_content(path: Path) -> None:
    shutil.copyfile(only(path, "*.snapshot"), path / "state" / "0000" / "data.mdb")


def _content_copied(path: Path) -> None:
    _content_removed(path)
    _copy_content(path)


def _replace_state_alone(path: Path) -> None:
    """It is done the other way round; but a start copes with this as well."""
    _content_copied(path)
    (path / "state" / "0000" / "boot").write_text(BOOT)
    shutil.rmtree(path / "wal")
    shutil.copytree(path.with_name("named") / "wal", path / "wal")
    shutil.copy(path.with_name("named") / "log.marks", path)


HALF_REPLACED = {
    "state no longer believed": _boot_removed,
    "state removed": _content_removed,
    "state copied in part": _content_copied_in_part,
    "state copied, not yet believed": _content_copied,
}
"""What `IntegrityMarkers.prepare` does one after the other."""


def recovered(path: Path, boot_id: str | None) -> tuple[int, str]:
    """Opens the directory and replays; what the state then ends with, and its digest.

    Twice, with a crash in between: what a start does may be interrupted, too.
    """
    found: list[tuple[int, str]] = []
    for _ in range(2):
        disk = Disk(path, boot_id=boot_id)
        assert disk.log.base_index <= disk.replica_index <= disk.log.last_index
        assert not list((path / "snapshots").rglob("*.tmp")), "leftovers are removed"
        disk.apply()
        found.append((disk.replica_index, disk.digest()))
        crashed = path.with_name(f"{path.name}-again")
        shutil.copytree(path, crashed)
        disk.close()
        path = crashed
    assert found[0] == found[1]
    return found[0]
