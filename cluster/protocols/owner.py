"""What a client connection needs of the gateway."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from cluster.config.node import Limits
    from cluster.protocols.client_responses import ClientResponseQueue
    from cluster.protocols.connection import Connection, ConnectionTakeoverProtocol
    from cluster.protocols.handler import (
        HandlerConnection,
        ProtocolHandler,
        SerialHandler,
    )
    from cluster.protocols.request_scheduler import RequestScheduler
    from cluster.protocols.runner import RequestRunner
    from cluster.util.byte_budget import ByteBudget
    from flo.wire.status import Refusal


class GatewayForResponses(Protocol):
    """The part of `Gateway` that `ClientResponseQueue` uses."""

    @property
    def limits(self) -> Limits: ...

    @property
    def loop(self) -> asyncio.AbstractEventLoop: ...

    @property
    def router(self) -> RequestRunner: ...

    @property
    def is_stopping(self) -> bool:
        """Whether the node ends its connections."""
        ...

    @property
    def unread(self) -> ByteBudget:
        """Unread responses of all clients."""
        ...

    def has_capacity(self, nbytes: int) -> bool:
        """Whether clients may leave this many more bytes unread."""
        ...

    def flush_later(self, answers: ClientResponseQueue) -> None:
        """Calls `answers.flush` at the end of this pass of the event loop."""
        ...


class GatewayForConnections(GatewayForResponses, Protocol):
    """The part of `Gateway` that a connection uses."""

    @property
    def scheduler(self) -> RequestScheduler: ...

    @property
    def read_buffer(self) -> memoryview: ...

    @property
    def new_handler(self) -> Callable[[Limits], ProtocolHandler]:
        """Creates the protocol's side of a connection."""
        ...

    @property
    def serial_handlers(
        self,
    ) -> dict[str, Callable[[HandlerConnection], SerialHandler]]: ...

    @property
    def successors(self) -> dict[str, ConnectionTakeoverProtocol]: ...

    def admit(self, connection: Connection) -> Refusal | None:
        """Counts the connection, or returns why it is refused."""
        ...

    def may_linger(self, connection: Connection) -> bool:
        """Whether to wait until this refused client has read the reason."""
        ...

    def dismiss(self, connection: Connection, answers: ClientResponseQueue) -> None:
        """Forgets a closed connection."""
        ...
