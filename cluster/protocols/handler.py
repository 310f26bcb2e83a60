"""The interface of a protocol: it turns bytes into requests, and answers into bytes. Connections do
the I/O and enforce the limits for all protocols."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING, NamedTuple, Protocol

from cluster.gate.request import ClientRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.callers import Caller
    from cluster.gate.request import ProtocolLimits
    from cluster.primitives.operation import Answer
    from cluster.protocols.connection import ClientIdentity
    from cluster.protocols.runner import RequestRunner
    from flo.wire.messages.core import Body, CallContext
    from flo.wire.status import Refusal


class ReceivedRequest(ClientRequest):
    """One request of a client, and how its response is sent."""

    __slots__ = ("encode", "in_order", "minds_room", "request_id")

    def __init__(
        self,
        body: Body,
        context: CallContext | None,
        protocol_limits: ProtocolLimits,
        encode: Callable[[Answer], bytes],
        *,
        in_order: bool = True,
        request_id: int = 0,
        minds_room: bool = False,
    ) -> None:
        # Assigned here: one call less for each request.
        self.body = body
        self.context = context
        self.protocol_limits = protocol_limits
        self.caller = None
        self.encode = encode
        self.in_order = in_order
        """True if the response must follow those of all earlier requests."""
        self.request_id = request_id
        """Identifies the request for a later `CancelWait` on this connection."""
        self.minds_room = minds_room
        """True if `encode` itself refuses a read while too much is unread. Otherwise it may be
        called a second time, with that refusal."""


class DirectReply(NamedTuple):
    """Bytes that the protocol handler answers itself: a greeting, or something that is no
    request."""

    answer: bytes
    """Sent in order, like the response to a request."""
    close: str | None = None
    """Why the connection is closed afterwards, for the log unless empty; None if it stays open."""


class ProtocolHandler(Protocol):
    """One protocol on one connection, without I/O. It never raises, whatever a client sends.

    Requests of one connection run at the same time; only their responses have an order.
    """

    @property
    def buffered_bytes(self) -> int:
        """Size of the incomplete request that it holds."""
        ...

    def receive(self, data: bytes) -> list[ReceivedRequest | DirectReply]:
        """Returns all requests that these bytes complete, in order.

        A request that is too long is refused as soon as that is known, and closes the connection.
        """
        ...

    def refuse(self, refusal: Refusal) -> bytes:
        """The bytes that tell a client why its connection is refused before its first request."""
        ...

    def introduce(self) -> ClientIdentity:
        """The protocol's name, and what the client has told of itself."""
        ...


class HandlerConnection(Protocol):
    """What a `SerialHandler` or a `ServerPushHandler` may ask of its connection."""

    @property
    def caller(self) -> Caller:
        """The client's key and permissions, by which the connection checks each request."""
        ...

    def address(self, end: str) -> str:
        """Host and port of "peername" or "sockname"."""
        ...

    def has_capacity(self, nbytes: int) -> bool:
        """Whether a response of this length may be buffered until the client reads it."""
        ...

    def abort(self) -> None: ...

    def close(self) -> None:
        """Closes after all running requests are answered, and starts no others."""
        ...

    def push(self, item: ReceivedRequest | DirectReply) -> None:
        """Queues a request or a message of the protocol handler's own, behind those of the
        client."""
        ...

    def send(self, frame: bytes, *, needs_room: bool) -> bool:
        """Sends bytes behind the responses that are made, and before those that are awaited. With
        `needs_room` it returns false instead if too much is unread."""
        ...

    @property
    def is_behind(self) -> bool:
        """Whether answers wait for the client to read, or its requests for the node."""
        ...

    @property
    def is_gone(self) -> bool:
        """Whether the client sends nothing more, so that nothing may be taken for it."""
        ...

    def unread_input(self) -> int | None:
        """Bytes that have arrived and are not read yet; None if the client sends nothing more."""
        ...

    def output_bytes(self) -> int:
        """The size of all responses so far, written or not."""
        ...

    def acknowledged_bytes(self) -> int:
        """How many of those the client's machine has at least. Only Linux knows more than that
        they have reached the kernel."""
        ...

    def cut_off(self, why: str) -> None:
        """Disconnects, and logs what the client has done."""
        ...


class ServerPushHandler(ProtocolHandler):
    """A protocol that also sends without being asked, through `HandlerConnection.push`."""

    @abstractmethod
    def stop_pushing(self) -> None:
        """Called when the connection begins to close, and when it is lost."""

    @abstractmethod
    def lose(self) -> None:
        """Frees its buffers, as the connection is lost."""

    @abstractmethod
    def farewell(self) -> bytes:
        """The last bytes before the node closes the connection."""


class SerialHandler(ProtocolHandler):
    """A protocol whose requests run one after another. The protocol handler keeps those that must
    wait, and `receive(b"")` returns the next ones.

    Its clients write a whole pipeline before they read, so their requests run on while there is
    room for the unread responses.
    """

    runner: RequestRunner
    """Runs its requests."""
    awaited = 0
    """Its requests without a response; `receive` is called only while there are none."""
    minds_input = False
    """Whether it needs `note_input`."""

    @property
    @abstractmethod
    def has_backlog(self) -> bool:
        """Whether it keeps requests."""

    @abstractmethod
    def begin_anew(self) -> None:
        """Called when bytes arrive after everything was answered."""

    @abstractmethod
    def note_input(self, nbytes: int) -> None:
        """Called as soon as bytes arrive, and with 0 when either side closes in an orderly way."""

    @abstractmethod
    def note_close(self, *, is_lost: bool, has_more: bool) -> None:
        """The client sends nothing more. Unless the connection `is_lost`, it may still read.
        `has_more` tells that requests wait behind those in progress."""

    @abstractmethod
    def drop(self) -> None:
        """Forgets the requests that have not begun, as the connection ends."""
