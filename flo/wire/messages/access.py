"""Requests about API keys and the audit. Any node answers them.

A client makes a key itself and sends only its digest, so a repeated request is the same request.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from flo.wire.messages.named_tuple import NamedTuple

READ: Final = 1
WRITE: Final = 2
ADMIN: Final = 3
"""The permissions. Each includes those before it."""
RIGHTS: Final = {"read": READ, "write": WRITE, "admin": ADMIN}
RIGHT_NAMES: Final = {READ: "read", WRITE: "write", ADMIN: "admin"}

KEY_BYTES_MAX: Final = 512
KEY_NAME_BYTES_MAX: Final = 64
KEYS_MAX: Final = 10_000
KEY_TTL_MS_MAX: Final = 100 * 365 * 86_400_000
PAGE_MAX: Final = 1000


class Auth(NamedTuple):
    """Presents a key for all later requests of the connection. Answered by `Done`."""

    key: bytes

    def __repr__(self) -> str:
        return "Auth(...)"


class AccessKeyCreate(NamedTuple):
    """Refused with CONDITION_FAILED if another key has the name."""

    name: bytes
    digest: bytes
    right: int
    scope: bytes = b""
    """The key's namespace; empty for all."""
    ttl_ms: int = 0
    """0 for ever."""
    keeps_open: bool = False
    """An open cluster continues serving clients without a key."""


class AccessKeyRemove(NamedTuple):
    """Refused with NOT_FOUND unless the key exists, or was removed within the last hour."""

    name: bytes


class SetAuthRequired(NamedTuple):
    """Closes the cluster to clients without a key, or opens it."""

    is_required: bool


class AccessKeysChanged(NamedTuple):
    is_required: bool
    """Whether clients need a key now."""
    unconfirmed: tuple[int, ...] = ()
    """The nodes that have not said that the change is in force there."""


class AccessKeyList(NamedTuple):
    after: bytes = b""
    """A name; keys come in the order of their names."""
    limit: int = PAGE_MAX


class AccessKeyRow(NamedTuple):
    name: bytes
    right: int
    scope: bytes
    created_ms: int
    created_by: str
    expires_ms: int
    """0 for never."""
    used_ms: int
    """The last use that a running node remembers; 0 for none."""


class AccessKeyPage(NamedTuple):
    keys: tuple[AccessKeyRow, ...]
    more: bool
    is_required: bool


class AuditRead(NamedTuple):
    """Reads the audit, the newest record first."""

    cursor: bytes = b""
    limit: int = 100


class AuditRow(NamedTuple):
    time_ms: int
    who: str
    """The name of a key, or words in parentheses, such as `(secret)`."""
    address: str
    door: str
    node: int
    action: str
    namespace: str
    name: str
    detail: str


class AuditPage(NamedTuple):
    records: tuple[AuditRow, ...]
    cursor: bytes | None
    """None on the last page."""


AccessBody: TypeAlias = (
    Auth | AccessKeyCreate | AccessKeyRemove | SetAuthRequired | AccessKeyList | AuditRead
)
AccessResult: TypeAlias = AccessKeysChanged | AccessKeyPage | AuditPage
