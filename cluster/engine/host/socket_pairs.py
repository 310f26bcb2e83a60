"""The way of the engine's process to the cluster: socket pairs, whose other ends its node serves.

So the engine needs no key and no certificate. Its client opens one for each node, as it would over
TCP, and each leader keeps the limits of a connection of its own. The node forwards the requests.
"""

import socket

from cluster.engine.host.ipc import Outbox
from flo._rpc.connection import connect_socket
from flo._rpc.endpoints import Endpoint
from flo._rpc.transport import Channel, LostCallback


class SocketPairConnector:
    """Implements `Connector`."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        if not self._outbox.is_empty:
            raise OSError(
                "the engine process cannot open a connection to its node, which has not read its "
                "earlier messages yet"
            )
        ours, theirs = socket.socketpair()
        self._outbox.give(theirs)
        return await connect_socket(ours, endpoint, on_lost)
