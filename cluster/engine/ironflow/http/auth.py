"""Checks the key of one call, ends the call when that key is revoked, and audits its deeds."""

import asyncio
import re
from base64 import urlsafe_b64decode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from cluster.engine.auth import AccessDenial, Authenticator
from cluster.engine.ironflow.calls import ApiError, Call, RestReply, RestRoute, Route
from cluster.engine.ironflow.http.routing import RouteMatch, namespace_of
from cluster.engine.ironflow.permissions import ANY_KEY, AUDITED, OF_CLUSTER, PUBLIC, RIGHTS
from flo.exceptions import NotFoundError, ValidationError
from flo.wire.messages.access import ADMIN, READ

_KEY_HEADER = "x-ironflow-api-key"
_KEY_PROTOCOL = re.compile(r"\bironflow\.auth\.bearer\.([\w-]+)", re.ASCII)
_NAME_MAX = 512
_WITHDRAWN = AccessDenial(
    "unauthenticated", "the call's API key is missing or no longer valid: see `flo key list`"
)


class CallAuthorization:
    """Make it in the task of the call, and call `leave` at its end."""

    __slots__ = ("_is_socket", "_need", "_task", "caller_context", "client", "ending")

    def __init__(self, authenticator: Authenticator, scope: Mapping[str, Any]) -> None:
        self._task = asyncio.current_task()
        self._is_socket = scope["type"] == "websocket"
        self.client: tuple[object, ...] = tuple(scope["client"] or ())
        self._need: tuple[int, bytes | None, str] | None = None
        self.ending: ApiError | None = None
        """Why it has cancelled the call."""
        self.caller_context = authenticator.enter(
            scope["client"],
            scope["server"],
            self._end,
            is_encrypted=scope["scheme"] in ("https", "wss"),
        )

    def check(
        self, target: RouteMatch, headers: Mapping[str, str], query: Mapping[str, str]
    ) -> bytes:
        """Returns the namespace in which the call may run. Raises ApiError."""
        caller_context, name = self.caller_context, target.name
        if name in PUBLIC:
            self._task = None
            return b"default"
        key = _bearer(headers) or headers.get(_KEY_HEADER, "").strip().encode("latin-1")
        if self._is_socket and not key:
            key = _offered_key(headers) or query.get("token", "").encode()
        _raise(caller_context.present(key) if key else None)
        _raise(caller_context.refuse(ANY_KEY, None, name))
        namespace = namespace_of(headers, query, caller_context.home)
        right = ANY_KEY if target.route is None else RIGHTS.get(name)
        is_wide = right is None or name in OF_CLUSTER
        self._need = (ADMIN if right is None else right, None if is_wide else namespace, name)
        _raise(caller_context.refuse(*self._need))
        return namespace

    def review(self) -> None:
        """Ends a waiting call that would not be let in now, although no key was revoked: the node
        has learnt that it lacks newer keys, or an unknown key has become one with fewer
        permissions."""
        if self._need is None or self.ending is not None or self.caller_context.changes_keys:
            return
        denial = self.caller_context.refuse(*self._need)
        if denial is not None:
            self.end(denial)

    def end(self, denial: AccessDenial) -> None:
        """Clients repeat a call after "unavailable", so one that may write gets another code."""
        if denial.code == "unavailable" and self._need is not None and self._need[0] > READ:
            denial = AccessDenial(
                "deadline_exceeded", f"{denial.message}; the call may have taken effect"
            )
        self._end(denial)

    def leave(self) -> None:
        self._task = None
        self.caller_context.leave()

    def _end(self, denial: AccessDenial = _WITHDRAWN) -> None:
        if self._task is not None and self.ending is None:
            self.ending = ApiError(*denial)
            self._task.cancel()


@contextmanager
def auditing(call: Call, action: str, namespace: bytes, name: str) -> Iterator[None]:
    """Records a deed in the audit, unless it is refused. One that is cancelled, or gets no
    response, may have taken effect."""
    is_refused = False
    try:
        yield
    except (ApiError, NotFoundError, ValidationError):
        is_refused = True
        raise
    finally:
        if not is_refused and call.caller_context is not None:
            call.caller_context.audit(action, namespace, name[:_NAME_MAX].encode(errors="replace"))


def audited(route: Route, name: str) -> Route:
    """The route, with a record in the audit if `AUDITED` asks for one."""
    if name not in AUDITED:
        return route
    assert isinstance(route, RestRoute)
    (action, part), inner = AUDITED[name], route.handle

    async def handle(call: Call) -> RestReply:
        with auditing(call, action, call.gateway.namespace, call.path[part]):
            return await inner(call)

    return route._replace(handle=handle)


def _bearer(headers: Mapping[str, str]) -> bytes:
    scheme, _, key = headers.get("authorization", "").strip().partition(" ")
    return key.strip().encode("latin-1") if scheme.lower() == "bearer" else b""


def _offered_key(headers: Mapping[str, str]) -> bytes:
    """A browser can set no header of a WebSocket, so the SDKs put the key into a subprotocol."""
    found = _KEY_PROTOCOL.search(headers.get("sec-websocket-protocol", ""))
    if found is None:
        return b""
    try:
        return urlsafe_b64decode(found[1] + "==")
    except ValueError:
        return found[1].encode()  # It is refused like any other wrong key.


def _raise(denial: AccessDenial | None) -> None:
    if denial is not None:
        raise ApiError(*denial)
