"""Requests and answers for history, JSON documents and transactions.

`messages` has the others, and the unions of all of them.
"""

from __future__ import annotations

from typing import NamedTuple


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
    """Applies a transaction's changes. The id is enough to find it: v2 has no routing key here."""

    namespace: bytes
    routing_key: bytes | None
    txn: int


class TxnRollback(NamedTuple):
    """Discards a transaction. The id is enough to find it: v2 has no routing key here."""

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
    """The versions of a key, newest first; v2 allows 255."""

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
    """An open transaction; `pinned` is a hash of its routing key, for display only."""

    txn: int
    pinned: int


class TxnCommitted(NamedTuple):
    """The version of all keys that the transaction wrote, and the number of its operations."""

    commit_index: int
    operations: int
