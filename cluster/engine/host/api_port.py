"""The port of Ironflow's API. The node listens, and lends the socket to each life of its engine,
so connections wait in the backlog while that starts."""

import logging
import select
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.util.addresses import Address, is_every_interface
from flo._util.forks import forget, keep_from_children

if TYPE_CHECKING:
    from cluster.util.clock import Clock

RETRY_S: Final = 1.0
_BACKLOG: Final = 1024

logger = logging.getLogger("flo.node")


class ApiPort:
    """Port 0 is none. The members of a machine share theirs."""

    def __init__(self, address: Address, clock: "Clock", *, is_shared: bool = False) -> None:
        self._is_shared = is_shared
        self._address = address
        self._clock = clock
        self.listener: socket.socket | None = None
        self._retry_at: float | None = None
        self._was_called = False
        self._host = ""
        """As an IP address. A name is looked up once, since that blocks."""

    def open(self) -> None:
        """If the port is taken, `was_called` keeps trying."""
        if not self._address.port:
            return
        try:
            self._host = self._host or _resolved(self._address.host)
            listener = _listener(self._host, self._address.port, self._is_shared)
        except OSError as error:
            if self._retry_at is None:
                logger.warning(
                    "cannot listen for Ironflow clients on %s: %s. The node runs without that "
                    "API until the port is free; set --ironflow-port to another port, or to 0 to "
                    "disable the API",
                    self._address,
                    (error.strerror or str(error)).partition(" (")[0],
                )
            self._retry_at = self._clock.monotonic() + RETRY_S
            return
        if self._retry_at is not None:
            logger.info("%s is free now: listening for Ironflow clients", self._address)
        keep_from_children(listener.fileno())
        self.listener, self._retry_at = listener, None

    def was_called(self) -> bool:
        """Whether a client has ever connected."""
        if self._retry_at is not None and self._clock.monotonic() >= self._retry_at:
            self.open()
        if self.listener is not None and not self._was_called:
            pending = select.poll()
            pending.register(self.listener, select.POLLIN)
            self._was_called = bool(pending.poll(0))
        return self._was_called

    def close(self) -> None:
        """Stop the engine first. May be called twice."""
        listener, self.listener, self._retry_at = self.listener, None, None
        if listener is not None:
            forget(listener.fileno())
            with suppress(OSError):  # On Linux this also ends the copies of other processes.
                listener.shutdown(socket.SHUT_RDWR)
            listener.close()


def _resolved(host: str) -> str:
    """Of a name with both kinds of address, that of IPv4."""
    if ":" in host or is_every_interface(host):
        return host
    return str(min([(each[0], each[4][0]) for each in socket.getaddrinfo(host, None)])[1])


def _listener(host: str, port: int, is_shared: bool) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    both = ":" in host and is_every_interface(host) and socket.has_dualstack_ipv6()
    listener = socket.create_server(
        (host, port), family=family, backlog=_BACKLOG, reuse_port=is_shared, dualstack_ipv6=both
    )
    listener.setblocking(False)
    # Connections inherit it. The head and the body of a response are two writes.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener
