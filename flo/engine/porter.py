"""What the engine needs of its node to let callers of Ironflow's API in."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:
    from ssl import SSLContext


class Denial(NamedTuple):
    code: str
    """One of Connect."""
    message: str


class Visit(Protocol):
    """The caller of one call. Its rights follow the cluster's keys until `leave`."""

    @property
    def home(self) -> bytes | None:
        """The namespace of its key, if that holds for only one."""
        ...

    def present(self, key: bytes) -> Denial | None: ...

    def refuse(self, right: int, namespace: bytes | None, what: str) -> Denial | None:
        """None stands for all namespaces. With the right 0 any key will do."""
        ...

    def audit(self, action: str, namespace: bytes, name: bytes) -> None: ...

    def leave(self) -> None: ...


class Porter(Protocol):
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
    ) -> Visit:
        """`peer` and `own` are the connection's addresses. `on_withdrawn` must end the call."""
        ...

    @property
    def tls(self) -> "SSLContext | None":
        """With it, the port speaks TLS alone."""
        ...
