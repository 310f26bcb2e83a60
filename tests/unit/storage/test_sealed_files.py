"""The order in which a sealed file is replaced."""

import os

from cluster.storage.sealed_files import read_sealed, write_sealed


def test_all_bytes_are_synced_before_the_rename_and_the_directory_after_it(tmp_path):
    path, synced = tmp_path / "peers.json", []
    write_sealed(path, {"version": 1}, os.fsync)
    write_sealed(path, {"version": 2}, lambda fd: synced.append((os.fstat(fd), read_sealed(path))))
    (file, before), (directory, after) = synced
    assert (file.st_ino, file.st_size) == (path.stat().st_ino, path.stat().st_size)
    assert directory.st_ino == tmp_path.stat().st_ino
    assert (before, after) == ({"version": 1}, {"version": 2})
