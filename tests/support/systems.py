"""Imitations of macOS and Windows, and a mark for tests that need Linux."""

import os
import re
import sys
import tomllib
from pathlib import Path

import pytest

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

_ROOT = Path(__file__).parents[2]
_NOT_LINUX = """
import asyncio, concurrent.futures.thread, getpass, os, random, select, shutil, signal, socket, sys
import types, uuid

def remove(module, names):
    for name in names.split():
        vars(module).pop(name, None)

def load_as(platform):
    real, sys.platform = sys.platform, platform
    import flo._util.system
    sys.platform = real

remove(os, "fdatasync posix_fallocate posix_fadvise sched_getaffinity pidfd_open pipe2 O_DIRECT")
os.process_cpu_count = os.cpu_count
remove(select, "epoll POLLRDHUP")
remove(socket, "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK TCP_INFO MSG_MORE")
"""

MACOS = """
import fcntl
fsync, control, fcntl.F_FULLFSYNC = os.fsync, fcntl.fcntl, 51
fcntl.fcntl = lambda fd, code, *rest: fsync(fd) if code == 51 else control(fd, code, *rest)
del os.fsync  # macOS has it, but it is not durable there.
load_as("darwin")
"""

WINDOWS = """
import fcntl

def locking(descriptor, mode, nbytes):
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise PermissionError(13, "Permission denied") from None

sys.modules["msvcrt"] = types.SimpleNamespace(locking=locking, LK_NBLCK=2)
sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "grp", "tty", *SERVER_ONLY]))
remove(os, "fork register_at_fork pread pwrite statvfs sysconf nice killpg O_DIRECTORY O_DSYNC")
remove(signal, "SIGHUP SIGKILL SIGPIPE SIGQUIT SIGALRM SIGUSR1 pthread_sigmask alarm setitimer")
remove(select, "poll POLLIN")
remove(socket, "MSG_DONTWAIT SCM_RIGHTS SO_REUSEPORT send_fds recv_fds")
del asyncio.SelectorEventLoop.add_signal_handler
load_as("win32")
"""


def environment_like(system, folder):
    """The environment for Python programs that see only what `MACOS` or `WINDOWS` has."""
    needed = tomllib.loads((_ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    names = [re.match(r"[\w-]+", each)[0] for each in needed if "!= 'win32'" in each]
    modules = [each.replace("-", "_").replace("protobuf", "google.protobuf") for each in names]
    (folder / "sitecustomize.py").write_text(f"SERVER_ONLY = {modules}{_NOT_LINUX}{system}")
    return {**os.environ, "PYTHONPATH": os.pathsep.join([str(folder), str(_ROOT)])}
