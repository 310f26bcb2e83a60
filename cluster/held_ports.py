"""Free ports of this machine, for the nodes of tests (`cluster.testing`)."""

import socket
from random import SystemRandom
from types import TracebackType

from cluster.config.http import IRONFLOW_PORT_DISTANCE
from flo._util.system import SHARES_BOUND_PORTS

HOST = "127.0.0.1"
PORTS = [port for port in range(10_100, 32_000) if port // IRONFLOW_PORT_DISTANCE % 2]
"""Below the range that the kernel uses for outgoing connections: otherwise a node that dials a peer
before it listens could be connected to itself, and occupy the peer's port. None is 123 above
another, where a `flo node` serves Ironflow's API."""


def free_ports(count: int) -> list[int]:
    """Ports of this machine that were free a moment ago."""
    with HeldPorts(count) as held:
        return held.numbers


class HeldPorts:
    """Free ports, reserved until `close`; a context manager.

    A server can listen on them, repeatedly, if it sets SO_REUSEADDR as asyncio servers do: Linux
    lets it share a port with sockets that do not listen. Other systems do not, so there the ports
    are released at once.
    """

    def __init__(self, count: int, *, adjacent: bool = False) -> None:
        """At most 100 can be `adjacent`."""
        self.numbers: list[int] = []
        self._sockets: list[socket.socket] = []
        rng = SystemRandom()
        while len(self.numbers) < count:
            each = socket.socket()
            port = self.numbers[-1] + 1 if adjacent and self.numbers else rng.choice(PORTS)
            try:
                if adjacent and port not in PORTS:
                    raise OSError("the port is outside the range that tests may use")
                each.bind((HOST, port))
            except OSError:
                each.close()
                if adjacent:
                    self.close()
                    self.numbers, self._sockets = [], []
                continue
            # Not earlier: otherwise two reservations could share a port too.
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._sockets.append(each)
            self.numbers.append(port)
        if not SHARES_BOUND_PORTS:
            self.close()

    def close(self) -> None:
        """Releases the ports. May be called twice."""
        for each in self._sockets:
            each.close()

    def __enter__(self) -> "HeldPorts":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
