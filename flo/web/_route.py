"""A row of the table of routes, and the request as its handler gets it."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias, TypedDict, Unpack

from flo.client import FloClient
from flo.web._answers import BYTES, JSON, BufferedHttpResponse, Document, SseResponse
from flo.web._context import AppContext
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    CursorInput,
    DurationInput,
    Field,
    IntInput,
    JsonObjectInput,
    NameInput,
    Schema,
    TrueOnlyInput,
)
from flo.web._node import HttpCaller, MultiProcessHostNode
from flo.wire.limits import LEASE_MS_MAX, NAMESPACE_BYTES_MAX, WAIT_MS_MAX
from flo.wire.messages.access import ADMIN, READ, WRITE

ANY_KEY = 0
NO_KEY = -1
"""In place of a permission."""

NAMESPACE = Field(
    "namespace",
    NameInput(NAMESPACE_BYTES_MAX, least=0),
    "The namespace to use. Default: `default`.",
)
WAIT = Field(
    "wait", DurationInput(WAIT_MS_MAX), "Long polling: waits up to this duration for a result.", 0
)
STALE = Field(
    "stale", BoolInput(), "Reads from the nearest replica, which may return outdated data.", False
)
PREFIX = Field("prefix", NameInput(least=0), "Lists only names with this prefix.", "")
LIMIT = Field("limit", IntInput(1, 1000), "The maximum number of items to return.", 100)
CURSOR = Field("cursor", CursorInput(), "The cursor returned with the previous page.")
PAGE = (LIMIT, CURSOR)
FORCE = Field("force", BoolInput(), "Deletes the queue or stream even if it is not empty.", False)
PAUSE = Field("delay", DurationInput(LEASE_MS_MAX), "Delays redelivery by this duration.", 0)
ALL = Field("all", TrueOnlyInput(), "Selects all dead letters.")


class Request:
    """`names` has the parameters of the path in their order; `args` those of the query, and the
    fields of a JSON body. All are checked. `client` has the request's namespace."""

    __slots__ = ("args", "body", "client", "headers", "is_head", "names", "port", "site", "visitor")

    site: AppContext
    client: FloClient
    names: list[Any]
    args: Mapping[str, Any]
    headers: dict[bytes, bytes]
    body: bytes
    is_head: bool
    port: int
    """The one that the client has connected to; 0 if it is unknown."""
    visitor: HttpCaller | None
    """None outside a node, where the client's key decides."""

    def readable(self) -> frozenset[bytes] | None:
        """The namespaces that the request's key may read; None for all."""
        if self.visitor is None:
            return None
        _, everywhere, rights = self.visitor.rights()
        return None if everywhere >= READ else frozenset(rights)

    def machine(self) -> MultiProcessHostNode | None:
        """The node's machine, if the request has come to a port that its members share."""
        return None if self.site.node is None else self.site.node.machine_at(self.port)

    def audit(self, action: str, name: str = "") -> None:
        if self.visitor is not None:
            self.visitor.audit(action, name.encode())


Handler: TypeAlias = Callable[[Request], Awaitable[Document | BufferedHttpResponse | SseResponse]]


class RawBody(NamedTuple):
    """A body that the handler takes or gives as bytes."""

    about: str
    types: tuple[str, ...] = (BYTES,)


class RouteOptions(TypedDict, total=False):
    query: tuple[Field, ...]
    body: JsonObjectInput | RawBody
    answer: Schema | RawBody
    others: Mapping[int, Schema | RawBody]
    headers: tuple[Field, ...]
    answer_headers: Mapping[str, str]
    is_global: bool
    is_local: bool
    in_database: bool
    right: int


@dataclass(slots=True)
class Route:
    method: str
    path: str
    """`{name}` stands for one segment, and a last `{key}` for all that follows."""
    summary: str
    handler: Handler
    group: str
    names: tuple[Field, ...]
    query: tuple[Field, ...] = ()
    body: JsonObjectInput | RawBody | None = None
    answer: Schema | RawBody = field(default_factory=lambda: RawBody("", (JSON,)))
    others: Mapping[int, Schema | RawBody] = field(default_factory=dict)
    """Further answers that are no problems, by status."""
    headers: tuple[Field, ...] = ()
    """The headers that the handler reads and checks."""
    answer_headers: Mapping[str, str] = field(default_factory=dict)
    is_global: bool = False
    """It has no namespace."""
    is_local: bool = False
    """It answers without the cluster, and however many requests are under way."""
    in_database: bool = False
    """Its namespace is the Redis database that its path begins with."""
    right: int | None = None
    """By default `READ` for GET and else `WRITE`; without a namespace `ADMIN`."""
    needs: int = field(init=False)
    """That right: in its namespace, or in all if it has none."""
    has_namespace: bool = field(init=False)
    parameters: dict[str, Field] = field(init=False)
    defaults: dict[str, object] = field(init=False)
    required: list[str] = field(init=False)

    def __post_init__(self) -> None:
        self.has_namespace = not (self.is_global or self.is_local)
        usual = ADMIN if not self.has_namespace else READ if self.method == "GET" else WRITE
        self.needs = usual if self.right is None else self.right
        is_named = self.has_namespace and not self.in_database
        query = (*self.query, NAMESPACE) if is_named else self.query
        self.parameters = {each.name: each for each in query}
        self.defaults = {each.name: each.default for each in query}
        self.required = [each.name for each in query if each.default is REQUIRED]


class Routes(list[Route]):
    """One part of the table. `names` are the parameters that its paths may have."""

    def __init__(self, group: str, *names: Field) -> None:
        self._group = group
        self._names = {f"{{{each.name}}}": each for each in names}

    def add(
        self, line: str, summary: str, **details: Unpack[RouteOptions]
    ) -> Callable[[Handler], Handler]:
        method, path = line.split()
        names = tuple(self._names[part] for part in path.split("/") if part.startswith("{"))

        def add(handler: Handler) -> Handler:
            self.append(Route(method, path, summary, handler, self._group, names, **details))
            return handler

        return add
