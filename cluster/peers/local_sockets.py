"""The Unix sockets of the members of one machine: a folder that only its owner can enter, with a
socket for each node id."""

import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final

from flo._util.system import IS_LINUX

_BACKLOG: Final = 64
_OWNER_ONLY: Final = 0o700


class PeerUnixSockets:
    """The caller must hold the lock of the node's data directory. Raises OSError."""

    def __init__(self, folder: Path, node_id: int) -> None:
        folder.mkdir(_OWNER_ONLY, exist_ok=True)
        self._descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        # The path of a socket has about 100 bytes at most. This one is short in any folder.
        self._folder = f"/proc/self/fd/{self._descriptor}" if IS_LINUX else str(folder.absolute())
        self._own = self.path_of(node_id)
        self.listener = socket.socket(socket.AF_UNIX)
        try:
            self._listen()
        except OSError:
            self.listener.close()
            os.close(self._descriptor)
            raise

    def _listen(self) -> None:
        if os.fstat(self._descriptor).st_uid != os.geteuid():
            raise PermissionError("the folder belongs to another user")
        # At each start: Kubernetes opens the files of a volume to the pod's group.
        os.fchmod(self._descriptor, _OWNER_ONLY)
        with suppress(FileNotFoundError):
            os.unlink(self._own)
        self.listener.bind(self._own)
        os.chmod(self._own, 0o600)
        self.listener.listen(_BACKLOG)
        self.listener.setblocking(False)

    def path_of(self, node_id: int) -> str:
        return f"{self._folder}/{node_id}"

    def connect(self, node_id: int) -> socket.socket | None:
        """None if that node does not listen here. It never blocks."""
        try:
            connection = socket.socket(socket.AF_UNIX)
        except OSError:
            return None
        connection.setblocking(False)
        try:
            connection.connect(self.path_of(node_id))
        except OSError:
            connection.close()
            return None
        return connection

    def close(self) -> None:
        """After the server that has taken `listener`."""
        with suppress(OSError):
            os.unlink(self._own)
        os.close(self._descriptor)
