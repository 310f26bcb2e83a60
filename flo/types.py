"""Options and results of the operations.

An options object holds what a call also takes as keywords (`flo.keywords`).

Durations, such as `ttl_ms`, are numbers in the unit of their name, a `timedelta`, or text such as
"5m". Every options class has `namespace`, which overrides the client's. A `routing_key` is accepted
for programs that give one; where a key lives depends on its namespace and name alone, so it changes
nothing.
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Generic, TypeVar

from flo._util.counters import MayCount
from flo._util.op_codes import OpCode as OpCode
from flo._util.status_codes import VERSION as VERSION
from flo._util.status_codes import StatusCode as StatusCode
from flo.action_types import ActionDeleteOptions as ActionDeleteOptions
from flo.action_types import ActionInfo as ActionInfo
from flo.action_types import ActionInvokeOptions as ActionInvokeOptions
from flo.action_types import ActionInvokeResult as ActionInvokeResult
from flo.action_types import ActionListOptions as ActionListOptions
from flo.action_types import ActionListResult as ActionListResult
from flo.action_types import ActionListRunsOptions as ActionListRunsOptions
from flo.action_types import ActionListRunsResult as ActionListRunsResult
from flo.action_types import ActionRegisterOptions as ActionRegisterOptions
from flo.action_types import ActionRunStatus as ActionRunStatus
from flo.action_types import ActionStatusOptions as ActionStatusOptions
from flo.action_types import ActionType as ActionType
from flo.action_types import RunStatus as RunStatus
from flo.action_types import TaskAssignment as TaskAssignment
from flo.action_types import WorkerAwaitOptions as WorkerAwaitOptions
from flo.action_types import WorkerAwaitResult as WorkerAwaitResult
from flo.action_types import WorkerCompleteOptions as WorkerCompleteOptions
from flo.action_types import WorkerFailOptions as WorkerFailOptions
from flo.action_types import WorkerInfo as WorkerInfo
from flo.action_types import WorkerListOptions as WorkerListOptions
from flo.action_types import WorkerListResult as WorkerListResult
from flo.action_types import WorkerRegisterOptions as WorkerRegisterOptions
from flo.action_types import WorkerStatus as WorkerStatus
from flo.action_types import WorkerTouchOptions as WorkerTouchOptions
from flo.action_types import WorkerType as WorkerType
from flo.argument_types import Duration as Duration
from flo.argument_types import Payload as Payload
from flo.kv_types import KVChange as KVChange
from flo.queue_types import AckOptions as AckOptions
from flo.queue_types import Delivery as Delivery
from flo.queue_types import DequeueOptions as DequeueOptions
from flo.queue_types import DequeueResult as DequeueResult
from flo.queue_types import DlqListOptions as DlqListOptions
from flo.queue_types import DlqRequeueOptions as DlqRequeueOptions
from flo.queue_types import EnqueueOptions as EnqueueOptions
from flo.queue_types import Message as Message
from flo.queue_types import MessageSeq as MessageSeq
from flo.queue_types import NackOptions as NackOptions
from flo.queue_types import PeekOptions as PeekOptions
from flo.queue_types import QueueConfigureOptions as QueueConfigureOptions
from flo.queue_types import QueueInfo as QueueInfo
from flo.queue_types import QueueItem as QueueItem
from flo.queue_types import QueueListOptions as QueueListOptions
from flo.queue_types import QueueListResult as QueueListResult
from flo.queue_types import QueueTouchOptions as QueueTouchOptions
from flo.queue_types import QueueUsage as QueueUsage
from flo.stream_types import GroupInfo as GroupInfo
from flo.stream_types import GroupMember as GroupMember
from flo.stream_types import GroupMode as GroupMode
from flo.stream_types import GroupSummary as GroupSummary
from flo.stream_types import PendingEntry as PendingEntry
from flo.stream_types import StorageTier as StorageTier
from flo.stream_types import StreamAlterOptions as StreamAlterOptions
from flo.stream_types import StreamAppendOptions as StreamAppendOptions
from flo.stream_types import StreamAppendResult as StreamAppendResult
from flo.stream_types import StreamClaimResult as StreamClaimResult
from flo.stream_types import StreamCreateOptions as StreamCreateOptions
from flo.stream_types import StreamGroupAckOptions as StreamGroupAckOptions
from flo.stream_types import StreamGroupConfigureOptions as StreamGroupConfigureOptions
from flo.stream_types import StreamGroupCreateOptions as StreamGroupCreateOptions
from flo.stream_types import StreamGroupJoinOptions as StreamGroupJoinOptions
from flo.stream_types import StreamGroupNackOptions as StreamGroupNackOptions
from flo.stream_types import StreamGroupReadOptions as StreamGroupReadOptions
from flo.stream_types import StreamGroupTouchOptions as StreamGroupTouchOptions
from flo.stream_types import StreamID as StreamID
from flo.stream_types import StreamInfo as StreamInfo
from flo.stream_types import StreamInfoOptions as StreamInfoOptions
from flo.stream_types import StreamItem as StreamItem
from flo.stream_types import StreamListOptions as StreamListOptions
from flo.stream_types import StreamListResult as StreamListResult
from flo.stream_types import StreamReadOptions as StreamReadOptions
from flo.stream_types import StreamReadResult as StreamReadResult
from flo.stream_types import StreamRecord as StreamRecord
from flo.stream_types import StreamSummary as StreamSummary
from flo.stream_types import StreamTrimOptions as StreamTrimOptions
from flo.stream_types import StreamTrimResult as StreamTrimResult
from flo.wire.frames import HEADER_BYTES
from flo.wire.frames import MAGIC as MAGIC
from flo.wire.frames import TABLE_HASH as TABLE_HASH
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    NAMESPACE_BYTES_MAX,
    V2_VALUE_BYTES_MAX,
    WAIT_MS_MAX,
)
from flo.wire.status import Ran as Ran
from flo.wire.status import Reason as Reason
from flo.workflow_types import WorkflowCancelOptions as WorkflowCancelOptions
from flo.workflow_types import WorkflowCreateOptions as WorkflowCreateOptions
from flo.workflow_types import WorkflowDisableOptions as WorkflowDisableOptions
from flo.workflow_types import WorkflowEnableOptions as WorkflowEnableOptions
from flo.workflow_types import WorkflowGetDefinitionOptions as WorkflowGetDefinitionOptions
from flo.workflow_types import WorkflowHistoryOptions as WorkflowHistoryOptions
from flo.workflow_types import WorkflowListDefinitionsOptions as WorkflowListDefinitionsOptions
from flo.workflow_types import WorkflowListRunsOptions as WorkflowListRunsOptions
from flo.workflow_types import WorkflowSignalOptions as WorkflowSignalOptions
from flo.workflow_types import WorkflowStartOptions as WorkflowStartOptions
from flo.workflow_types import WorkflowStatusOptions as WorkflowStatusOptions
from flo.workflow_types import WorkflowSyncOptions as WorkflowSyncOptions
from flo.workflow_types import WorkflowSyncResult as WorkflowSyncResult

T = TypeVar("T")

# Names of the official client, with the values of this one.
HEADER_SIZE = HEADER_BYTES
MAX_NAMESPACE_SIZE = NAMESPACE_BYTES_MAX
# Includes the namespace, which is stored with the key.
MAX_KEY_SIZE = KEY_WITH_NAMESPACE_BYTES_MAX
# Limit of the client; a node accepts 1 MiB unless it is configured otherwise.
MAX_VALUE_SIZE = 16 << 20
# The largest value that every client can read.
MAX_KV_VALUE_SIZE = V2_VALUE_BYTES_MAX
MAX_WAIT_MS = WAIT_MS_MAX
MAX_BLOCK_MS = WAIT_MS_MAX


class WaitFor(IntEnum):
    """What a get with `wait_ms` waits for: the key's existence, or its next version."""

    EXISTS = 0
    CHANGE = 1


