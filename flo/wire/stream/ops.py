"""The registry's rows for streams and groups. Everything of a stream is in one partition.

A group's read or claim is a write, since it leases records.
"""

from __future__ import annotations

from flo.wire.codec.op import Op, OpTraits, messages, row
from flo.wire.messages.core import Deleted, Done
from flo.wire.messages.group import (
    Claimed,
    GroupAck,
    GroupClaim,
    GroupConfigure,
    GroupCreate,
    GroupDelete,
    GroupDlqList,
    GroupDlqPurge,
    GroupDlqRequeue,
    GroupInfo,
    GroupInfoResult,
    GroupJoin,
    GroupLeave,
    GroupList,
    GroupListing,
    GroupNack,
    GroupPending,
    GroupRead,
    GroupSetRetries,
    GroupSettle,
    GroupTouch,
    PendingList,
)
from flo.wire.messages.outcomes import SettleResult
from flo.wire.messages.queue import QueuePurgeResult
from flo.wire.messages.stream import (
    Appended,
    AppendedKeyed,
    Records,
    StreamAlter,
    StreamAppend,
    StreamAppendIf,
    StreamAppendKeyed,
    StreamCreate,
    StreamDelete,
    StreamInfo,
    StreamInfoResult,
    StreamList,
    StreamListing,
    StreamRead,
    StreamReadLast,
    StreamTrim,
    Trimmed,
)
from flo.wire.stream import admin as stream_admin
from flo.wire.stream import group, group_admin, group_list, group_settle, keyed_append, read_last
from flo.wire.stream import sdk as stream

_READ = OpTraits("read", "stream", True)
_WRITE = OpTraits("write", "stream", False)

STREAM_ROWS: tuple[Op, ...] = (
    row(
        0x130,
        "stream.append",
        _WRITE,
        messages(StreamAppend, Appended, stream.APPEND_V1, stream.APPEND_V2),
    ),
    row(0x131, "stream.read", _READ, messages(StreamRead, Records, stream.READ_V1, stream.READ_V2)),
    row(
        0x132, "stream.trim", _WRITE, messages(StreamTrim, Trimmed, stream.TRIM_V1, stream.TRIM_V2)
    ),
    row(
        0x133,
        "stream.info",
        _READ,
        messages(StreamInfo, StreamInfoResult, stream.INFO, stream.INFO),
    ),
    row(
        0x13B,
        "stream.list",
        OpTraits("read", "all", True),
        messages(StreamList, StreamListing, stream_admin.LIST, None),
    ),
    row(0x13D, "stream.create", _WRITE, messages(StreamCreate, Done, stream_admin.CREATE, None)),
    row(0x13F, "stream.alter", _WRITE, messages(StreamAlter, Done, stream_admin.ALTER, None)),
    row(0x140, "stream.delete", _WRITE, messages(StreamDelete, Deleted, stream_admin.DELETE, None)),
    row(
        0xF026,
        "stream.append_keyed",
        _WRITE,
        messages(StreamAppendKeyed, AppendedKeyed, keyed_append.APPEND_KEYED, None),
    ),
    row(
        0xF028,
        "stream.append_if",
        _WRITE,
        messages(StreamAppendIf, AppendedKeyed, keyed_append.APPEND_IF, None),
    ),
    row(
        0xF029,
        "stream.read_last",
        _READ,
        messages(StreamReadLast, Records, read_last.READ_LAST, None),
    ),
)

GROUP_ROWS: tuple[Op, ...] = (
    row(
        0x150, "stream.group_create", _WRITE, messages(GroupCreate, Done, group_admin.CREATE, None)
    ),
    row(0x151, "stream.group_join", _WRITE, messages(GroupJoin, Done, group.JOIN, group.JOIN)),
    row(0x152, "stream.group_leave", _WRITE, messages(GroupLeave, Done, group.LEAVE, group.LEAVE)),
    row(
        0x153,
        "stream.group_read",
        _WRITE,
        messages(GroupRead, Records, group.READ_V1, group.READ_V2),
    ),
    row(0x154, "stream.group_ack", _WRITE, messages(GroupAck, Done, group.ACK, group.ACK)),
    row(
        0x155,
        "stream.group_claim",
        _WRITE,
        messages(GroupClaim, Claimed, group.CLAIM_V1, group.CLAIM_V2),
    ),
    row(
        0x156,
        "stream.group_pending",
        _READ,
        messages(GroupPending, PendingList, group.PENDING, group.PENDING),
    ),
    row(
        0x159, "stream.group_nack", _WRITE, messages(GroupNack, Done, group.NACK_V1, group.NACK_V2)
    ),
    row(0x15A, "stream.group_touch", _WRITE, messages(GroupTouch, Done, group_admin.TOUCH, None)),
    row(
        0x15B,
        "stream.group_info",
        _READ,
        messages(GroupInfo, GroupInfoResult, group_admin.INFO, None),
    ),
    row(
        0x15C,
        "stream.group_delete",
        _WRITE,
        messages(GroupDelete, Deleted, group_admin.DELETE, None),
    ),
    # 0x157, configure_sweeper, configures a background task of the original.
    row(
        0xF020,
        "stream.group_configure",
        _WRITE,
        messages(GroupConfigure, Done, group_admin.CONFIGURE, None),
    ),
    row(
        0xF021,
        "stream.group_settle",
        _WRITE,
        messages(GroupSettle, SettleResult, group_settle.SETTLE, None),
    ),
    row(
        0xF022,
        "stream.group_set_retries",
        _WRITE,
        messages(GroupSetRetries, Done, group_settle.SET_RETRIES, None),
    ),
    row(
        0xF023,
        "stream.group_dlq_list",
        _READ,
        messages(GroupDlqList, Claimed, group_settle.DLQ_LIST, None),
    ),
    row(
        0xF024,
        "stream.group_dlq_requeue",
        _WRITE,
        messages(GroupDlqRequeue, Done, group_settle.DLQ_REQUEUE, None),
    ),
    row(
        0xF025,
        "stream.group_dlq_purge",
        _WRITE,
        messages(GroupDlqPurge, QueuePurgeResult, group_settle.DLQ_PURGE, None),
    ),
    row(
        0xF039, "stream.group_list", _READ, messages(GroupList, GroupListing, group_list.LIST, None)
    ),
)
