"""Imitates machines that share a directory: each has its own kernel, locks and Unix sockets."""

import fcntl
import os
from types import SimpleNamespace

from flo._util import directory_lock
from tests.support.processes import child_environment

NO_LOCKS = SimpleNamespace(**vars(fcntl) | {"flock": lambda *_: None})

_PROGRAM = """
import errno, fcntl, os, socket
from pathlib import Path
from flo._util import directory_lock

machine = os.environ["MACHINE"]
bind, connect, flock = socket.socket.bind, socket.socket.connect, fcntl.flock

def binder(address):
    return Path(__file__).with_name(os.path.basename(address) + ".machine")

def own_bind(self, address):
    if self.family == socket.AF_UNIX:
        binder(address).write_text(machine)
    bind(self, address)

def own_connect(self, address):
    if self.family == socket.AF_UNIX and binder(address).exists():
        if binder(address).read_text() != machine:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
    connect(self, address)

def nfs_flock(descriptor, operation):
    if operation & fcntl.LOCK_EX and not fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE:
        raise OSError(errno.EBADF, "Bad file descriptor")
    flock(descriptor, operation)

socket.socket.bind, socket.socket.connect = own_bind, own_connect
fcntl.flock = nfs_flock if os.environ["FILE_SYSTEM"] == "nfs" else lambda *_: None
directory_lock.read_boot_id = lambda: machine
directory_lock.file_system_of = lambda _: os.environ["FILE_SYSTEM"]
directory_lock.EXPIRY_S = float(os.environ["EXPIRY_S"])
directory_lock.REFRESH_S, directory_lock.OVERDUE_S = 0.1, 0.5
"""


def environment_of(machine, folder, *, file_system="fuse", expiry_s=600):
    """For the processes of a machine. "nfs" shares locks, and "fuse" does not."""
    program = folder / "sitecustomize.py"
    if not program.exists():
        program.write_text(_PROGRAM)
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    return child_environment(
        PYTHONPATH=path, MACHINE=machine, FILE_SYSTEM=file_system, EXPIRY_S=str(expiry_s)
    )


class Machines:
    """In this process. Locks belong to the machine `current`, and the clock moves by `now`."""

    def __init__(self, monkeypatch):
        self.current, self.file_system, self.now = "one", "fuse", 0.0
        monkeypatch.setattr(directory_lock, "fcntl", NO_LOCKS)
        monkeypatch.setattr(directory_lock, "read_boot_id", lambda: self.current)
        monkeypatch.setattr(directory_lock, "file_system_of", lambda _: self.file_system)
        monkeypatch.setattr(directory_lock, "_now", lambda: self.now)
        monkeypatch.setattr(directory_lock, "REFRESH_S", 3600)

    def lock(self, machine, directory):
        """Not claimed yet."""
        self.current = machine
        return directory_lock.DirectoryLock(directory / directory_lock.LOCK_FILE)

    def take_over(self, machine, directory):
        """From an owner that is dead or stalls."""
        lock = self.lock(machine, directory)
        assert not lock.claim()
        self.now += directory_lock.EXPIRY_S
        assert lock.claim()
        return lock
