"""Who asks: one connection with its key, and the check of each of its requests."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final

from cluster.gate import refusals
from cluster.gate.grants import ANYBODY, NOBODY, OWN, Grant
from cluster.gate.permissions import IN_NAMESPACE, OF_NODE, needs_of
from flo.wire.messages.access import Auth
from flo.wire.registry import OP_OF_REQUEST

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from ipaddress import IPv4Address, IPv6Address

    from cluster.gate.gate import AccessGate
    from flo.wire.status import Refusal


UNKNOWN: Final = "unknown"
"""The protocol of a connection before its first byte."""


class ConnectionOrigin:
    """Where a connection comes from."""

    __slots__ = ("host", "is_encrypted", "is_local")

    def __init__(self, host: str, *, is_local: bool = False, is_encrypted: bool = False) -> None:
        self.host = host
        """An IP address; empty if there is none."""
        self.is_local = is_local
        """Whether it is the node's own machine."""
        self.is_encrypted = is_encrypted

    def address(self) -> IPv4Address | IPv6Address | None:
        try:
            found = ip_address(self.host)
        except ValueError:
            return None
        return getattr(found, "ipv4_mapped", None) or found


def origin_of(
    peer: Sequence[Any] | None, own: Sequence[Any] | None, *, is_encrypted: bool = False
) -> ConnectionOrigin:
    """Of a socket with these `peername` and `sockname`."""
    host: str = peer[0].removeprefix("::ffff:") if peer else ""
    is_own = bool(peer and own and peer[0] == own[0])
    is_local = is_own or host.startswith("127.") or host == "::1"
    return ConnectionOrigin(host, is_local=is_local, is_encrypted=is_encrypted)


class Caller:
    """Made by `AccessGate.enter`, which keeps `grant` up to date until `leave`."""

    __slots__ = (
        "changes",
        "digest",
        "gate",
        "grant",
        "on_withdrawn",
        "origin",
        "protocol",
        "stop_waiting",
    )

    def __init__(
        self,
        gate: AccessGate,
        protocol: str,
        origin: ConnectionOrigin,
        on_withdrawn: Callable[[], None] | None,
    ) -> None:
        self.gate = gate
        self.protocol = protocol
        self.origin = origin
        self.on_withdrawn = on_withdrawn
        self.changes = 0
        """Its unanswered changes of keys."""
        self.stop_waiting: Callable[[], None] | None = None
        """Ends its blocked calls, and leaves the connection open."""
        self.digest: bytes | None = None
        """Of the key that it has presented."""
        self.grant: Grant = NOBODY

    @property
    def has_rights(self) -> bool:
        return self.grant is not NOBODY

    @property
    def key_name(self) -> str | None:
        """As in the audit; None without a known key or network."""
        return None if self.grant is NOBODY or self.grant is ANYBODY else self.grant.who

    def speaks(self, protocol: str) -> None:
        """Notes the protocol, once it is known: trusted networks hold for "flo" alone."""
        self.protocol = protocol
        self.grant = self.gate.grant_of(self)

    def present(self, key: bytes) -> Refusal | None:
        """Takes a key for all later requests. After a refusal the former one holds."""
        return self.gate.present(self, key)

    def forget_key(self) -> None:
        self.become(None)

    def become(self, digest: bytes | None) -> None:
        """Changes the key. Calls that wait under the former one end, as its removal would not."""
        if digest != self.digest and self.stop_waiting is not None:
            self.stop_waiting()
        self.digest = digest
        self.grant = self.gate.grant_of(self)

    def withdraw(self) -> None:
        """Ends it, unless it may have locked itself out: then it gets that answer first."""
        if self.protocol == UNKNOWN:
            return  # It has sent nothing, and its protocol may yet give it permissions.
        end = self.stop_waiting if self.changes else self.on_withdrawn
        if end is not None:
            end()

    def leave(self) -> None:
        self.gate.leave(self)

    def refuse(self, body: object) -> Refusal | None:
        """Why a request must not run; None if it may. Every request passes here."""
        grant = self.grant
        grant.was_used = True
        if not self.gate.is_behind:
            if grant.is_unlimited:
                return None
            right = IN_NAMESPACE.get(type(body))
            if right is not None:
                request: Any = body  # A cast would be a call.
                if grant.rights.get(request.namespace, grant.everywhere) >= right:
                    return None
        return self._refuse_slowly(body)

    def refuse_anew(self, body: object) -> Refusal | None:
        """For a request that continues in steps, perhaps after its connection has ended."""
        self.grant = self.gate.grant_of(self)
        return self.refuse(body)

    def refuse_right(self, right: int, namespace: bytes | None, what: str) -> Refusal | None:
        """The same for something that is no request, such as a route. None stands for all
        namespaces; with the right 0 any key will do."""
        gate, grant = self.gate, self.grant
        grant.was_used = True
        if gate.is_behind and grant is not OWN and (right or grant is NOBODY):
            return refusals.KEYS_BEHIND
        if grant is NOBODY:
            return gate.count(refusals.NO_KEY if self.digest is None else refusals.WRONG_KEY)
        if grant.allows(right, namespace):
            return None
        return gate.count(refusals.forbidden(grant.who, what, right, namespace))

    def audit(self, action: str, namespace: bytes = b"", name: bytes = b"") -> None:
        """Records that it has done something that needs `admin`."""
        if self.gate.on_audit is not None:
            self.gate.on_audit(self, action, namespace, name)

    def _refuse_slowly(self, body: object) -> Refusal | None:
        request: Any = type(body)
        if request is Auth or self.grant is OWN:
            return None
        if self.gate.is_behind and request not in OF_NODE:
            return refusals.KEYS_BEHIND
        op = OP_OF_REQUEST.get(request)
        what = "this" if op is None else op.name
        for right, namespace in needs_of(body) or [(0, None)]:
            refusal = self.refuse_right(right, namespace, what)
            if refusal is not None:
                return refusal
        return None
