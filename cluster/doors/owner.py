"""What a client connection needs of the gateway."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from cluster.config.node import Limits
    from cluster.doors.client_answers import ClientAnswers
    from cluster.doors.connection import Connection, Successor
    from cluster.doors.door import Door, Link, SerialDoor
    from cluster.doors.intake import Intake
    from cluster.doors.runner import RequestRunner
    from cluster.util.byte_budget import Room
    from flo.wire.status import Refusal


class AnswerOwner(Protocol):
    """The part of `Gateway` that `ClientAnswers` uses."""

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
    def unread(self) -> Room:
        """Unread answers of all clients."""
        ...

    def has_room(self, nbytes: int) -> bool:
        """Whether clients may leave this many more bytes unread."""
        ...

    def flush_later(self, answers: ClientAnswers) -> None:
        """Calls `answers.flush` at the end of this pass of the event loop."""
        ...


class ConnectionOwner(AnswerOwner, Protocol):
    """The part of `Gateway` that a connection uses."""

    @property
    def intake(self) -> Intake: ...

    @property
    def read_buffer(self) -> memoryview: ...

    @property
    def new_door(self) -> Callable[[Limits], Door]:
        """Creates the protocol's side of a connection."""
        ...

    @property
    def serial_doors(self) -> dict[str, Callable[[Link], SerialDoor]]: ...

    @property
    def successors(self) -> dict[str, Successor]: ...

    def admit(self, connection: Connection) -> Refusal | None:
        """Counts the connection, or returns why it is refused."""
        ...

    def may_linger(self, connection: Connection) -> bool:
        """Whether to wait until this refused client has read the reason."""
        ...

    def dismiss(self, connection: Connection, answers: ClientAnswers) -> None:
        """Forgets a closed connection."""
        ...
