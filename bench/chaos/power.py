"""A disk that loses power, fills up or is lost. A power cut undoes what a killed process had not
synced, all of it or parts.

`power_shim.c` keeps the journal that this reads; its header says what is modelled.
"""

import mmap
import os
import shutil
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from struct import Struct
from typing import TYPE_CHECKING, TypeVar
from uuid import UUID

if TYPE_CHECKING:
    from _typeshed import SupportsLenAndGetItem

T = TypeVar("T")

_SOURCE = Path(__file__).with_name("power_shim.c")
_MARK = bytes.fromhex("f10c9d27b65ee348")
_HEADER = Struct("<8xc3xIQQQQ")
_SECTOR = 512
_LOST = (1.0, 1.0, 0.5, 0.1)
"""How much of what was not synced a cut may take: mostly everything."""


class ShimUnavailable(OSError):
    """The library for faults of disks cannot be had on this machine."""


def find_compiler() -> str | None:
    """A C compiler, if this machine has one."""
    return shutil.which("gcc") or shutil.which("cc") or shutil.which("clang")


def build_shim(compiler: str, directory: Path, *more_flags: str) -> Path:
    """Compiles the library for LD_PRELOAD. Raises ShimUnavailable."""
    library = directory.absolute() / "power_shim.so"
    if set(str(library)) & set(" :"):
        raise ShimUnavailable(
            f"LD_PRELOAD cannot load the path {library}: use a folder without spaces and colons"
        )
    # Fortified headers define some of the functions that the library replaces.
    flags = ("-shared", "-fPIC", "-O2", "-pthread", "-U_FORTIFY_SOURCE", *more_flags)
    command = [compiler, *flags, "-o", str(library), str(_SOURCE), "-ldl"]
    done = subprocess.run(command, check=False, capture_output=True, text=True, errors="replace")
    if done.returncode:
        raise ShimUnavailable(
            f"{compiler} cannot build {_SOURCE.name}, which needs Linux and the headers of glibc"
            f" (libc6-dev or glibc-devel):\n{done.stderr.strip()[:1000]}"
        )
    return library


class LoseAllUnsyncedRandom(Random):
    """Draws the first of what may be chosen: everything that was not synced is lost."""

    def choice(self, seq: "SupportsLenAndGetItem[T]") -> T:
        return seq[0]


@dataclass(frozen=True)
class JournalRecord:
    """One line of the journal. What `a` and `b` mean depends on the kind, as in `power_shim.c`."""

    kind: str
    offset: int
    inode: int
    a: int
    b: int
    text: list[str]
    data: bytes

    @property
    def synced_with(self) -> set[int]:
        """The inodes whose syncs make this change durable."""
        if self.kind in "WT":
            return {self.inode}
        return {self.a, self.b} if self.kind == "R" else {self.a}

    @property
    def grave(self) -> str:
        """The name in the graveyard of what this change has removed or replaced, if anything."""
        return self.text[-1] if self.kind in "UR" else ""


@dataclass
class LostWrites:
    """What one power cut did."""

    unsynced: int = 0
    """Changes that no sync covered."""
    undone_sectors: int = 0
    undone_names: int = 0
    files: set[str] = field(default_factory=set[str])
    """Names of the files with unsynced writes."""


