"""Listens on a TCP address, for clients or for other nodes."""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, cast

from cluster.util.addresses import Address, is_every_interface
from flo._util.forks import forget, keep_from_children

if TYPE_CHECKING:
    from collections.abc import Callable

logger = logging.getLogger("flo.node")

BACKLOG = 1024
"""After a failover, all clients of a node connect to the others at once."""


async def listen(
    loop: asyncio.AbstractEventLoop,
    new_protocol: Callable[[], asyncio.BaseProtocol],
    host: str,
    port: int,
    *,
    is_shared: bool = False,
) -> asyncio.Server:
    """Starts to listen. `::` serves IPv4 as well, where nobody else has its port. The kernel
    spreads the connections of a shared port over the processes that listen there. Raises
    OSError."""
    both = _both_families(port, is_shared) if ":" in host and is_every_interface(host) else None
    if both is not None:
        server = await loop.create_server(new_protocol, sock=both, backlog=BACKLOG)
    else:
        server = await loop.create_server(
            new_protocol, host, port, backlog=BACKLOG, reuse_port=is_shared
        )
    for descriptor in _descriptors(server):
        keep_from_children(descriptor)
    return server


async def stop_listening(server: asyncio.Server) -> None:
    """Closes the sockets. Connections stay open, and each has reached its protocol by then."""
    # asyncio makes the transport of a connection one iteration after accepting it, and leaks the
    # connection if its server has closed in between. uvloop continues accepting, without that
    # fault.
    for descriptor in _descriptors(server):
        asyncio.get_running_loop().remove_reader(descriptor)
    try:
        await asyncio.sleep(0)
    finally:
        for descriptor in _descriptors(server):
            forget(descriptor)
        server.close()
    # The protocol hears of the last connection, and then of its loss if it ends it at once.
    for _ in range(2):
        await asyncio.sleep(0)


def port_of(server: asyncio.Server) -> int:
    """The actual port, also if 0 was asked for."""
    return int(address_of(server)[1])


def address_of(server: asyncio.Server) -> tuple[Any, ...]:
    """What `getsockname` says."""
    # uvloop has a list of sockets where asyncio has a tuple.
    return cast("tuple[Any, ...]", cast(Any, server).sockets[0].getsockname())


def outer_address(server: asyncio.Server) -> str:
    """One of its addresses that other machines may reach; empty if it listens on loopback alone."""
    for each in cast(Any, server).sockets:
        name = each.getsockname()
        found = ip_address(name[0])
        if not (getattr(found, "ipv4_mapped", None) or found).is_loopback:
            return str(Address(name[0], name[1]))
    return ""


def _descriptors(server: asyncio.Server) -> list[int]:
    return [each.fileno() for each in cast(Any, server).sockets or ()]


def _both_families(port: int, is_shared: bool) -> socket.socket | None:
    """A socket for IPv6 and IPv4; None if there is none, or only IPv6 is free.

    Event loops restrict the ones that they make to IPv6.
    """
    if not socket.has_dualstack_ipv6():
        return None
    try:
        return socket.create_server(
            ("::", port),
            family=socket.AF_INET6,
            backlog=BACKLOG,
            reuse_port=is_shared,
            dualstack_ipv6=True,
        )
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
    logger.warning("port %d is taken for IPv4: [::]:%d can serve IPv6 only", port, port)
    return None
