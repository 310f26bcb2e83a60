"""Results of `client.keys`. Times are unix milliseconds."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class NewKey:
    """A newly created API key. The cluster stores only a digest, so save `key` now.

    Attributes:
        required: Whether clients now need a key.
        unconfirmed: The ids of the nodes that have not confirmed the new key.
    """

    name: str
    key: str = field(repr=False)
    required: bool
    unconfirmed: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class KeyChange:
    """The result of `keys.remove` or `keys.require`.

    Attributes:
        required: Whether clients now need a key.
        unconfirmed: The ids of the nodes that have not confirmed the change. Repeat the call to
            retry them.
    """

    required: bool
    unconfirmed: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class KeyInfo:
    """The metadata of an API key. Times are Unix milliseconds.

    Attributes:
        allow: The permission: "read", "write" or "admin".
        namespace: The namespace that the key can access, or None for all.
        expires_ms: When the key expires, or None for never.
        used_ms: The last use known to a running node, or None.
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
    """All API keys, sorted by name. `required` says whether clients need a key."""

    keys: list[KeyInfo]
    required: bool


@dataclass(frozen=True, slots=True)
class AuditRecord:
    """An administrative action in the audit log. `namespace`, `name` and `detail` may be empty.

    Attributes:
        time_ms: The time of the action, in Unix milliseconds.
        who: The API key's name, or a description in parentheses, such as "(secret)".
        address: The client's address.
        door: The protocol of the request.
        node: The id of the node that received the request.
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
    """One page of the audit log, newest first. `cursor` is None on the last page."""

    records: list[AuditRecord]
    cursor: bytes | None
