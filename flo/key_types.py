"""Results of `client.keys`. Times are unix milliseconds."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class NewKey:
    """A key that was just made. The cluster keeps only a digest, so store `key` now.

    `required` says whether clients need a key now. `unconfirmed` are the ids of the nodes that have
    not said that they know the key.
    """

    name: str
    key: str = field(repr=False)
    required: bool
    unconfirmed: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class KeyChange:
    """`required` says whether clients need a key now. `unconfirmed` are the ids of the nodes that
    have not said that the change is in force there: repeat the call to ask them again."""

    required: bool
    unconfirmed: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class KeyInfo:
    """What a cluster knows of a key.

    `allow` is "read", "write" or "admin". `namespace` is None for all, `expires_ms` None for never.
    `used_ms` is the last use that a running node remembers, or None.
    """

    name: str
    allow: str
    namespace: str | None
    created_ms: int
    created_by: str
    expires_ms: int | None
    used_ms: int | None


@dataclass(frozen=True, slots=True)
class KeyListResult:
    """All keys by name. `required` says whether clients need one."""

    keys: list[KeyInfo]
    required: bool


@dataclass(frozen=True, slots=True)
class AuditRecord:
    """Something that an admin did.

    `who` is the name of a key, or words in parentheses, such as "(secret)". The request came from
    `address`, in the protocol `door`, to `node`. `namespace`, `name` and `detail` may be empty.
    """

    time_ms: int
    who: str
    address: str
    door: str
    node: int
    action: str
    namespace: str
    name: str
    detail: str


@dataclass(frozen=True, slots=True)
class AuditResult:
    """Records, the newest first. `cursor` is None on the last page."""

    records: list[AuditRecord]
    cursor: bytes | None
