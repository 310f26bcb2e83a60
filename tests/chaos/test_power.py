"""What a power cut takes, and what it must leave, with small programs instead of nodes."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from bench.chaos.power import (
    LoseAllUnsyncedRandom,
    PowerLossDisk,
    ShimUnavailable,
    build_shim,
    find_compiler,
)
from cluster.storage.wal_format import segment_name
from tests.chaos.conftest import Execute
from tests.support.old_release import ROOT

FAILS = """
import errno, shutil

def fails(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno
"""


def names(tmp_path: Path) -> set[str]:
    return {path.name for path in (tmp_path / "data").iterdir()}


@pytest.mark.parametrize("seed", range(20))
def test_what_was_synced_stays_and_of_the_rest_any_sector(
    seed: int, tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    execute("write('a', 0, b'o' * 8192); sync_directory()")
    execute("write('a', 1024, b'n' * 2048, sync=False); write('a', 8192, b'n' * 1000, sync=False)")
    before = (tmp_path / "data" / "a").read_bytes()
    assert before == b"o" * 1024 + b"n" * 2048 + b"o" * 5120 + b"n" * 1000
    loss = disk.cut(Random(seed))
    assert loss.unsynced == 2
    after = (tmp_path / "data" / "a").read_bytes()
    assert len(after) in (8192, 9192)
    assert after[:1024] + after[3072:8192] == b"o" * 6144
    for start in range(1024, 3072, 512):
        assert after[start : start + 512] in (b"o" * 512, b"n" * 512)
    for start in range(8192, len(after), 512):
        assert set(after[start : start + 512]) in ({0}, {ord("n")})


def test_every_kind_of_loss_comes_with_some_seed(
    tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    seen: set[tuple[bool, bool]] = set()
    for seed in range(40):
        execute(
            "write('a', 0, b'o' * 4096); sync_directory()\nwrite('a', 0, b'n' * 4096, sync=False)"
        )
        disk.cut(Random(seed))
        after = (tmp_path / "data" / "a").read_bytes()
        seen.add((b"o" in after, b"n" in after))
    assert {(True, False), (True, True)} <= seen


def test_names_are_durable_with_their_directory(
    tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    execute("for name in 'abc': write(name, 0, name.encode())\nsync_directory()")
    execute(
        "write('new', 0, b'new')\n"
        "os.rename('a', 'moved')\n"
        "os.rename('b', 'c')\n"
        "os.remove('moved')\n"
        "os.mkdir('folder')"
    )
    assert names(tmp_path) == {"new", "c", "folder"}
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == {"a", "b", "c"}
    for name in "abc":
        assert (tmp_path / "data" / name).read_text() == name
    execute("os.remove('a'); sync_directory(); os.remove('b')")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == {"b", "c"}


def test_a_truncated_file_gets_its_content_back(
    tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    execute("write('a', 0, b'o' * 5000); sync_directory()")
    execute("open('a', 'wb').write(b'new')")
    assert (tmp_path / "data" / "a").read_bytes() == b"new"
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data" / "a").read_bytes() == b"o" * 5000


def test_reserved_space_is_lost_without_a_sync(tmp_path, disk, execute):
    execute("write('a', 0, b'o'); sync_directory()")
    execute("os.posix_fallocate(os.open('a', os.O_RDWR), 0, 9000)")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data" / "a").read_bytes() == b"o"


def test_a_reserved_segment_is_whole_after_a_cut(tmp_path, disk, execute):
    execute(
        f"import sys; sys.path.insert(0, {str(ROOT)!r})\n"
        "from cluster.storage.files import DiskStorage\n"
        "from cluster.storage.wal_segments import create_segment\n"
        "create_segment(DiskStorage(os.getcwd()), 1, 9000, fill=False)"
    )
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data" / segment_name(1)).read_bytes() == bytes(9000)


def test_a_punch_is_undone_and_only_its_data_takes_space_in_the_journal(tmp_path, disk, execute):
    execute("for at in (0, 1 << 20, 2 << 20): write('a', at, b'o' * 8192)\nsync_directory()")
    file = tmp_path / "data" / "a"
    before = file.read_bytes()
    execute(
        "import ctypes\n"
        "fd, place = os.open('a', os.O_RDWR), map(ctypes.c_int64, (4096, 2 << 20))\n"
        "assert ctypes.CDLL(None).fallocate(fd, 3, *place) == 0\n"
        "assert os.lseek(fd, 0, os.SEEK_CUR) == 0"
    )
    assert file.read_bytes().count(b"o") == 8192
    assert (tmp_path / "data.power" / "journal").stat().st_size < 1 << 20
    disk.cut(LoseAllUnsyncedRandom(0))
    assert file.read_bytes() == before


def test_a_disk_that_lies_loses_what_was_synced(
    tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    disk.lie()
    execute("write('a', 0, b'data'); sync_directory()")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == set()


def test_a_kill_loses_nothing_and_forgets_nothing(
    tmp_path: Path, disk: PowerLossDisk, execute: Execute
) -> None:
    execute("write('a', 0, b'old'); sync_directory(); write('a', 0, b'new', sync=False)")
    with (tmp_path / "data.power" / "journal").open("ab") as journal:
        journal.write(b"W\0\0\0a record of which the rest is missing")
    execute("assert open('a').read() == 'new'; write('b', 0, b'more')")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data" / "a").read_bytes() == b"old"
    assert names(tmp_path) == {"a"}


def test_a_cut_is_another_boot(execute: Execute, disk: PowerLossDisk) -> None:
    read = "open('/proc/sys/kernel/random/boot_id').read().strip()"
    execute(f"assert {read} == 'first boot'")
    disk.cut(Random(0))
    execute(f"assert len({read}) == 36")


def test_what_is_not_modelled_ends_the_program(execute: Execute) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        execute("write('a', 0, b'x'); os.link('a', 'b')")


def test_a_removed_directory_comes_back_until_its_parent_is_synced(tmp_path, disk, execute):
    execute("os.mkdir('d'); sync_directory(); os.chdir('d'); write('a', 0, b'a'); sync_directory()")
    execute(
        FAILS + "assert fails(os.rmdir, 'd') == errno.ENOTEMPTY\n"
        "assert fails(os.rmdir, 'd/a') == errno.ENOTDIR\n"
        "assert fails(os.remove, 'd') == errno.EISDIR\n"
        "shutil.rmtree('d'); os.mkdir('d/'); write('d/a', 0, b'another')"
    )
    disk.tidy()
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data/d/a").read_bytes() == b"a"
    execute("import shutil; shutil.rmtree('d'); sync_directory()")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == set()


def test_thousands_of_files_leave_nothing_behind(tmp_path, disk, execute):
    """More than the shim's table has places. Later files get their inodes, and none of their
    unsynced writes."""
    execute("write('kept', 0, b'old'); sync_directory(); write('kept', 0, b'new', sync=False)")
    execute(
        "import shutil; os.mkdir('d')\n"
        "for number in range(4200): write(f'd/{number}', 0, b'x', sync=False)\n"
        "shutil.rmtree('d'); sync_directory()"
    )
    disk.tidy()
    side = tmp_path / "data.power"
    assert not list((side / "graveyard").iterdir())
    journal = (side / "journal").stat()
    assert journal.st_blocks * 512 < journal.st_size / 4
    execute("for name in 'abc': write(name, 0, b'synced')\nsync_directory()")
    assert disk.cut(LoseAllUnsyncedRandom(0)).unsynced == 1
    found = {path.name: path.read_bytes() for path in (tmp_path / "data").iterdir()}
    assert found == {"kept": b"old", **dict.fromkeys("abc", b"synced")}


def test_a_record_that_is_cut_short_hides_no_later_one(tmp_path, disk, execute):
    """An engine is killed while its node continues."""
    execute("write('a', 0, b'o' * 4096); sync_directory(); write('a', 0, b'o', sync=False)")
    journal = tmp_path / "data.power/journal"
    journal.write_bytes(journal.read_bytes()[:-4000])
    execute("write('a', 0, b'n'); write('a', 0, b'x', sync=False)")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert (tmp_path / "data/a").read_bytes() == b"n" + b"o" * 4095


def test_a_directory_behind_a_symbolic_link_is_watched(tmp_path, shim):
    (tmp_path / "link").symlink_to(tmp_path)
    disk = PowerLossDisk(shim, tmp_path / "link/data")
    (tmp_path / "data/a").touch()
    program = "import os, sys; os.rename(sys.argv[1] + '/a', sys.argv[1] + '/b')"
    command = [sys.executable, "-c", program, tmp_path / "link/data"]
    subprocess.run(command, env=disk.environment(), check=True)
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == {"a"}


@pytest.mark.parametrize("copies_on_write", [False, True])
def test_a_full_disk_refuses_what_needs_space(tmp_path, disk, execute, copies_on_write):
    execute("for name in 'ab': write(name, 0, b'old')")
    disk.fill(copies_on_write=copies_on_write)
    assert not disk.refused
    execute(
        FAILS + "assert fails(write, 'new', 0, b'x') == errno.ENOSPC\n"
        "assert fails(os.mkdir, 'new') == errno.ENOSPC\n"
        "assert fails(write, 'a', 4096, b'x') == errno.ENOSPC\n"
        "assert fails(os.posix_fallocate, os.open('a', os.O_RDWR), 0, 9000) == errno.ENOSPC\n"
        f"assert (fails(write, 'a', 0, b'new') == errno.ENOSPC) == {copies_on_write}\n"
        "assert os.statvfs('.').f_bavail == 0 < os.statvfs('..').f_bavail\n"
        "write('../outside', 0, b'x'); os.rename('b', 'c'); os.remove('c'); sync_directory()"
    )
    assert disk.refused == 4 + copies_on_write
    assert names(tmp_path) == {"a"}
    assert (tmp_path / "data/a").read_bytes() == (b"old" if copies_on_write else b"new")
    disk.free()
    execute("write('new', 0, b'x'); assert os.statvfs('.').f_bavail")


def test_a_lost_disk_is_empty_and_stays_so_through_a_cut(tmp_path, disk, execute):
    execute("for name in 'ab': write(name, 0, b'old')\nsync_directory(); os.remove('a')")
    disk.tidy()
    disk.fill(copies_on_write=True)
    disk.wipe()
    assert names(tmp_path) == set()
    execute("write('b', 0, b'new', sync=False)")
    disk.cut(LoseAllUnsyncedRandom(0))
    assert names(tmp_path) == set()


@pytest.mark.usefixtures("shim")
def test_the_shim_has_no_warnings(tmp_path):
    build_shim(find_compiler(), tmp_path, "-Wall", "-Wextra", "-Werror", "-O0")


def test_a_shim_that_cannot_be_had_says_why(tmp_path):
    with pytest.raises(ShimUnavailable, match="needs Linux and the headers of glibc"):
        build_shim("false", tmp_path)
    with pytest.raises(ShimUnavailable, match="without spaces and colons"):
        build_shim("false", tmp_path / "my runs")
