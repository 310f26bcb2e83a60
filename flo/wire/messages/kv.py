"""Requests and responses for history, JSON documents and transactions.

`messages` has the others, and the unions of all of them.
"""

from __future__ import annotations

from flo.wire.messages.named_tuple import NamedTuple


class KvHistory(NamedTuple):
    """Returns the last versions of a key, at most `limit` (1 to 65); None is the default of 10."""

    namespace: bytes
    key: bytes
    limit: int | None = None
    routing_key: bytes | None = None


class KvJsonGet(NamedTuple):
    """Reads the part of a JSON document at a path; an empty path is `$`, the whole document."""

    namespace: bytes
    key: bytes
    path: bytes = b""
    routing_key: bytes | None = None


class KvJsonSet(NamedTuple):
    """Sets the part of a JSON document at a path; an empty path is `$`, and may create the key."""

    namespace: bytes
    key: bytes
    path: bytes
    document: bytes
    routing_key: bytes | None = None


class KvJsonDelete(NamedTuple):
    """Deletes the part of a JSON document at a path; an empty path is `$`, and deletes the key."""

    namespace: bytes
    key: bytes
    path: bytes = b""
    routing_key: bytes | None = None


class TxnBegin(NamedTuple):
    """Begins a transaction in the partition of a routing key, which must not be empty."""

    namespace: bytes
    routing_key: bytes


class TxnCommit(NamedTuple):
    """A request to commit a transaction by id. Protocol v2 omits the routing key."""

    namespace: bytes
    routing_key: bytes | None
    txn: int


class TxnRollback(NamedTuple):
    """A request to roll back a transaction by id. Protocol v2 omits the routing key."""

    namespace: bytes
    routing_key: bytes | None
    txn: int


class HistoryEntry(NamedTuple):
    """One version of a key; `at_ms` is when it was written, in unix milliseconds."""

    version: int
    at_ms: int
    value: bytes
    counter: bool = False


class History(NamedTuple):
    """The response to `KvHistory`: a key's versions, newest first; at most 255 in protocol v2."""

    entries: tuple[HistoryEntry, ...]


class NamespaceList(NamedTuple):
    """Returns the namespaces after one (`b""`: all) that have anything in a partition."""

    partition: int
    limit: int
    after: bytes = b""


class NamespaceSet(NamedTuple):
    """Sets how many bytes of earlier versions the keys of a namespace keep, in one partition."""

    partition: int
    namespace: bytes
    history_bytes: int


class NamespaceEntry(NamedTuple):
    """A namespace, and its bound; None: 64 versions of any size."""

    name: bytes
    history_bytes: int | None


class NamespacePage(NamedTuple):
    """Namespaces in byte order. `default` is the bound of those that are not listed."""

    default: int | None
    entries: tuple[NamespaceEntry, ...]
    more: bool


class TxnBegun(NamedTuple):
    """The response to `TxnBegin`: the transaction's id. `pinned` is a hash of its routing key, for
    display only."""

    txn: int
    pinned: int


class TxnCommitted(NamedTuple):
    """The response to `TxnCommit`: the new version of all written keys, and the operation count."""

    commit_index: int
    operations: int
