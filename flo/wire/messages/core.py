"""Requests and responses, independent of the revision.

They are named tuples: cheap to create, immutable, comparable. Byte strings are `bytes`. Decoded
requests have passed the protocol's limits; those created in code have not.
"""

from __future__ import annotations

from typing import TypeAlias

from flo.wire.messages.access import AccessBody, AccessResult
from flo.wire.messages.action import ActionAnswer, ActionBody
from flo.wire.messages.backup import BackupBody, BackupResult
from flo.wire.messages.engine import EngineBody, EngineResult
from flo.wire.messages.export import ExportPage, ExportRead, ImportRows, ImportRowsResult
from flo.wire.messages.group import GroupBody, GroupResult
from flo.wire.messages.kv import (
    History,
    KvHistory,
    KvJsonDelete,
    KvJsonGet,
    KvJsonSet,
    NamespaceList,
    NamespacePage,
    NamespaceSet,
    TxnBegin,
    TxnBegun,
    TxnCommit,
    TxnCommitted,
    TxnRollback,
)
from flo.wire.messages.kv_watch import (
    KvChanges,
    KvDeletePrefix,
    KvPrefixDeleted,
    KvSetChanges,
    KvTtl,
    KvTtlLeft,
    KvWatch,
    KvWatchSet,
)
from flo.wire.messages.member import MemberBody, MemberResult
from flo.wire.messages.named_tuple import NamedTuple
from flo.wire.messages.node import (
    ClusterIdentity,
    ClusterIdentityRequest,
    NodeList,
    NodeListRequest,
)
from flo.wire.messages.queue import QueueBody, QueueResult
from flo.wire.messages.redis import (
    RedisBlockingPop,
    RedisBlockingRead,
    RedisRead,
    RedisReplies,
    RedisWrite,
)
from flo.wire.messages.run import RunBody, RunResult
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
from flo.wire.messages.run_output import RunOutputAppend, RunOutputPage, RunOutputRead
from flo.wire.messages.run_tags import RunSearch
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from flo.wire.messages.stream import StreamBody, StreamResult
from flo.wire.messages.usage import UsageBody, UsageResult
from flo.wire.messages.worker import WorkerBody, WorkerPage, WorkerState
from flo.wire.messages.workflow import WorkflowAnswer, WorkflowBody


class CallContext(NamedTuple):
    """Per-request metadata that this package's client sends as a protocol extension.

    Attributes:
        session: The session id. With `sequence`, it makes a retried write execute only once.
        floor: The session's lowest sequence number that has no response yet.
        stale: Whether a follower may serve the read.
        deadline_ms: Milliseconds left until the caller's timeout.
        detailed: Whether the response may include fields that earlier clients cannot parse.
        pings: Whether the client sends keepalives while it waits, so that the node may treat
            silence as a lost connection.
        returns: Whether unsettled messages and records from this response are redelivered as soon
            as the connection closes.
        expires: Whether a record whose lease is never renewed is redelivered after 30 s, regardless
            of the group's ack timeout, in case the client died before reading it.
        from_handler: Whether a consumer writes while it handles a message, record or run.
    """

    session: int | None = None
    sequence: int | None = None
    floor: int | None = None
    stale: bool = False
    deadline_ms: int | None = None
    detailed: bool = False
    pings: bool = False
    returns: bool = False
    expires: bool = False
    from_handler: bool = False


class Ping(NamedTuple):
    """A request that checks whether a node responds."""


class KvPut(NamedTuple):
    """A request to store a value. A TTL of None or 0 removes any expiry; `cas` 0 requires that the
    key does not exist."""

    namespace: bytes
    key: bytes
    value: bytes
    ttl_ms: int | None = None
    if_absent: bool = False
    if_present: bool = False
    cas: int | None = None
    routing_key: bytes | None = None
    txn: int | None = None


class KvGet(NamedTuple):
    """Reads a value. `wait_ms` > 0 waits for the key to exist, or to change."""

    namespace: bytes
    key: bytes
    wait_ms: int = 0
    wait_for_change: bool = False
    routing_key: bytes | None = None
    txn: int | None = None


class KvMget(NamedTuple):
    """Reads 1 to 256 keys; order and duplicates are kept."""

    namespace: bytes
    keys: tuple[bytes, ...]
    routing_key: bytes | None = None


class KvDelete(NamedTuple):
    """Deletes a key."""

    namespace: bytes
    key: bytes
    cas: int | None = None
    routing_key: bytes | None = None
    txn: int | None = None


class KvScan(NamedTuple):
    """Returns one page of the keys that start with a prefix. `limit` None is the default of 100."""

    namespace: bytes
    prefix: bytes
    limit: int | None = None
    cursor: bytes = b""
    keys_only: bool = False


class KvIncr(NamedTuple):
    """Adds to a counter."""

    namespace: bytes
    key: bytes
    delta: int = 1
    routing_key: bytes | None = None
    txn: int | None = None


class KvIncrTtl(NamedTuple):
    """Like `KvIncr`, with a time to live for a new counter; it needs level 21."""

    namespace: bytes
    key: bytes
    delta: int
    ttl_ms: int
    txn: int | None = None


class KvExpire(NamedTuple):
    """Sets the time to live of a key; 0 removes it."""

    namespace: bytes
    key: bytes
    ttl_ms: int
    cas: int | None = None
    routing_key: bytes | None = None
    txn: int | None = None


