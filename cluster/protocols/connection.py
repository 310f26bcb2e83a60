"""What the gateway knows of a client connection, whatever its protocol."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, cast

from cluster.gate.callers import UNKNOWN, origin_of
from flo._util.keepalive import keep_alive
from flo._util.system import peer_has_closed, unread_bytes, unsent_bytes

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.gate.gate import AccessGate
    from flo.wire.status import Refusal

_SYSTEM_BYTES: Final = 128 << 10
"""Size of the kernel's receive buffer. Left to itself, it grows to megabytes per connection, and
the node would be busy with leftover requests after many clients have disconnected."""
_UNREAD_S: Final = 30
"""How much longer than `connection_stall_s` the kernel waits for a client to confirm data."""
_TEXT_BYTES_MAX: Final = 200
_QUEUE_BYTES: Final = 1 << 10
"""More than a ping that a dead client leaves unconfirmed."""


class ClientIdentity(NamedTuple):
    """What a client has shown of itself."""

    protocol: str
    library: str | None = None
    name: str | None = None


class ConnectionInfo(NamedTuple):
    """One connection, for operators."""

    protocol: str
    library: str | None
    name: str | None
    address: str
    unanswered: int
    waiting: int
    unsent_bytes: int
    key: str | None = None
    """The name of its API key."""
    id: int = 0
    connected_ms: int = 0


class Connection(Protocol):
    def seen(self) -> ConnectionInfo: ...

    def close(self) -> None:
        """Closes after all running requests are answered, and starts no others."""
        ...

    def evict(self, is_lost: Callable[[int], bool]) -> None:
        """The node has no majority. Closes if the client waits for what only other nodes can do:
        `is_lost` tells that of a partition."""
        ...

    def abort(self) -> None:
        """Disconnects at once."""
        ...


class ConnectionTakeoverProtocol(Protocol):
    """A protocol that takes a connection over, since it does its own I/O: HTTP."""

    def take_over(
        self, former: Connection, transport: asyncio.Transport, data: bytes, waited_s: float
    ) -> None:
        """`data` is what the client has sent so far, which took it `waited_s`."""
        ...

    def refuse(self, refusal: Refusal) -> bytes:
        """The bytes that tell a client why its connection is refused."""
        ...


def address_of(transport: asyncio.Transport, end: str = "peername") -> str:
    # The name of a Unix socket, such as the engine's, is a string. A reset socket has None.
    name: object = transport.get_extra_info(end)
    return f"{name[0]}:{name[1]}" if isinstance(name, tuple) else "unknown"


def enter(
    gate: AccessGate, transport: asyncio.Transport, on_withdrawn: Callable[[], None]
) -> Caller:
    """The caller of a new connection, whose protocol is not known yet."""
    peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
    is_encrypted = transport.get_extra_info("ssl_object") is not None
    return gate.enter(UNKNOWN, origin_of(peer, own, is_encrypted=is_encrypted), on_withdrawn)


def tune(transport: asyncio.Transport, stall_s: float) -> None:
    """Sets the options of a client's socket."""
    connected = cast("socket.socket | None", transport.get_extra_info("socket"))
    if connected is not None:
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SYSTEM_BYTES)
        keep_alive(connected, unread_s=_UNREAD_S + stall_s)


def send_queue_bytes(transport: asyncio.Transport) -> int:
    """What the kernel holds that the client has not acknowledged; only Linux tells."""
    return unsent_bytes(transport.get_extra_info("socket").fileno())


def receive_queue_bytes(transport: asyncio.Transport) -> int:
    return unread_bytes(transport.get_extra_info("socket").fileno())


def has_send_queue(transport: asyncio.Transport) -> bool:
    """Whether the kernel holds data that the client has not taken."""
    return send_queue_bytes(transport) > _QUEUE_BYTES


def has_hung_up(transport: asyncio.Transport) -> bool:
    """Whether the kernel has the end of what the client sends, perhaps behind unread bytes. Only
    Linux tells of more than a reset."""
    if transport.is_closing():
        return True
    return peer_has_closed(transport.get_extra_info("socket").fileno())


def text_of(told: bytes) -> str | None:
    """The start of what a client calls itself."""
    return told[:_TEXT_BYTES_MAX].decode(errors="replace") or None
