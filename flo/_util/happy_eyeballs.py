"""Connects to a name that has several addresses, for clients and nodes.

One of them may be dead: a container that is gone, or a family of addresses that leads nowhere.
Such an address answers nothing, so the next one is tried after a moment, while the first still may
answer (RFC 8305). uvloop's `create_connection` tries one after the other instead.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from ssl import SSLContext

NEXT_AFTER_S = 0.25
"""How long an address is tried alone."""

_Made = TypeVar("_Made", bound=asyncio.BaseProtocol)
_Found = tuple[int, int, int, str, Any]
"""A row of `getaddrinfo`."""


async def create_connection(
    make_protocol: Callable[[], _Made], host: str, port: int, tls: "SSLContext | None" = None
) -> tuple[asyncio.Transport, _Made]:
    """Like the event loop's method. Raises OSError, and UnicodeError for an impossible name."""
    loop = asyncio.get_running_loop()
    secure: dict[str, Any] = {} if tls is None else {"ssl": tls, "server_hostname": host}
    if _is_literal(host):
        return await loop.create_connection(make_protocol, host, port, **secure)
    found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    connected = await _first(_alternate(found))
    handed_over = False
    try:
        made = await loop.create_connection(make_protocol, sock=connected, **secure)
        handed_over = True
    finally:
        if not handed_over:
            connected.close()
    return made


async def connect_address(address: str, port: int) -> socket.socket:
    """A non-blocking socket that is connected to an IP address. Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return await _connect((family, socket.SOCK_STREAM, 0, "", (address, port)))


def own_addresses(host: str) -> list[str]:
    """Those of the name's addresses that this machine has; sends nothing to them. Blocks."""
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []
    return [str(each[4][0]) for each in found if _can_bind(each)]


def stays_on_machine(transport: asyncio.BaseTransport) -> bool:
    """Whether both ends of a connection are on this machine."""
    peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
    return bool(peer and own and (peer[0] == own[0] or peer[0].startswith("127.")))


def _can_bind(found: _Found) -> bool:
    family, kind, protocol, _, address = found
    try:
        with socket.socket(family, kind, protocol) as probe:
            probe.bind(address)
    except OSError:
        return False
    return True


def _is_literal(host: str) -> bool:
    """Whether this is an address, which needs no resolver."""
    return ":" in host or host.replace(".", "").isdecimal()


def _alternate(found: Sequence[_Found]) -> list[_Found]:
    """The resolver's order, with the two families in turn: one of them may lead nowhere."""
    first = [each for each in found if each[0] == found[0][0]]
    others = [each for each in found if each[0] != found[0][0]]
    shared = min(len(first), len(others))
    pairs = [each for pair in zip(first, others, strict=False) for each in pair]
    return pairs + first[shared:] + others[shared:]


async def _first(found: list[_Found]) -> socket.socket:
    """A socket that is connected to the first address that answers. Raises the first OSError if
    none does."""
    waiting = list(reversed(found))
    trying: set[asyncio.Task[socket.socket]] = set()
    failed: OSError | None = None
    try:
        while waiting or trying:
            if waiting:
                trying.add(asyncio.create_task(_connect(waiting.pop())))
            done, trying = await asyncio.wait(
                trying,
                timeout=NEXT_AFTER_S if waiting else None,
                return_when=asyncio.FIRST_COMPLETED,
            )
            for task in done:
                error = task.exception()
                if error is None:
                    trying |= done - {task}
                    return task.result()
                if not isinstance(error, OSError):
                    raise error
                failed = failed or error
    finally:
        for task in trying:
            task.add_done_callback(_close)
            task.cancel()
    raise failed or OSError("the host name does not resolve to any address")


async def _connect(to: _Found) -> socket.socket:
    family, kind, protocol, _, address = to
    connecting = socket.socket(family, kind, protocol)
    connected = False
    try:
        connecting.setblocking(False)
        connecting.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(connecting, address)
        connected = True
    finally:
        if not connected:
            connecting.close()
    return connecting


def _close(task: asyncio.Task[socket.socket]) -> None:
    """Closes a connection that came too late."""
    if not task.cancelled() and task.exception() is None:
        task.result().close()