class PowerLossDisk:
    """The data directory of one node, with switches for power, space and speed."""

    def __init__(self, library: Path, root: Path) -> None:
        self._library = library
        self._root = root.resolve()
        side = self._root.with_name(f"{root.name}.power")
        self._journal = side / "journal"
        self._graveyard = side / "graveyard"
        self._boot_id = side / "boot_id"
        self._lies = side / "lies"
        self._full = side / "full"
        self._slow = side / "slow"
        # The name of the data directory itself is nothing that the node syncs.
        for folder in (self._root, self._graveyard):
            folder.mkdir(parents=True)
        self._boot_id.write_text("first boot\n")
        self._lock = threading.Lock()
        self._read_to = 0
        self._unsynced: defaultdict[int, list[JournalRecord]] = defaultdict(list)
        """Of the journal up to `_read_to`, by the inode whose sync they wait for."""
        self._graves: set[str] = set()

    def environment(self) -> dict[str, str]:
        """What the node's process needs."""
        return {
            **os.environ,
            "LD_PRELOAD": str(self._library),
            "POWER_ROOT": str(self._root),
            "POWER_JOURNAL": str(self._journal),
            "POWER_GRAVEYARD": str(self._graveyard),
            "POWER_BOOT_ID": str(self._boot_id),
            "POWER_LIES": str(self._lies),
            "POWER_FULL": str(self._full),
            "POWER_SLOW": str(self._slow),
        }

    def lie(self) -> None:
        """From now on the disk says that it has synced what it has not, and a cut takes all."""
        self._lies.touch()

    def fill(self, *, copies_on_write: bool) -> None:
        """Until `free`, nothing can be created or grow. A file system that copies on write, as
        Btrfs and ZFS do, cannot overwrite what was synced either."""
        new = self._full.with_suffix(".new")
        new.write_text("c" if copies_on_write else "g")
        new.replace(self._full)

    @property
    def refused(self) -> int:
        """How many changes have failed since `fill`, while the disk is full."""
        return self._full.stat().st_size - 1

    def free(self) -> None:
        """The disk has space again."""
        self._full.unlink(missing_ok=True)

    def slow_down(self, sync_s: float, *, first_s: float | None = None) -> None:
        """Until `speed_up`, every sync takes at least so long. With `first_s`, the first sync of
        each opened file or directory takes that time instead."""
        first_s = sync_s if first_s is None else first_s
        new = self._slow.with_suffix(".new")
        new.write_text(f"{first_s * 1e6:.0f} {sync_s * 1e6:.0f}\n")
        new.replace(self._slow)

    @property
    def slowed(self) -> int:
        """How many syncs have begun since `slow_down`, while the disk is slow."""
        return len(self._slow.read_text().partition("\n")[2])

    def speed_up(self) -> None:
        """Further syncs take their own time."""
        self._slow.unlink(missing_ok=True)

    def wipe(self) -> None:
        """With the process dead, an empty disk takes the place of this one."""
        with self._lock:
            self.free()
            _empty(self._root)
            self._forget()

    def sync(self) -> None:
        """With the process dead, all that it wrote reaches the disk."""
        with self._lock:
            self._forget()

    def before_start(self) -> None:
        """What a former process has not synced stays at risk."""
        self.tidy()

    def tidy(self) -> None:
        """Frees the space of the journal, and of removed files that no cut can bring back. The
        node may run meanwhile. Blocks for about a millisecond per second since the last call."""
        with self._lock:
            self._read_on()
            while gone := self._graves - {each.grave for each in self._records()}:
                self._graves -= gone
                for name in gone:
                    self._clear_grave(self._graveyard / name)
            if self._read_to >= mmap.PAGESIZE:
                _punch_hole(self._journal, self._read_to - self._read_to % mmap.PAGESIZE)

    def cut(self, rng: Random) -> LostWrites:
        """The power fails, and comes back: with the process dead, undoes what was not synced."""
        loss = LostWrites()
        if self._lies.exists():
            rng = LoseAllUnsyncedRandom(rng.random())
        with self._lock:
            self._read_on()
            writes = {
                inode: records
                for inode, records in self._unsynced.items()
                if records[0].kind in "WT"
            }
            _undo_writes(writes, self._paths(), rng, loss)
            self._undo_names([each for each in self._records() if each.kind in "CRU"], rng, loss)
            self._forget()
        self._boot_id.write_text(f"{UUID(int=rng.getrandbits(128))}\n")
        return loss

    def _read_on(self) -> None:
        if not self._journal.exists():
            return
        unsynced = self._unsynced
        for record, end in read_journal(self._journal, self._read_to):
            self._read_to = end
            if record.kind == "S":
                waiting = unsynced.pop(record.inode, [])
                if later := [each for each in waiting if each.offset >= record.a]:
                    unsynced[record.inode] = later
                continue
            if record.kind == "C":  # The inode may have been another file's.
                unsynced.pop(record.inode, None)
            if record.grave:
                self._graves.add(record.grave)
            for inode in record.synced_with:
                unsynced[inode].append(record)

    def _records(self) -> list[JournalRecord]:
        """The changes that no sync covers, in their order."""
        found = {each.offset: each for records in self._unsynced.values() for each in records}
        return [found[offset] for offset in sorted(found)]

    def _clear_grave(self, path: Path) -> None:
        with suppress(FileNotFoundError):  # The process was killed before the change.
            found, is_folder = path.lstat(), path.is_dir()
            if is_folder or found.st_nlink == 1:
                self._unsynced.pop(found.st_ino, None)
            (path.rmdir if is_folder else path.unlink)()

    def _forget(self) -> None:
        self._journal.unlink(missing_ok=True)
        _empty(self._graveyard)
        self._read_to = 0
        self._unsynced.clear()
        self._graves.clear()

    def _undo_names(self, records: list[JournalRecord], rng: Random, loss: LostWrites) -> None:
        """The file system's journal keeps the order of such changes: some last ones are lost."""
        loss.unsynced += len(records)
        kept = rng.choice((0, rng.randint(0, len(records))))
        for each in reversed(records[kept:]):
            loss.undone_names += self._undo_name(each)

    def _undo_name(self, record: JournalRecord) -> bool:
        """False when it never happened: the process was killed before."""
        paths = self._paths()
        folder = paths.get(record.a)
        if folder is None:
            return False
        name = folder / record.text[0]
        if record.kind == "C":
            if _inode(name) != record.inode:
                return False
            name.rename(self._graveyard / f"created-{record.offset}")
            return True
        grave = self._graveyard / record.grave
        if record.kind == "U":
            if name.exists() or not grave.exists():
                return False
            grave.rename(name)
            return True
        if record.b not in paths:
            return False
        target = paths[record.b] / record.text[1]
        if _inode(target) != record.inode or name.exists():
            return False
        target.rename(name)
        if record.grave:
            grave.rename(target)
        return True

    def _paths(self) -> dict[int, Path]:
        """Every inode below the data directory, and those that lost their names."""
        found = {self._root.stat().st_ino: self._root}
        for top in (self._graveyard, self._root):
            for folder, folders, files in os.walk(top):
                for name in (*folders, *files):
                    path = Path(folder, name)
                    found[path.lstat().st_ino] = path
        return found


