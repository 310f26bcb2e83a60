"""Unix sockets in a folder that only its owner can enter."""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from flo._util.system import IS_LINUX

_BACKLOG = 1024
_OWNER_ONLY = 0o700
_ADDRESS_BYTES_MAX = 103
"""On macOS; Linux allows 4 more."""


def bind_private(path: Path) -> socket.socket:
    """A listening socket that replaces any former one. Creates its folder. Raises OSError."""
    path.parent.mkdir(_OWNER_ONLY, exist_ok=True)
    with _opened(path) as (folder, address):
        if os.fstat(folder).st_uid != os.geteuid():
            raise PermissionError("the folder belongs to another user")
        # Each time: Kubernetes opens the files of a volume to the pod's group.
        os.fchmod(folder, _OWNER_ONLY)
        with suppress(FileNotFoundError):
            os.unlink(address)
        with _new_socket() as listener:
            listener.bind(address)
            os.chmod(address, 0o600)
            listener.listen(_BACKLOG)
    return listener


def connect_private(path: Path) -> socket.socket:
    """A connected socket. It never blocks. Raises OSError."""
    with _opened(path) as (_, address), _new_socket() as connection:
        connection.connect(address)
    return connection


@contextmanager
def _opened(path: Path) -> Iterator[tuple[int, str]]:
    """The descriptor of the folder, and the address of the socket."""
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        address = f"/proc/self/fd/{folder}/{path.name}" if IS_LINUX else str(path.absolute())
        if len(os.fsencode(address)) <= _ADDRESS_BYTES_MAX:
            yield folder, address
        else:
            from tempfile import TemporaryDirectory

            # Only `bind` and `connect` need the link. TMPDIR may itself be too long.
            with TemporaryDirectory(prefix="flo-", dir="/tmp") as private:
                os.symlink(path.absolute().parent, f"{private}/link")
                yield folder, f"{private}/link/{path.name}"
    finally:
        os.close(folder)


@contextmanager
def _new_socket() -> Iterator[socket.socket]:
    """It is closed only after an error."""
    created = socket.socket(socket.AF_UNIX)
    try:
        created.setblocking(False)
        yield created
    except BaseException:
        created.close()
        raise
