"""TCP keepalive, for clients and nodes.

Load balancers and firewalls forget idle connections, often after a few minutes, and tell neither
side. Probes keep a connection alive there, and end one whose other side is gone.
"""

import socket
from contextlib import suppress

IDLE_S, INTERVAL_S, PROBES = 30, 10, 3
"""After this time without data a probe is sent, then one every interval. Without a response to so
many of them, the connection ends."""
DEAD_AFTER_S = IDLE_S + INTERVAL_S * PROBES


def keep_alive(connection: socket.socket, *, unread_s: float = DEAD_AFTER_S) -> None:
    """Turns keepalive on. Where the system supports it, the connection also ends if the other side
    confirms no data for `unread_s`; otherwise this takes a quarter of an hour."""
    options = (
        ("TCP_KEEPIDLE", IDLE_S),
        ("TCP_KEEPALIVE", IDLE_S),  # its name on macOS
        ("TCP_KEEPINTVL", INTERVAL_S),
        ("TCP_KEEPCNT", PROBES),
        ("TCP_USER_TIMEOUT", round(unread_s * 1000)),  # only on Linux
    )
    # The connection works without them, so a system that refuses one does not matter.
    with suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in options:
        option: int | None = getattr(socket, name, None)
        if option is not None:
            with suppress(OSError):
                connection.setsockopt(socket.IPPROTO_TCP, option, value)
