"""The types of the keyword arguments of key-value, queue and stream operations.

Each is a field of the options class with the same name, which describes it. The keyword of a
duration has no unit in its name, and takes seconds, a `timedelta`, or text such as "5m".
"""

from typing import TypedDict

from flo.types import Condition, Delivery, Duration, GroupMode, StreamID, WaitFor


class NamespaceKeyword(TypedDict, total=False):
    namespace: str | None


class GetKeywords(NamespaceKeyword, total=False):
    wait: Duration
    wait_for: WaitFor
    stale: bool


class PutKeywords(NamespaceKeyword, total=False):
    ttl: Duration | None
    condition: Condition
    cas_version: int | None


class DeleteKeywords(NamespaceKeyword, total=False):
    cas_version: int | None


class ScanKeywords(NamespaceKeyword, total=False):
    cursor: bytes | None
    limit: int
    stale: bool
    values: bool
    start: str | bytes | None


class IncrKeywords(NamespaceKeyword, total=False):
    delta: int
    ttl: Duration | None


class ExpireKeywords(NamespaceKeyword, total=False):
    cas_version: int | None


class ExistsKeywords(NamespaceKeyword, total=False):
    stale: bool


class MGetKeywords(NamespaceKeyword, total=False):
    stale: bool
    split: bool


class HistoryKeywords(NamespaceKeyword, total=False):
    limit: int


class EnqueueKeywords(NamespaceKeyword, total=False):
    priority: int
    delay: Duration
    dedup_key: str | bytes | None


class DequeueKeywords(NamespaceKeyword, total=False):
    block: Duration | None
    visibility: Duration | None


class NackKeywords(NamespaceKeyword, total=False):
    to_dlq: bool
    delay: Duration


class QueueTouchKeywords(NamespaceKeyword, total=False):
    extend: Duration | None


class DlqListKeywords(NamespaceKeyword, total=False):
    limit: int
    cursor: bytes | None


class DlqRequeueKeywords(NamespaceKeyword, total=False):
    delay: Duration


class QueueConfigureKeywords(NamespaceKeyword, total=False):
    delivery: Delivery | None
    visibility: Duration | None
    max_attempts: int | None
    backoff: Duration | None
    max_backoff: Duration | None


class QueueListKeywords(NamespaceKeyword, total=False):
    prefix: str | bytes
    limit: int
    cursor: bytes | None


class StreamAppendKeywords(NamespaceKeyword, total=False):
    headers: dict[str, str] | None
    partition: int | None
    partition_key: str | bytes | None
    dedup_key: str | bytes | None
    expected_last_id: StreamID | None


class StreamReadKeywords(NamespaceKeyword, total=False):
    start: StreamID | None
    end: StreamID | None
    tail: bool
    partition: int | None
    count: int | None
    block: Duration | None
    last: int | None


class StreamTrimKeywords(NamespaceKeyword, total=False):
    before: StreamID | None
    max_len: int | None
    max_age: Duration | None
    dry_run: bool
    max_bytes: int | None


class StreamCreateKeywords(NamespaceKeyword, total=False):
    partitions: int
    max_len: int | None
    max_age: Duration | None
    max_bytes: int | None


class StreamAlterKeywords(NamespaceKeyword, total=False):
    max_len: int | None
    max_age: Duration | None
    max_bytes: int | None


class StreamListKeywords(NamespaceKeyword, total=False):
    prefix: str | bytes
    limit: int
    cursor: bytes | None


class GroupCreateKeywords(NamespaceKeyword, total=False):
    mode: GroupMode
    start: StreamID | None
    tail: bool
    ack_timeout: Duration | None
    max_deliver: int | None
    max_standbys: int | None
    backoff: Duration | None
    max_backoff: Duration | None


class GroupConfigureKeywords(NamespaceKeyword, total=False):
    ack_timeout: Duration | None
    max_deliver: int | None
    max_standbys: int | None
    backoff: Duration | None
    max_backoff: Duration | None


class GroupReadKeywords(NamespaceKeyword, total=False):
    count: int | None
    block: Duration | None


class GroupAckKeywords(NamespaceKeyword, total=False):
    consumer: str


class GroupNackKeywords(NamespaceKeyword, total=False):
    consumer: str
    delay: Duration


class GroupTouchKeywords(NamespaceKeyword, total=False):
    consumer: str
    extend: Duration | None


class RangeKeywords(NamespaceKeyword, total=False):
    start: str | bytes | None
    stale: bool


class TtlKeyword(TypedDict, total=False):
    ttl: Duration | None


class PlainPutKeywords(NamespaceKeyword, TtlKeyword):
    pass
