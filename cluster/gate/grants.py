"""What a caller may do, and the keys and networks that give the permissions."""

from __future__ import annotations

from ipaddress import IPv4Network, IPv6Network  # noqa: TC003  # mypyc needs them
from typing import Any, Final, NamedTuple

from flo.wire.messages.access import ADMIN, KEYS_MAX
from flo.wire.messages.engine_terms import ENGINE


class Grant:
    """The permissions of one key or network; all its callers share the object."""

    __slots__ = ("everywhere", "is_unlimited", "rights", "was_used", "who")

    def __init__(self, who: str, everywhere: int, rights: dict[bytes, int] | None = None) -> None:
        self.who = who
        """For the audit: the name of a key, or words in parentheses."""
        self.everywhere = everywhere
        """The right in all namespaces; 0 for none."""
        self.rights = {name: each for name, each in (rights or {}).items() if each > everywhere}
        """Higher permissions in single namespaces."""
        self.rights.pop(ENGINE, None)  # Requests there concern all namespaces.
        self.is_unlimited = everywhere >= ADMIN
        self.was_used = False

    def allows(self, right: int, namespace: bytes | None) -> bool:
        """None stands for all namespaces."""
        if namespace is None:
            return self.everywhere >= right
        return self.rights.get(namespace, self.everywhere) >= right


NOBODY: Final = Grant("(no key)", 0)
ANYBODY: Final = Grant("(no key)", ADMIN)
"""Of callers without a known key, while the cluster is open."""
ROOT: Final = Grant("(secret)", ADMIN)
OWN: Final = Grant("(node)", ADMIN)
"""Of the node's engine, and of the program that embeds the node."""


class ApiKey(NamedTuple):
    name: str
    digest: bytes
    right: int
    scope: bytes
    """Its namespace; empty for all."""
    created_ms: int = 0
    created_by: str = ""
    expires_ms: int = 0
    """0 for never."""

    def to_json(self) -> dict[str, Any]:
        return {**self._asdict(), "digest": self.digest.hex(), "scope": self.scope.hex()}

    @property
    def fingerprint(self) -> str:
        """Differs for a key that is deliberately created again."""
        return f"{self.digest[:8].hex()}-{self.created_ms:x}"

    def grant(self) -> Grant:
        if self.scope:
            return Grant(self.name, 0, {self.scope: self.right})
        return Grant(self.name, self.right)


def key_of_json(content: dict[str, Any]) -> ApiKey:
    return ApiKey(
        content["name"],
        bytes.fromhex(content["digest"]),
        content["right"],
        bytes.fromhex(content["scope"]),
        content["created_ms"],
        content["created_by"],
        content["expires_ms"],
    )


class ApiKeyTable(NamedTuple):
    """All keys of a cluster."""

    version: int = 0
    """The number of changes so far."""
    is_closed: bool = False
    """Whether callers need a key. It stays so when the last key is removed."""
    keys: tuple[ApiKey, ...] = ()
    revoked: tuple[str, ...] = ()
    """The fingerprints of the last keys that this node has seen removed. They are not in the
    control partition, so they survive its rollback."""

    def without(self, revoked: tuple[str, ...]) -> ApiKeyTable:
        known = set(revoked)
        keys = tuple([each for each in self.keys if each.fingerprint not in known])
        return ApiKeyTable(self.version, self.is_closed, keys, revoked[-KEYS_MAX:])

    def to_json(self) -> dict[str, Any]:
        keys = [each.to_json() for each in self.keys]
        revoked = {"revoked": list(self.revoked)} if self.revoked else {}
        return {"version": self.version, "closed": self.is_closed, "keys": keys, **revoked}


def table_of_json(content: dict[str, Any]) -> ApiKeyTable:
    keys = tuple([key_of_json(each) for each in content["keys"]])
    return ApiKeyTable(
        content["version"], content["closed"], keys, tuple(content.get("revoked", ()))
    )


class TrustedNetwork(NamedTuple):
    """Its addresses have a right without a key, in Flo's binary protocol."""

    network: IPv4Network | IPv6Network
    right: int
    scope: bytes
    """A namespace; empty for all."""
