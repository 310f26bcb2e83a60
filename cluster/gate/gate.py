"""Decides who gets in, from what this node knows: no request waits for another node."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.gate import refusals
from cluster.gate.callers import Caller, ConnectionOrigin
from cluster.gate.grants import ANYBODY, NOBODY, OWN, ROOT, ApiKeyTable, Grant
from cluster.util.clock import SystemClock
from flo._util.api_keys import digest_of, root_key
from flo._util.key_files import accepted_secrets

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.gate.grants import TrustedNetwork
    from cluster.util.clock import Clock
    from flo.wire.status import Refusal

logger = logging.getLogger("flo.gateway")

WRONG_KEYS_MAX: Final = 10
"""For each address and minute. Further wrong keys are told to slow down; right ones are served."""
_MINUTE_S: Final = 60.0
_ADDRESSES_MAX: Final = 1000
"""Addresses whose wrong keys are counted and logged in one minute; all others count as one."""
_NEVER: Final = 1 << 62


class AccessGate:
    """The keys in force on one node, and its callers. Call `tick` often.

    With `is_required` callers need a key from the start. Each line of `secret` gives a key with all
    permissions.
    """

    def __init__(
        self,
        *,
        is_required: bool = False,
        secret: bytes | None = None,
        networks: Sequence[TrustedNetwork] = (),
        clock: Clock | None = None,
    ) -> None:
        self.is_required = is_required
        lines = accepted_secrets(secret) if secret else []
        self.roots = {digest_of(root_key(line).encode()) for line in lines}
        """The digests of the keys that follow from the secret."""
        self._networks = networks
        self._clock: Clock = clock or SystemClock()
        self.table = ApiKeyTable()
        self.is_behind = False
        """Another node may know newer keys, so requests for data are refused for now."""
        self.refused = 0
        """Refused keys and requests."""
        self.on_audit: Callable[[Caller, str, bytes, bytes], None] | None = None
        self._grants: dict[bytes, Grant] = {}
        self._next_expiry_ms = _NEVER
        self._callers: set[Caller] = set()
        self._wrong: dict[str, int] = {}
        self._wrong_since = 0.0

    @property
    def is_closed(self) -> bool:
        """Whether callers need a key."""
        return self.is_required or self.table.is_closed

    def enter(
        self,
        protocol: str,
        origin: ConnectionOrigin,
        on_withdrawn: Callable[[], None] | None = None,
    ) -> Caller:
        """A new caller without a key. When it loses all permissions, `on_withdrawn` must end what
        it waits for. Call `Caller.leave` at its end."""
        caller = Caller(self, protocol, origin, on_withdrawn)
        caller.grant = self.grant_of(caller)
        self._callers.add(caller)
        return caller

    def own_caller(self, protocol: str) -> Caller:
        """A caller with all permissions, for what runs as a part of the node."""
        caller = Caller(self, protocol, ConnectionOrigin("", is_local=True), None)
        caller.grant = OWN
        return caller

    def leave(self, caller: Caller) -> None:
        self._callers.discard(caller)
        caller.on_withdrawn = caller.stop_waiting = None

    def present(self, caller: Caller, key: bytes) -> Refusal | None:
        """See `Caller.present`. An open cluster takes any key, and looks at it again when it
        closes."""
        digest = digest_of(key)
        grant = self._grant_of_key(digest, caller)
        if grant is not NOBODY:
            caller.become(digest)
            grant.was_used = True
            return None
        if self.is_behind:
            return refusals.KEYS_BEHIND
        is_root = digest in self.roots
        return self._wrong_key(caller, refusals.ROOT_IN_CLEAR if is_root else refusals.WRONG_KEY)

    def grant_of(self, caller: Caller) -> Grant:
        """The permissions that a caller has by the present keys."""
        if caller.grant is OWN:
            return OWN
        if caller.digest is not None:
            return self._grant_of_key(caller.digest, caller)
        if not self.is_closed:
            return ANYBODY
        return self._grant_of_network(caller.origin) if caller.protocol == "flo" else NOBODY

    def count(self, refusal: Refusal) -> Refusal:
        self.refused += 1
        return refusal

    def set_table(self, table: ApiKeyTable) -> None:
        """Puts keys in force, and ends the callers that have no permissions any more."""
        now_ms, former = self._clock.wall_ms(), set(self.table.keys)
        valid = [each for each in table.keys if not 0 < each.expires_ms <= now_ms]
        kept = self._grants
        self._grants = {
            each.digest: (kept.get(each.digest) if each in former else None) or each.grant()
            for each in valid
        }
        self._next_expiry_ms = min([each.expires_ms or _NEVER for each in valid], default=_NEVER)
        self.table = table
        for caller in list(self._callers):
            had_rights = caller.has_rights
            caller.grant = self.grant_of(caller)
            if had_rights and not caller.has_rights:
                caller.withdraw()

    def tick(self) -> None:
        """Withdraws keys that have expired."""
        if self._next_expiry_ms != _NEVER and self._clock.wall_ms() >= self._next_expiry_ms:
            self.set_table(self.table)

    def take_used(self) -> list[bytes]:
        """The digests of the keys that were used since the last call."""
        used = [digest for digest, grant in self._grants.items() if grant.was_used]
        for digest in used:
            self._grants[digest].was_used = False
        return used

    def _grant_of_key(self, digest: bytes, caller: Caller) -> Grant:
        grant = self._grants.get(digest)
        if grant is not None:
            return grant
        if digest in self.roots and (caller.origin.is_local or caller.origin.is_encrypted):
            return ROOT
        return NOBODY if self.is_closed else ANYBODY

    def _grant_of_network(self, origin: ConnectionOrigin) -> Grant:
        address = origin.address() if self._networks else None
        found = [each for each in self._networks if address is not None and address in each.network]
        if not found:
            return NOBODY
        rights: dict[bytes, int] = {}
        for each in found:
            rights[each.scope] = max(each.right, rights.get(each.scope, 0))
        return Grant(f"(network {found[0].network})", rights.pop(b"", 0), rights)

    def _wrong_key(self, caller: Caller, refusal: Refusal) -> Refusal:
        now, host = self._clock.monotonic(), caller.origin.host
        if now - self._wrong_since >= _MINUTE_S:
            self._wrong, self._wrong_since = {}, now
        counted = host if host in self._wrong or len(self._wrong) < _ADDRESSES_MAX else ""
        count = self._wrong[counted] = self._wrong.get(counted, 0) + 1
        if count == 1:
            logger.warning("client %s (%s) is refused: %s", host, caller.protocol, refusal.message)
        elif count == WRONG_KEYS_MAX + 1:
            logger.warning("client %s has sent %d wrong keys within a minute", host, count)
        return self.count(refusal if count <= WRONG_KEYS_MAX else refusals.TOO_MANY_WRONG_KEYS)