class KvExists(NamedTuple):
    """Returns whether a key exists, and its version."""

    namespace: bytes
    key: bytes
    routing_key: bytes | None = None
    txn: int | None = None


class PartitionTableRequest(NamedTuple):
    """Returns the leader and the replicas of each partition."""


class OpenSession(NamedTuple):
    """Registers a session in one partition, for exactly-once retries."""

    partition: int


class CancelWait(NamedTuple):
    """A request to cancel a blocking request on the same connection. That request returns at once
    as if it had timed out, unless its result is already being produced."""

    request_id: int


class ClusterStatusRequest(NamedTuple):
    """Returns the state of the node's partitions, or of one; `digest` adds a hash of their
    contents."""

    partition: int | None = None
    digest: bool = False


class Pong(NamedTuple):
    """The response to `Ping`."""


class Stored(NamedTuple):
    """The response to a write: the key's new version, or None inside a transaction or if the write
    deleted the key."""

    version: int | None


class Value(NamedTuple):
    """The response to `KvGet`: a value and its version, which is 0 for a transaction's uncommitted
    write. `counter` says whether `incr` wrote the value."""

    version: int
    value: bytes
    counter: bool = False


class ValueEntry(NamedTuple):
    """The result for one key of `KvMget`. A missing key has version 0 and an empty value."""

    key: bytes
    found: bool
    version: int
    value: bytes
    counter: bool = False


class Values(NamedTuple):
    """The response to `KvMget`. If `next_index` is set (v2 only), it is partial: request the keys
    from that index again."""

    entries: tuple[ValueEntry, ...]
    next_index: int | None = None


class Deleted(NamedTuple):
    """The response to `KvDelete`: whether the key existed, or None inside a transaction."""

    existed: bool | None


class PageEntry(NamedTuple):
    """One key of a scan. The value is empty if only keys were requested, and always in v2."""

    key: bytes
    value: bytes


class Page(NamedTuple):
    """The response to `KvScan`: one page of keys. `cursor` is None only on the last page.

    A detailed response with values has a `ValueEntry` for each key, from Flo 0.18.0 on.
    """

    entries: tuple[PageEntry | ValueEntry, ...]
    cursor: bytes | None


class Counter(NamedTuple):
    """The response to `KvIncr`: the counter's new value and version.

    Inside a transaction the version is None, and only protocol v1 returns a value.
    """

    version: int | None
    value: int | None


class Done(NamedTuple):
    """A success response without data."""


class Exists(NamedTuple):
    """The response to `KvExists`. The version is 0 for a missing key, and for a transaction's
    uncommitted write."""

    exists: bool
    version: int


class PartitionRow(NamedTuple):
    """The client addresses ("host:port") of a partition's leader and replicas.

    `leader` is None if unknown. A single node may report "", meaning the address already in use.
    """

    leader: str | None
    replicas: tuple[str, ...]


class PartitionTable(NamedTuple):
    """The leaders and replicas of all partitions, by partition number. A higher version is
    newer."""

    table_version: int
    partitions: tuple[PartitionRow, ...]


class SessionOpened(NamedTuple):
    """The response to `OpenSession`: the id of the new session."""

    session: int


class ClusterStatus(NamedTuple):
    """The response to `ClusterStatusRequest`: the node's status as a JSON document."""

    document: bytes


Body: TypeAlias = (
    Ping
    | KvPut
    | KvGet
    | KvMget
    | KvDelete
    | KvScan
    | KvIncr
    | KvIncrTtl
    | KvExpire
    | KvExists
    | KvHistory
    | KvJsonGet
    | KvJsonSet
    | KvJsonDelete
    | KvTtl
    | KvDeletePrefix
    | KvWatch
    | KvWatchSet
    | TxnBegin
    | TxnCommit
    | TxnRollback
    | NamespaceList
    | NamespaceSet
    | QueueBody
    | StreamBody
    | GroupBody
    | RunBody
    | RunSendOnce
    | RunSendOrStart
    | RunSearch
    | RunOutputAppend
    | RunOutputRead
    | EngineBody
    | RedisRead
    | RedisWrite
    | RedisBlockingPop
    | RedisBlockingRead
    | ActionBody
    | WorkerBody
    | WorkflowBody
    | SecretEncrypt
    | SecretDecrypt
    | AccessBody
    | BackupBody
    | MemberBody
    | UsageBody
    | PartitionTableRequest
    | NodeListRequest
    | ClusterIdentityRequest
    | OpenSession
    | CancelWait
    | ClusterStatusRequest
    | ExportRead
    | ImportRows
)

Result: TypeAlias = (
    Pong
    | Stored
    | Value
    | Values
    | Deleted
    | Page
    | Counter
    | Done
    | Exists
    | History
    | KvTtlLeft
    | KvPrefixDeleted
    | KvChanges
    | KvSetChanges
    | TxnBegun
    | TxnCommitted
    | NamespacePage
    | QueueResult
    | StreamResult
    | GroupResult
    | RunResult
    | RunOutputPage
    | EngineResult
    | RedisReplies
    | ActionAnswer
    | WorkerState
    | WorkerPage
    | WorkflowAnswer
    | SecretBytes
    | AccessResult
    | BackupResult
    | MemberResult
    | UsageResult
    | PartitionTable
    | NodeList
    | ClusterIdentity
    | SessionOpened
    | ClusterStatus
    | ExportPage
    | ImportRowsResult
)
