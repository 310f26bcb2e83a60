"""What a client knows of its connection to one node."""

import os
import socket
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from flo._rpc.auth import NotYetError, WrongKeyError
from flo._rpc.endpoints import Endpoint
from flo._rpc.health import NodeHealth
from flo._rpc.transport import Channel, ChannelLost, Reply
from flo.exceptions import ConnectionFailedError, UnauthorizedError
from flo.wire.messages.core import CallContext, Ping
from flo.wire.status import Ran

if TYPE_CHECKING:
    import asyncio

PING = CallContext(deadline_ms=1000)
REFUSED_PAUSE_S = 2.0
"""How long a node is not asked again that has refused the key."""
_OTHERS_S = 0.5
"""How long the other nodes have after that to accept the key: they may know newer keys."""


class PoolNode:
    """The state of the connection to one address."""

    __slots__ = (
        "channel",
        "connected_at_s",
        "connecting",
        "doubting",
        "error",
        "error_type",
        "failures",
        "fell_silent",
        "is_busy",
        "not_before_s",
        "refused_s",
        "round_trip_s",
        "trusted_until_s",
    )

    def __init__(self) -> None:
        self.channel: Channel | None = None
        self.connected_at_s = 0.0
        self.round_trip_s: float | None = None
        self.connecting: asyncio.Task[None] | None = None
        self.doubting: asyncio.Task[None] | None = None
        self.trusted_until_s = 0.0
        self.failures = 0
        self.fell_silent = False
        """It gets no calls until it has answered a ping: it may accept connections only."""
        self.not_before_s = 0.0
        self.error = "not tried yet"
        self.error_type: type[OSError] = OSError
        self.is_busy = False
        """At the last attempt it could not check the key, or name its cluster, yet."""
        self.refused_s: float | None = None
        """When it refused the key, if it did so at the last attempt."""

    def note_error(self, error: OSError, now: float) -> None:
        """Records why no connection was made."""
        self.error = _reason(error)
        self.error_type = type(error)
        self.is_busy = isinstance(error, NotYetError)
        self.refused_s = now if isinstance(error, WrongKeyError) else None

    def refuses(self, now: float) -> bool:
        """Whether it has refused the key a moment ago."""
        return self.refused_s is not None and now < self.refused_s + REFUSED_PAUSE_S


class ApiKeyRejection(NamedTuple):
    """A node has refused the key, and no other has accepted it."""

    error: UnauthorizedError
    patience_s: float
    """How long to wait for other nodes before the error is raised."""


def refusal_among(nodes: Mapping[Endpoint, PoolNode], now: float) -> ApiKeyRejection | None:
    """The earliest refusal of the key by a node that is not being asked again."""
    found = [
        (node.refused_s, endpoint)
        for endpoint, node in nodes.items()
        if node.refused_s is not None and node.connecting is None
    ]
    if not found:
        return None
    refused_s, endpoint = min(found)
    error = UnauthorizedError(f"{nodes[endpoint].error} (at {endpoint})", ran=Ran.NO)
    is_trying = any(node.connecting is not None for node in nodes.values())
    return ApiKeyRejection(error, max(0.0, refused_s + _OTHERS_S - now) if is_trying else 0.0)


def connection_error(nodes: Iterable[PoolNode], message: str) -> ConnectionFailedError:
    """The error for nodes that could not be reached, with the type of each failure."""
    error = ConnectionFailedError(message)
    error._connect_errors = tuple(node.error_type for node in nodes)
    return error


async def expect_answer(channel: Channel) -> None:
    """Returns when the node has answered a ping. Otherwise closes the channel, and raises
    OSError if the node has ended it."""
    answer: Reply | None = None
    try:
        answer = await channel.send(Ping(), PING)
    finally:
        if answer is None or isinstance(answer, ChannelLost):
            channel.close("the node does not respond")
    if isinstance(answer, ChannelLost):
        raise OSError(answer.message)


def health_of(endpoint: Endpoint, node: PoolNode, now: float) -> NodeHealth:
    """The same for users."""
    channel = node.channel
    return NodeHealth(
        endpoint=str(endpoint),
        connected_for_s=None if channel is None else now - node.connected_at_s,
        unanswered=0 if channel is None else channel.unanswered,
        round_trip_ms=None if node.round_trip_s is None else node.round_trip_s * 1000,
        failures=node.failures,
        last_error=None if channel is not None else node.error,
        retry_in_s=0.0 if channel is not None else max(0.0, node.not_before_s - now),
    )


def _reason(error: OSError) -> str:
    """The system's message, without the address that asyncio adds."""
    if isinstance(error, socket.gaierror) or not error.errno:
        return error.strerror or str(error)
    return os.strerror(error.errno)
