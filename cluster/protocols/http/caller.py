"""The key of an HTTP connection, and the check of its requests.

The application checks each route for its permission. What it then asks of the node is checked again
like the requests of any client, since `AuthorizedRunner` gives each the caller of the HTTP request.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.gate import refusals
from cluster.gate.grants import NOBODY
from cluster.protocols.http.heads import problem
from flo.wire.messages.core import OpenSession
from flo.wire.messages.group import GroupSettle
from flo.wire.messages.queue import QueueSettle

if TYPE_CHECKING:
    from cluster.gate.admission import AdmissionControl
    from cluster.gate.callers import Caller
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest
    from flo.wire.status import Refusal

Denial: TypeAlias = tuple[int, str, str]
"""Status, code and detail of a problem."""

_ASKING: Final[ContextVar[Caller | None]] = ContextVar("flo http caller", default=None)
_OF_CLIENT: Final[frozenset[type]] = frozenset((OpenSession, QueueSettle, GroupSettle))
"""All requests share the sessions, and what one with a revoked key has just taken must go back."""
_DENIALS: Final = (
    (refusals.NO_KEY, 401, "no_key"),
    (refusals.WRONG_KEY, 401, "wrong_key"),
    (refusals.ROOT_IN_CLEAR, 401, "wrong_key"),
    (refusals.TOO_MANY_WRONG_KEYS, 429, "too_many_wrong_keys"),
    (refusals.KEYS_BEHIND, 503, "keys_behind"),
)


class HttpCaller:
    """Implements `flo.web._node.HttpCaller` for one connection, whose requests run one at a
    time."""

    __slots__ = ("_header", "caller", "needs_key")

    def __init__(self, caller: Caller) -> None:
        caller.speaks("http")
        self.caller = caller
        self.needs_key = False
        """Whether the running request ends when its key is revoked."""
        self._header: bytes | None = None

    @property
    def is_key_required(self) -> bool:
        return self.caller.gate.is_closed

    def begin(self) -> None:
        """Called in the task of a request."""
        _ASKING.set(self.caller)

    def refuse_key(self, header: bytes | None) -> Denial | None:
        caller = self.caller
        if header != self._header or caller.grant is NOBODY:
            self._header = None
            denial = self.present(key_in(header))
            if denial is not None:
                return denial
            self._header = header
        self.needs_key = True
        return None

    def present(self, key: bytes) -> Denial | None:
        """Takes a key in place of the former one; an empty one is none."""
        caller = self.caller
        caller.forget_key()
        refusal = caller.present(key) if key else None
        if refusal is None:
            refusal = caller.refuse_right(0, None, "")
        return None if refusal is None else denial_of(refusal)

    def refuse_right(self, right: int, namespace: bytes | None, what: str) -> Denial | None:
        refusal = self.caller.refuse_right(right, namespace, what)
        return None if refusal is None else denial_of(refusal)

    def rights(self) -> tuple[str | None, int, dict[bytes, int]]:
        grant = self.caller.grant
        return self.caller.key_name, grant.everywhere, grant.rights

    def audit(self, action: str, name: bytes) -> None:
        self.caller.audit(action, b"", name)


class AuthorizedRunner:
    """Implements `RequestRunner` for the one client that all HTTP requests share."""

    def __init__(self, router: RequestRunner) -> None:
        self._router = router

    @property
    def admission(self) -> AdmissionControl:
        return self._router.admission

    def run(self, client_request: ClientRequest, done: DoneCallback) -> BlockingRequest | None:
        caller = _ASKING.get()
        if (
            caller is not None
            and client_request.caller is not None
            and type(client_request.body) not in _OF_CLIENT
        ):
            client_request.caller = caller
            refusal = caller.refuse(client_request.body)
            if refusal is not None:
                done(refusal)
                return None
        return self._router.run(client_request, done)


def key_in(header: bytes | None) -> bytes:
    """The key in an Authorization header. Other schemes are meant for a proxy, and hold none."""
    scheme, _, key = (header or b"").partition(b" ")
    return key.strip() if scheme.lower() == b"bearer" else b""


def denial_of(refusal: Refusal) -> Denial:
    for each, status, code in _DENIALS:
        if refusal is each:
            return status, code, refusal.message
    return 403, "forbidden", refusal.message


def withdrawn(*, only_reads: bool) -> bytes:
    """The response to a request whose key is revoked while it runs."""
    detail = "the request's API key is missing or no longer valid: see `flo key list`"
    return problem(401, "wrong_key", detail, ran="no" if only_reads else "unknown")
