"""An unknown page format of LMDB is told apart from damage."""

import tempfile

import lmdb
import pytest

from cluster.storage.lmdb_format import format_problem
from cluster.storage.lmdb_store import LmdbStore, read_copy
from tests.support.lmdb_formats import build_with, set_data_version


@pytest.fixture
def file(tmp_path):
    LmdbStore(tmp_path / "state" / "0000", boot_id=None).close()
    return tmp_path / "state" / "0000" / "data.mdb"


def test_the_installed_library_passes_without_a_temporary_directory(file, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert format_problem(tmp_path) == format_problem(tmp_path / "missing") == ""
    with read_copy(file) as txn:
        assert txn.stored_rows() is not None, "Flo can parse the pages"


@pytest.mark.parametrize("version", [(0, 9, 24), (0, 9, 70), (1, 0, 0)])
def test_a_system_library_with_the_known_format_passes(monkeypatch, version):
    build_with(monkeypatch, version)
    assert format_problem() == ""


@pytest.mark.parametrize("version", [(0, 9, 90), (1, 1, 0), (2, 0, 0)])
def test_another_library_is_named_with_a_remedy(monkeypatch, version):
    build_with(monkeypatch, version)
    assert "built with LMDB {}.{}.{}. Install".format(*version) in format_problem()


def test_a_file_of_lmdb_0_9_needs_a_package_that_opens_it(file, monkeypatch):
    build_with(monkeypatch, (1, 0, 0))
    assert "another version of LMDB" in format_problem(file)


def test_a_file_of_an_unknown_format_is_named(file, tmp_path):
    set_data_version(file, 4)
    assert str(file) in format_problem(tmp_path)
    assert str(file) in format_problem(file)


def test_no_flipped_bit_in_a_header_passes_for_a_format(file):
    intact = file.read_bytes()
    for start in (0, int.from_bytes(intact[40:44], "little")):
        for bit in range(8 * 48):
            data = bytearray(intact)
            data[start + bit // 8] ^= 1 << bit % 8
            with file.open("r+b") as opened:
                opened.write(data)
            assert format_problem(file) == ""


def test_a_file_of_lmdb_1_0_needs_a_package_that_opens_it(tmp_path, monkeypatch):
    lmdb.open(str(tmp_path), lib_version=1).close()
    assert format_problem(tmp_path / "data.mdb") == ""
    build_with(monkeypatch, (0, 9, 29))
    assert "another version of LMDB" in format_problem(tmp_path / "data.mdb")