class Condition(IntEnum):
    """When a put may write: always, only if the key is absent, only if it is present."""

    ALWAYS = 0
    IF_ABSENT = 1
    IF_PRESENT = 2


@dataclass
class GetOptions:
    """Options for `kv.get` and `kv.counter`.

    Attributes:
        namespace: Overrides the client's namespace.
        wait_ms: Maximum wait in milliseconds, up to 300,000. Default 0: no wait.
        wait_for: Wait until the key exists (default), or until it changes.
        routing_key: Accepted for compatibility, and ignored.
        stale: Let any replica respond. This is cheaper and needs no leader, but the result may be
            arbitrarily old.
    """

    namespace: str | None = None
    wait_ms: Duration = 0
    wait_for: WaitFor = WaitFor.EXISTS
    routing_key: str | None = None
    stale: bool = False


@dataclass
class PutOptions:
    """Options for `kv.put`.

    Attributes:
        namespace: Overrides the client's namespace.
        ttl_ms: Time to live in milliseconds. None (default) or 0 removes any expiry.
        condition: Write always (default), or only if the key is absent or present.
        cas_version: Write only if the key has this version; 0 means that it must not exist.
        routing_key: Accepted for compatibility, and ignored.
    """

    namespace: str | None = None
    ttl_ms: Duration | None = None
    condition: Condition = Condition.ALWAYS
    cas_version: int | None = None
    routing_key: str | None = None


@dataclass
class DeleteOptions:
    """Options for `kv.delete`.

    Attributes:
        namespace: Overrides the client's namespace.
        cas_version: Delete only if the key has this version.
        routing_key: Accepted for compatibility, and ignored.
    """

    namespace: str | None = None
    cas_version: int | None = None
    routing_key: str | None = None


