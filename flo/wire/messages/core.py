"""Requests and answers, independent of the revision.

They are named tuples: cheap to create, immutable, comparable. Byte strings are `bytes`. Decoded
requests have passed the protocol's limits; those created in code have not.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from flo.wire.messages.access import AccessBody, AccessResult
from flo.wire.messages.action import ActionAnswer, ActionBody
from flo.wire.messages.backup import BackupBody, BackupResult
from flo.wire.messages.engine import EngineBody, EngineResult
from flo.wire.messages.export import ExportPage, ExportRead, Imported, ImportRows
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
    KvTtl,
    KvTtlLeft,
    KvWatch,
)
from flo.wire.messages.member import MemberBody, MemberResult
from flo.wire.messages.node import (
    ClusterIdentity,
    ClusterIdentityRequest,
    NodeList,
    NodeListRequest,
)
from flo.wire.messages.queue import QueueBody, QueueResult
from flo.wire.messages.redis import RedisAwait, RedisRead, RedisReplies, RedisTake, RedisWrite
from flo.wire.messages.run import RunBody, RunResult
from flo.wire.messages.secret import SecretBytes, SecretOpen, SecretSeal
from flo.wire.messages.stream import StreamBody, StreamResult
from flo.wire.messages.usage import UsageBody, UsageResult
from flo.wire.messages.worker import WorkerBody, WorkerPage, WorkerState
from flo.wire.messages.workflow import WorkflowAnswer, WorkflowBody


class CallContext(NamedTuple):
    """What our own client sends with each request.

    `session`, `sequence` and `floor` (the lowest unanswered sequence number) let a retry run only
    once; `stale` allows an answer from a follower; `deadline_ms` is the time left until the
    caller's timeout; `detailed` asks for an answer with the fields that earlier clients do not
    read.

    `pings` promises that the client sends something every few seconds until it has the answer, so
    the node may take silence for a lost connection. With `returns`, messages and records that the
    answer delivers are delivered again as soon as the connection ends, unless they are settled.
    With `expires`, a record whose lease the client has never renewed until then is delivered again
    after 30 s, whatever the group's ack timeout: the client may have died with the answer unread.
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


class Ping(NamedTuple):
    """Checks that the node answers."""


class KvPut(NamedTuple):
    """Stores a value. Without a TTL (None or 0) an existing one is removed; `cas` 0 means "must not
    exist"."""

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
    """Unblocks a request on the same connection. It is answered at once, as after a timeout, unless
    it is just getting a result."""

    request_id: int


class ClusterStatusRequest(NamedTuple):
    """Returns the state of the node's partitions, or of one; `digest` adds a hash of their
    contents."""

    partition: int | None = None
    digest: bool = False


class Pong(NamedTuple):
    """The answer to a ping."""


class Stored(NamedTuple):
    """The new version; None inside a transaction, or if the write deleted the key."""

    version: int | None


class Value(NamedTuple):
    """A value and its version; version 0 if it is an uncommitted change of the transaction.
    `counter` marks one that `incr` has written."""

    version: int
    value: bytes
    counter: bool = False


class ValueEntry(NamedTuple):
    """One key of an mget. A missing key has version 0 and an empty value."""

    key: bytes
    found: bool
    version: int
    value: bytes
    counter: bool = False


class Values(NamedTuple):
    """The first keys of an mget. If `next_index` (v2 only) is set, continue there."""

    entries: tuple[ValueEntry, ...]
    next_index: int | None = None


class Deleted(NamedTuple):
    """Whether the key existed; None inside a transaction."""

    existed: bool | None


class PageEntry(NamedTuple):
    """One key of a scan. The value is empty if only keys were requested, and always in v2."""

    key: bytes
    value: bytes


class Page(NamedTuple):
    """One page of a scan. `cursor` continues it; None on the last page, and only there."""

    entries: tuple[PageEntry, ...]
    cursor: bytes | None


class Counter(NamedTuple):
    """A counter after an increment.

    Inside a transaction the version is None, and the value is what v1 clients get (v2 has none).
    """

    version: int | None
    value: int | None


class Done(NamedTuple):
    """Success without further data."""


class Exists(NamedTuple):
    """The version is 0 if the key is absent, or an uncommitted change of the transaction."""

    exists: bool
    version: int


class PartitionRow(NamedTuple):
    """Client addresses ("host:port") of one partition; `leader` is None if unknown.

    The address of a node alone may be "": its clients know one.
    """

    leader: str | None
    replicas: tuple[str, ...]


class PartitionTable(NamedTuple):
    """Row i is partition i. A larger table version is newer."""

    table_version: int
    partitions: tuple[PartitionRow, ...]


class SessionOpened(NamedTuple):
    session: int


class ClusterStatus(NamedTuple):
    """The status as a JSON document."""

    document: bytes


Body: TypeAlias = (
    Ping
    | KvPut
    | KvGet
    | KvMget
    | KvDelete
    | KvScan
    | KvIncr
    | KvExpire
    | KvExists
    | KvHistory
    | KvJsonGet
    | KvJsonSet
    | KvJsonDelete
    | KvTtl
    | KvDeletePrefix
    | KvWatch
    | TxnBegin
    | TxnCommit
    | TxnRollback
    | NamespaceList
    | NamespaceSet
    | QueueBody
    | StreamBody
    | GroupBody
    | RunBody
    | EngineBody
    | RedisRead
    | RedisWrite
    | RedisTake
    | RedisAwait
    | ActionBody
    | WorkerBody
    | WorkflowBody
    | SecretSeal
    | SecretOpen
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
    | TxnBegun
    | TxnCommitted
    | NamespacePage
    | QueueResult
    | StreamResult
    | GroupResult
    | RunResult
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
    | Imported
)
