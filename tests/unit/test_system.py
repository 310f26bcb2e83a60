"""The branches of `flo._util.system` that Linux does not take by itself."""

import ctypes
import errno
import fcntl
import os
import resource
from unittest.mock import Mock

import click
import pytest

from cluster.control.directory_files import check_empty
from flo._util import system as _system
from flo.cli import main


@pytest.fixture
def macos(monkeypatch):
    calls = Mock()
    monkeypatch.setattr(_system, "IS_LINUX", False)
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", calls.fcntl)
    monkeypatch.setattr(os, "fsync", calls.fsync)
    return calls


@pytest.mark.parametrize("sync", [_system.sync_file, _system.sync_data])
def test_only_a_file_system_without_full_syncs_gets_a_plain_one(macos, sync):
    sync(7)
    macos.fcntl.assert_called_once_with(7, 51)
    macos.fcntl.side_effect = OSError(errno.EIO, "lost")
    with pytest.raises(OSError, match="lost"):
        sync(7)
    macos.fsync.assert_not_called()
    macos.fcntl.side_effect = OSError(errno.ENOTSUP, "unsupported")
    sync(7)
    macos.fsync.assert_called_once_with(7)


def test_the_boot_id_of_macos(macos, monkeypatch, tmp_path):
    def sysctlbyname(name, text, *_):
        text.value = {b"kern.bootsessionuuid": b"this boot"}[name]
        return 0

    monkeypatch.setattr(_system, "_BOOT_ID_PATH", tmp_path / "missing")
    monkeypatch.setattr(ctypes, "CDLL", lambda _: Mock(sysctlbyname=sysctlbyname))
    assert _system.read_boot_id() == "this boot"


def test_the_limit_on_files_rises_although_the_hard_limit_is_refused(monkeypatch):
    setrlimit = Mock(side_effect=[ValueError, None])
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    _system.allow_files(100)
    setrlimit.assert_not_called()
    _system.allow_files()
    setrlimit.assert_called_with(resource.RLIMIT_NOFILE, (10_240, resource.RLIM_INFINITY))


def test_a_directory_that_the_finder_has_shown_is_empty(tmp_path):
    (tmp_path / ".DS_Store").touch()
    check_empty(tmp_path)


def test_arguments_are_not_expanded_on_windows(monkeypatch):
    monkeypatch.setattr(click.Command, "main", lambda _, **options: options)
    assert main() == {"windows_expand_args": False}
