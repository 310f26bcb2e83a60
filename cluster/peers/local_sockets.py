"""The Unix sockets of the members of one machine: a folder that only its owner can enter, with a
socket for each node id."""

import socket
from contextlib import suppress
from pathlib import Path

from flo._util.unix_sockets import bind_private, connect_private


class PeerUnixSockets:
    """The caller must hold the lock of the node's data directory. Raises OSError."""

    def __init__(self, folder: Path, node_id: int) -> None:
        self._folder = folder.absolute()
        self._own = self._folder / str(node_id)
        self.listener = bind_private(self._own)

    def connect(self, node_id: int) -> socket.socket | None:
        """None if that node does not listen here. It never blocks."""
        try:
            return connect_private(self._folder / str(node_id))
        except OSError:
            return None

    def close(self) -> None:
        """After the server that has taken `listener`."""
        with suppress(OSError):
            self._own.unlink()
