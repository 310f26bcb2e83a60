"""What a handler of the API gets and gives. Handlers know neither HTTP nor protobuf.

A message of Connect is a `Message` with the field names in snake case. A field that the request
lacks is absent, and one of a reply that is None is left out. Integers are `int`, a timestamp is
unix milliseconds, a duration milliseconds, and an enum its short name, as `"completed"`.
A field mask is a list of names, and bytes that hold JSON stay `bytes`, unchecked.
A payload `x` and its twin `x_value` are the one field `x`, with any JSON value.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol, TypeAlias, TypeVar

from cluster.engine.auth import CallerContext
from flo.functions._store.gateway import Gateway

Message: TypeAlias = dict[str, Any]
Part = TypeVar("Part")


class ApiError(Exception):
    """A response that refuses a call. `code` is one of Connect, and gives the HTTP status unless
    `status` does. `name` replaces the message in the field `error` of REST."""

    def __init__(self, code: str, message: str, *, status: int = 0, name: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.status = status
        self.name = name


def invalid(message: str) -> ApiError:
    return ApiError("invalid_argument", message)


def not_found(message: str) -> ApiError:
    return ApiError("not_found", message)


class ApiContext(Protocol):
    """What all calls of one engine share."""

    folder: Path | None
    """In the node's data directory, for files that can be built again. It may not exist yet."""

    @property
    def is_closed(self) -> bool:
        """Whether callers need a key."""
        ...

    def gateway_of(self, namespace: bytes) -> Gateway:
        """With all permissions: only for a namespace that the handler has checked."""
        ...

    def part(self, make: "Callable[[ApiContext], Part]") -> Part:
        """The one object that `make` gives for this engine; for state in memory."""
        ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs work beside the calls, until it ends or the engine stops."""
        ...

    def finish(self, work: Coroutine[Any, Any, None]) -> None:
        """The same for work that gives leases back: a stopping engine waits for it."""
        ...


class Call(NamedTuple):
    """The handler of a call is cancelled when its client goes away."""

    site: ApiContext
    gateway: Gateway
    """That of the environment's namespace."""
    headers: Mapping[str, str]
    """With names in lower case."""
    path: Mapping[str, str]
    """The decoded parts that the route's pattern names."""
    query: Mapping[str, str]
    body: bytes
    """Of a REST call, already inflated."""
    caller_context: CallerContext | None = None
    """The caller, for a handler that checks more than the call's permission."""

    @property
    def environment_id(self) -> str:
        return "env_" + self.gateway.namespace.decode()


class RestReply(NamedTuple):
    """Of a REST call. The body is sent as JSON, bytes as they are, and None as no body."""

    body: object = None
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()


class StreamBatch:
    """One or more items of a stream or a WebSocket, for one write. Calls that yield the same batch
    share the work of encoding it."""

    __slots__ = ("encoded", "items")

    def __init__(self, items: Sequence[Message]) -> None:
        self.items = items
        self.encoded: dict[object, Any] = {}


class UnaryRpc(NamedTuple):
    method: str
    """Such as "IronflowService/GetRun"."""
    handle: Callable[[Call, Message], Awaitable[Message]]


class ServerStream(NamedTuple):
    method: str
    handle: Callable[[Call, Message], AsyncIterator[Message | StreamBatch]]
    refusal: Callable[[Call, Callable[[], Message]], ApiError | None] | None = None
    """For an error that the client must see in the HTTP status, which a begun stream has sent. Its
    second argument decodes the request."""


class BidiStream(NamedTuple):
    """A method that streams both ways. The requests end when the client has closed its side."""

    method: str
    handle: Callable[[Call, AsyncIterator[Message]], AsyncIterator[Message | StreamBatch]]


class RestRoute(NamedTuple):
    verb: str
    pattern: str
    """Such as "/api/v1/config/{name}". A last part `{name*}` may contain slashes."""
    handle: Callable[[Call], Awaitable[RestReply]]
    bytes_max: int = 0
    """For the body, if it has a limit of its own."""
    unread: Callable[[Call, ApiError], Awaitable[None]] | None = None
    """Hears of a body that is refused, and may raise another error."""
    admit: Callable[[Call], Awaitable[object]] | None = None
    """Of a route that needs no key: refuses strangers before a large body is read."""


class WatchRoute(NamedTuple):
    """A WebSocket on which only the server speaks. The handler checks the call and notes where the
    changes begin; the handshake ends after that, and each item is then sent as JSON."""

    pattern: str
    handle: Callable[[Call], Awaitable[AsyncIterator[object]]]


class WebSocketRoute(NamedTuple):
    """A WebSocket on which both speak. The handler gets the client's frames as they are, and each
    of its items is sent as JSON; bytes are JSON already."""

    pattern: str
    handle: Callable[[Call, AsyncIterator[bytes]], AsyncIterator[object]]


Route: TypeAlias = UnaryRpc | ServerStream | BidiStream | RestRoute | WatchRoute | WebSocketRoute
"""A module of handlers lists its own as `ROUTES`."""