@dataclass
class ScanOptions:
    """Options for `kv.scan`.

    Attributes:
        namespace: Overrides the client's namespace.
        cursor: The previous page's cursor. Default: the first page.
        limit: Maximum names per page, 1 to 1,024 (default 1,024).
        stale: Let any replica respond. This is cheaper and needs no leader, but the result may be
            arbitrarily old.
        values: Also return values and versions, in `ScanResult.entries`.
        start: Begin at this key, or at the next if it does not exist. A `cursor` takes precedence.
    """

    namespace: str | None = None
    cursor: bytes | None = None
    limit: int = 1024
    stale: bool = False
    values: bool = False
    start: str | bytes | None = None


@dataclass
class KVIncrOptions:
    """Options for `kv.incr`.

    Attributes:
        namespace: Overrides the client's namespace.
        delta: The amount to add (default 1, may be negative).
        routing_key: Accepted for compatibility, and ignored.
        ttl_ms: Time to live of a new counter in milliseconds. An existing one keeps its expiry.
    """

    namespace: str | None = None
    delta: int = 1
    routing_key: str | None = None
    ttl_ms: Duration | None = None


@dataclass
class KVExpireOptions:
    """Options for `kv.expire`, `kv.touch` and `kv.persist`.

    Attributes:
        namespace: Overrides the client's namespace.
        cas_version: Change the time to live only if the key has this version.
        routing_key: Accepted for compatibility, and ignored.
    """

    namespace: str | None = None
    cas_version: int | None = None
    routing_key: str | None = None


@dataclass
class KVExistsOptions:
    """Options for `kv.exists`.

    Attributes:
        namespace: Overrides the client's namespace.
        routing_key: Accepted for compatibility, and ignored.
        stale: Let any replica respond. This is cheaper and needs no leader, but the result may be
            arbitrarily old.
    """

    namespace: str | None = None
    routing_key: str | None = None
    stale: bool = False


@dataclass
class KVMGetOptions:
    """Options for `kv.mget`.

    Attributes:
        namespace: Overrides the client's namespace.
        routing_key: Accepted for compatibility, and ignored.
        stale: Let any replica respond. This is cheaper and needs no leader, but the result may be
            arbitrarily old.
        split: Read more than 256 keys or 8 MiB in several requests, and so at several moments.
            With False, such a call is refused.
    """

    namespace: str | None = None
    routing_key: str | None = None
    stale: bool = False
    split: bool = True


@dataclass
class HistoryOptions:
    """Options for `kv.history`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum number of versions, 1 to 65 (default 10).
        routing_key: Accepted for compatibility, and ignored.
    """

    namespace: str | None = None
    limit: int = 10
    routing_key: str | None = None


@dataclass
class KVJsonOptions:
    """Options for `kv.json_get`, `kv.json_set` and `kv.json_del`.

    Attributes:
        namespace: Overrides the client's namespace.
        routing_key: Accepted for compatibility, and ignored.
    """

    namespace: str | None = None
    routing_key: str | None = None


@dataclass
class GetResult(MayCount):
    """A key's `value` and `version`. If `incr` wrote the value, `counter` is its integer."""

    value: bytes
    version: int


@dataclass
class GetJsonResult(Generic[T]):
    """The result of `kv.json_get`.

    Attributes:
        value: The selected part of the document, parsed. Parsing rounds numbers, and keeps only the
            last of duplicate fields.
        version: The key's version.
        text: The selected part exactly as stored.
    """

    value: T
    version: int
    text: bytes = field(default=b"", compare=False)


@dataclass
class VersionEntry(MayCount):
    """One version of a key, from `kv.history`.

    `at_ms` is the time of the write in Unix milliseconds. If `incr` wrote the value, `counter` is
    its integer.
    """

    version: int
    at_ms: int
    value: bytes


@dataclass
class PutResult:
    """The key's `version` after a write. Pass it as `cas_version` for a compare-and-swap."""

    version: int


@dataclass
class IncrResult:
    """The counter after the increment, and its new version."""

    value: int
    version: int


@dataclass
class MGetEntry(MayCount):
    """The result of `kv.mget` or `kv.scan` for one key.

    A missing key has `found` False, an empty value and version 0. If `incr` wrote the value,
    `counter` is its integer.
    """

    key: str
    value: bytes
    version: int
    found: bool

    def _data(self) -> bytes:
        if not self.found:
            raise ValueError(f"the key {self.key!r} does not exist: check `found` first")
        return super()._data()


@dataclass
class ScanResult:
    """One page from `kv.scan`.

    Attributes:
        names: The keys, in byte order.
        cursor: Continues the scan; None on the last page.
        entries: With `ScanOptions.values`, an entry for each name. `found` is False for a Redis
            collection, as in `kv.mget`.
    """

    names: list[str]
    cursor: bytes | None
    entries: list[MGetEntry] = field(default_factory=list)

    @property
    def has_more(self) -> bool:
        """Whether another page follows."""
        return self.cursor is not None


@dataclass
class KVBeginResult:
    """The id of a new transaction, and a hash of its routing key."""

    txn_id: int
    pinned_hash: int


@dataclass
class KVCommitResult:
    """The result of `Transaction.commit`.

    Attributes:
        commit_index: The new version of every key that the transaction wrote.
        op_count: The number of operations committed.
    """

    commit_index: int
    op_count: int
