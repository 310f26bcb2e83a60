"""Lets the callers of Ironflow's API in by a `Gate`: the node's own, or the copy in the engine's
process."""

from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Any

from cluster.gate import refusals
from cluster.gate.callers import Caller, origin_of
from cluster.gate.gate import Gate
from flo.engine.porter import Denial
from flo.wire.status import Refusal

DOOR = "ironflow"


class GatePorter:
    """Implements `Porter`."""

    def __init__(self, gate: Gate, tls: SSLContext | None = None) -> None:
        self._gate = gate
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
    ) -> "GateVisit":
        origin = origin_of(peer, own, is_encrypted=is_encrypted)
        return GateVisit(self._gate.enter(DOOR, origin, on_withdrawn))


class GateVisit:
    """Implements `Visit`."""

    __slots__ = ("_caller",)

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @property
    def home(self) -> bytes | None:
        grant = self._caller.grant
        return None if grant.everywhere else next(iter(grant.rights), None)

    def present(self, key: bytes) -> Denial | None:
        refusal = self._caller.present(key)
        return None if refusal is None else _denial(refusal)

    def refuse(self, right: int, namespace: bytes | None, what: str) -> Denial | None:
        refusal = self._caller.refuse_right(right, namespace, what)
        return None if refusal is None else _denial(refusal)

    def audit(self, action: str, namespace: bytes, name: bytes) -> None:
        self._caller.audit(action, namespace, name)

    def leave(self) -> None:
        self._caller.leave()


_CODES = {
    refusals.NO_KEY: "unauthenticated",
    refusals.WRONG_KEY: "unauthenticated",
    refusals.ROOT_IN_CLEAR: "unauthenticated",
    refusals.TOO_MANY_WRONG_KEYS: "resource_exhausted",
    refusals.KEYS_BEHIND: "unavailable",
}


def _denial(refusal: Refusal) -> Denial:
    return Denial(_CODES.get(refusal, "permission_denied"), refusal.message)
