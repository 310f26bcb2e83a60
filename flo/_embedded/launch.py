"""Creates a directory, and starts the process of its node."""

import fcntl
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, RLock

from flo._embedded.protocol import FOLDER, FOUNDING_FILE, LOG_FILE, OPENERS_SOCKET, START_LOCK
from flo._util.directory_lock import LOCK_FILE, DirectoryLock
from flo._util.forks import forget, keep_from_children
from flo._util.system import sync_folder
from flo._util.unix_sockets import bind_private, connect_private

_PROGRAM = (
    "import gc, sys; gc.disable(); sys.path += sys.argv[3:]; "
    "import flo.cli.embedded.__main__ as m; m.main()"
)
"""The opener's path comes last: it finds a Flo that is not installed, but hides no module.
`cluster.process.run` enables the garbage collector after the imports."""
_NO_DATA = "it has no data yet. Check the path, or first open it in a program with FloClient.open"
_LOCK_POLL_S = 0.01
_EXIT_WAIT_S = 3.0  # A node that ends removes its sockets before it releases its lock.
_LOG_END_BYTES = 4096

_no_fork = RLock()
"""A forked child must inherit neither the listening socket, which would pass for a running node,
nor the pipe whose end `Popen` awaits."""
os.register_at_fork(
    before=_no_fork.acquire, after_in_parent=_no_fork.release, after_in_child=_no_fork.release
)


def create(directory: Path, *, may_bootstrap: bool) -> None:
    """Raises OSError."""
    if not (may_bootstrap or (directory / FOUNDING_FILE).exists() or (directory / FOLDER).exists()):
        raise FileNotFoundError(_NO_DATA)
    for each in reversed([each for each in (directory, *directory.parents) if not each.exists()]):
        each.mkdir(0o700 if each == directory else 0o777, exist_ok=True)
        sync_folder(each.parent)
    if not (directory / FOLDER).exists():
        # Other users may write a volume that belongs to root, but root must not leave its files.
        if os.geteuid() == 0:
            _check_owner(directory)
        (directory / FOLDER).mkdir(0o700, exist_ok=True)


@contextmanager
def start_lock(folder: Path, deadline: float, closed: Event) -> Iterator[None]:
    """Only its holder starts or replaces the node. Raises TimeoutError, and other OSErrors."""
    path, flags = folder / START_LOCK, os.O_CREAT | os.O_NOFOLLOW
    try:
        descriptor = os.open(path, flags | os.O_RDWR, 0o644)  # NFS needs that for the lock.
    except OSError:  # The file may be root's, or the mount read-only.
        descriptor = os.open(path, flags | os.O_RDONLY, 0o644)
    keep_from_children(descriptor)
    try:
        while not _try_lock(descriptor):
            if closed.wait(_LOCK_POLL_S) or time.monotonic() > deadline:
                raise TimeoutError
        try:
            yield
        finally:
            fcntl.flock(descriptor, fcntl.LOCK_UN)
    finally:
        forget(descriptor)
        os.close(descriptor)


def connect_or_start(folder: Path, *, may_bootstrap: bool) -> tuple[socket.socket, bool]:
    """A connection to the node, and whether this call has started it. Needs `start_lock`. Raises
    OSError."""
    with suppress(FileNotFoundError, ConnectionRefusedError):
        return connect_private(folder / OPENERS_SOCKET), False
    if not (may_bootstrap or (folder.parent / FOUNDING_FILE).exists()):
        raise FileNotFoundError(_NO_DATA)
    _check_owner(folder)
    python, path = _interpreter(), [each for each in map(str, sys.path) if os.path.isabs(each)]
    # The socket also refuses connections if its node runs on another machine.
    lock = _lock_directory(folder.parent).hold()
    lock.warn_unless_local()
    lock.close(hands_over=True)
    with _no_fork, bind_private(folder / OPENERS_SOCKET) as listener:
        with open(folder / LOG_FILE, "ab") as log:
            # It forks and exits, so the node is no child: gunicorn would take it for a worker.
            launcher = subprocess.Popen(
                (python, "-P", "-c", _PROGRAM, str(folder.parent), str(listener.fileno()), *path),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[listener.fileno()],
                start_new_session=True,
            )
        connection = connect_private(folder / OPENERS_SOCKET)
    launcher.wait()
    return connection, True


def last_log_line(folder: Path) -> str:
    with suppress(OSError, IndexError), open(folder / LOG_FILE, "rb") as log:
        log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_END_BYTES))
        return log.read().decode(errors="replace").splitlines()[-1]
    return ""


def _lock_directory(directory: Path) -> DirectoryLock:
    deadline = time.monotonic() + _EXIT_WAIT_S
    while time.monotonic() < deadline:
        with suppress(BlockingIOError):
            return DirectoryLock(directory / LOCK_FILE)
        time.sleep(_LOCK_POLL_S)
    return DirectoryLock(directory / LOCK_FILE)


def _interpreter() -> str:
    """Under uWSGI and mod_wsgi, `sys.executable` may be the web server. Raises OSError."""
    candidates = [
        Path(sys.executable or ""),
        Path(sys.exec_prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}"),
    ]
    for each in () if getattr(sys, "frozen", False) else candidates:
        if each.name.lower().startswith("python") and each.exists():
            return str(each)
    raise FileNotFoundError(f"its node needs a Python interpreter, and {sys.executable} is none")


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _check_owner(path: Path) -> None:
    owner = path.stat().st_uid
    if owner != os.geteuid():
        raise PermissionError(f"it belongs to user {owner}, who alone may start its node")