def read_journal(journal: Path, start: int = 0) -> Iterator[tuple[JournalRecord, int]]:
    """Every whole record from `start` on, and where it ends. One that a killed process had begun
    is left out: its change was not made."""
    if journal.stat().st_size <= start:
        return
    # Not mapped: in early releases of Python 3.11, `mmap.find` reads a byte beyond the end.
    with journal.open("rb") as file:
        file.seek(start)
        data = file.read()
    following = data.find(_MARK)
    while (at := following) >= 0:
        following = data.find(_MARK, at + 1)
        limit = len(data) if following < 0 else following
        text_at = at + _HEADER.size
        if text_at > limit:
            continue
        kind, text_bytes, data_bytes, inode, a, b = _HEADER.unpack(data[at:text_at])
        data_at = text_at + text_bytes
        if (end := data_at + data_bytes) <= limit:
            text = os.fsdecode(data[text_at:data_at]).split("/")
            record = JournalRecord(kind.decode(), start + at, inode, a, b, text, data[data_at:end])
            yield record, start + end


def _punch_hole(path: Path, length: int) -> None:
    """Frees the first bytes of a file, if its file system can. All offsets stay as they are."""
    with path.open("r+b") as file, suppress(OSError), mmap.mmap(file.fileno(), length) as view:
        view.madvise(mmap.MADV_REMOVE)


def _empty(folder: Path) -> None:
    shutil.rmtree(folder)
    folder.mkdir()


def _inode(path: Path) -> int | None:
    return path.lstat().st_ino if path.exists() else None


def _undo_writes(
    unsynced: dict[int, list[JournalRecord]], paths: dict[int, Path], rng: Random, loss: LostWrites
) -> None:
    lost = rng.choice(_LOST)
    for inode, records in unsynced.items():
        path = paths.get(inode)
        if path is None:
            continue
        loss.unsynced += len(records)
        loss.files.add(path.name)
        with path.open("r+b") as file:
            descriptor = file.fileno()
            if any(each.kind == "T" for each in records):
                # What depends on lengths is lost from some moment on.
                kept = 0 if lost == 1 else rng.randint(0, len(records))
                for each in reversed(records[kept:]):
                    os.truncate(descriptor, each.b)
                    loss.undone_sectors += _restore(descriptor, each, lambda _: True)
            else:
                loss.undone_sectors += _undo_sectors(descriptor, records, lost, rng)


def _undo_sectors(descriptor: int, records: list[JournalRecord], lost: float, rng: Random) -> int:
    """Each sector is lost or not by itself; so is what made the file longer."""
    drawn: dict[int, bool] = {}

    def is_lost(sector: int) -> bool:
        if sector not in drawn:
            drawn[sector] = rng.random() < lost
        return drawn[sector]

    size, old_size = os.fstat(descriptor).st_size, records[0].b
    undone = sum(_restore(descriptor, each, is_lost) for each in reversed(records))
    for start in range(old_size - old_size % _SECTOR, size, _SECTOR):
        begin = max(start, old_size)
        if is_lost(start // _SECTOR):
            os.pwrite(descriptor, bytes(min(start + _SECTOR, size) - begin), begin)
            undone += 1
    if rng.random() < lost:
        os.truncate(descriptor, old_size)
    return undone


def _restore(descriptor: int, record: JournalRecord, is_lost: Callable[[int], bool]) -> int:
    """Puts the lost sectors of a write back as they were; returns how many."""
    count = 0
    for start in range(0, len(record.data), _SECTOR):
        if is_lost((record.a + start) // _SECTOR):
            os.pwrite(descriptor, record.data[start : start + _SECTOR], record.a + start)
            count += 1
    return count
