"""What the engine needs of its node to let callers of Ironflow's API in."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

if TYPE_CHECKING:
    from ssl import SSLContext


class AccessDenial(NamedTuple):
    code: str
    """One of Connect."""
    message: str


class ApiKeyAdminRequest(NamedTuple):
    """A request about the cluster's API keys, whose fields are within the limits of its keys."""

    action: Literal["list", "create", "rotate", "remove"]
    name: str = ""
    """A list has up to `limit` keys behind this name."""
    digest: str = ""
    """Of the new key, in hexadecimal digits. So an order can be repeated."""
    right: int = 0
    namespace: str = ""
    """Empty for all."""
    ttl_ms: int = 0
    keeps_open: bool = False
    limit: int = 1


class ApiKeyListEntry(NamedTuple):
    """A time of 0 is never."""

    name: str
    right: int
    namespace: str
    created_ms: int
    expires_ms: int
    used_ms: int = 0


class ApiKeyAdminResponse(NamedTuple):
    keys: Sequence[ApiKeyListEntry]
    """A page of the list; after a change the new key, unless this node is unconfirmed."""
    more: bool
    is_required: bool
    """Whether callers need a key now."""
    unconfirmed: Sequence[int]
    """The nodes that have not said that the change is in force there."""


class CallerContext(Protocol):
    """The caller of one call. Its permissions follow the cluster's keys until `leave`."""

    @property
    def home(self) -> bytes | None:
        """The namespace of its key, if that holds for only one."""
        ...

    def present(self, key: bytes) -> AccessDenial | None: ...

    def refuse(self, right: int, namespace: bytes | None, what: str) -> AccessDenial | None:
        """None stands for all namespaces. With the right 0 any key will do."""
        ...

    def audit(self, action: str, namespace: bytes, name: bytes) -> None: ...

    async def order(self, order: ApiKeyAdminRequest) -> ApiKeyAdminResponse | AccessDenial:
        """The node runs it with this caller's permissions, never with the engine's."""
        ...

    @property
    def changes_keys(self) -> bool:
        """Whether it has ordered a change. That may lock it out, so nothing must end its call."""
        ...

    def leave(self) -> None: ...


class Authenticator(Protocol):
    @property
    def is_closed(self) -> bool:
        """Whether callers need a key."""
        ...

    def enter(
        self,
        peer: Sequence[Any] | None,
        own: Sequence[Any] | None,
        on_withdrawn: Callable[[], None],
        *,
        is_encrypted: bool,
    ) -> CallerContext:
        """`peer` and `own` are the connection's addresses. `on_withdrawn` must end the call."""
        ...

    @property
    def tls(self) -> "SSLContext | None":
        """With it, the port speaks TLS alone."""
        ...
