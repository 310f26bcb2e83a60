"""Lets the callers of Ironflow's API in by an `AccessGate`: the node's own, or the copy in the
engine's process."""

from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Any

from cluster.engine.auth import AccessDenial, ApiKeyAdminRequest
from cluster.engine.host.key_requests import PROTOCOL, KeyHandler, Outcome, denial_of, who_is
from cluster.gate.callers import Caller, origin_of
from cluster.gate.gate import AccessGate

_NO_KEY_HANDLER = AccessDenial(
    "unimplemented", "API keys cannot be managed through this node's Ironflow API: use `flo key`"
)


class GateAuthenticator:
    """Implements `Authenticator`."""

    def __init__(
        self, gate: AccessGate, tls: SSLContext | None = None, key_handler: KeyHandler | None = None
    ) -> None:
        self._gate = gate
        self._key_handler = key_handler
        self.tls = tls

    @property
    def is_closed(self) -> bool:
        return self._gate.is_closed

    def enter(
        self,
        peer: Sequence[Any] | None,
        own: Sequence[Any] | None,
        on_withdrawn: Callable[[], None],
        *,
        is_encrypted: bool,
    ) -> "GateCallerContext":
        origin = origin_of(peer, own, is_encrypted=is_encrypted)
        return GateCallerContext(
            self._gate.enter(PROTOCOL, origin, on_withdrawn), self._key_handler
        )


class GateCallerContext:
    """Implements `CallerContext`."""

    __slots__ = ("_caller", "_key_handler")

    def __init__(self, caller: Caller, key_handler: KeyHandler | None) -> None:
        self._caller = caller
        self._key_handler = key_handler

    @property
    def home(self) -> bytes | None:
        grant = self._caller.grant
        return None if grant.everywhere else next(iter(grant.rights), None)

    def present(self, key: bytes) -> AccessDenial | None:
        refusal = self._caller.present(key)
        return None if refusal is None else denial_of(refusal)

    def refuse(self, right: int, namespace: bytes | None, what: str) -> AccessDenial | None:
        refusal = self._caller.refuse_right(right, namespace, what)
        return None if refusal is None else denial_of(refusal)

    def audit(self, action: str, namespace: bytes, name: bytes) -> None:
        self._caller.audit(action, namespace, name)

    async def order(self, order: ApiKeyAdminRequest) -> Outcome:
        if self._key_handler is None:
            return _NO_KEY_HANDLER
        if order.action != "list":
            self._caller.changes += (
                1  # Until it leaves: the response has the only copy of a new key.
            )
        return await self._key_handler(who_is(self._caller), order)

    @property
    def changes_keys(self) -> bool:
        return self._caller.changes > 0

    def leave(self) -> None:
        self._caller.leave()
