"""The registry of all served operations, with everything specific to each of them in one row.

The rows of queues, streams, runs, actions and workflows are in separate modules.

Codes below 0xF000 belong to the protocol, the others are ours. A code is never reused.
"""

from __future__ import annotations

from typing import Final

from flo.wire.admin import access_ops, backup_ops, export, member_ops, own_ops, usage_ops
from flo.wire.codec.op import KEY_READ, KEY_WRITE, NODE, TXN_END, Op, OpTraits, messages, row
from flo.wire.kv import history as kv_history
from flo.wire.kv import json as kv_json
from flo.wire.kv import namespaces, txn
from flo.wire.kv import v1 as kv_v1
from flo.wire.kv import v2 as kv_v2
from flo.wire.kv import watch as kv_watch
from flo.wire.messages.core import (
    Body,
    CancelWait,
    ClusterStatus,
    ClusterStatusRequest,
    Counter,
    Deleted,
    Done,
    Exists,
    KvDelete,
    KvExists,
    KvExpire,
    KvGet,
    KvIncr,
    KvIncrTtl,
    KvMget,
    KvPut,
    KvScan,
    OpenSession,
    Page,
    PartitionTable,
    PartitionTableRequest,
    Ping,
    Pong,
    SessionOpened,
    Stored,
    Value,
    Values,
)
from flo.wire.messages.export import ExportPage, ExportRead, ImportRows, ImportRowsResult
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
from flo.wire.messages.node import (
    ClusterIdentity,
    ClusterIdentityRequest,
    NodeList,
    NodeListRequest,
)
from flo.wire.queue import ops as queue_ops
from flo.wire.runs import action_ops, redis_ops, run_ops, workflow_ops
from flo.wire.stream import ops as stream_ops

# Operations with two names and a body in v2. Only ping and auth keep the v1 payload there.
V2_TABLE_CODES: Final = frozenset(
    (*range(0x100, 0x106), *range(0x10B, 0x10F), *range(0x110, 0x114), 0x115, 0x302, 0x323)
)

_ROWS = (
    row(0x000, "ping", NODE, messages(Ping, Pong, own_ops.PING, own_ops.PING)),
    row(0x100, "kv.put", KEY_WRITE, messages(KvPut, Stored, kv_v1.PUT, kv_v2.SET)),
    row(0x101, "kv.get", KEY_READ, messages(KvGet, Value, kv_v1.GET, kv_v2.GET)),
    row(
        0x102,
        "kv.mget",
        OpTraits("read", "keys", True),
        messages(KvMget, Values, kv_v1.MGET, kv_v2.MGET),
    ),
    row(0x103, "kv.delete", KEY_WRITE, messages(KvDelete, Deleted, kv_v1.DELETE, kv_v2.DELETE)),
    row(
        0x104,
        "kv.scan",
        OpTraits("read", "all", True),
        messages(KvScan, Page, kv_v1.SCAN, kv_v2.SCAN),
    ),
    row(
        0x105,
        "kv.history",
        KEY_READ,
        messages(KvHistory, History, kv_history.V1, kv_history.V2),
    ),
    row(0x10B, "kv.incr", KEY_WRITE, messages(KvIncr, Counter, kv_v1.INCR, kv_v2.INCR)),
    row(0xF01A, "kv.incr_ttl", KEY_WRITE, messages(KvIncrTtl, Counter, kv_v1.INCR_TTL, None)),
    row(
        0x10C,
        "kv.json_get",
        KEY_READ,
        messages(KvJsonGet, Value, kv_json.GET_V1, kv_json.GET_V2),
    ),
    row(
        0x10D,
        "kv.json_set",
        KEY_WRITE,
        messages(KvJsonSet, Stored, kv_json.SET_V1, kv_json.SET_V2),
    ),
    row(
        0x10E,
        "kv.json_delete",
        KEY_WRITE,
        messages(KvJsonDelete, Stored, kv_json.DELETE_V1, kv_json.DELETE_V2),
    ),
    row(
        0x110,
        "kv.txn_begin",
        # If a retry begins a second one, the first is unused and expires.
        OpTraits("write", "routing_key", True),
        messages(TxnBegin, TxnBegun, txn.BEGIN_V1, txn.BEGIN_V2),
    ),
    row(
        0x111,
        "kv.txn_commit",
        TXN_END,
        messages(TxnCommit, TxnCommitted, txn.COMMIT_V1, txn.COMMIT_V2),
    ),
    row(
        0x112,
        "kv.txn_rollback",
        TXN_END,
        messages(TxnRollback, Done, txn.ROLLBACK_V1, txn.ROLLBACK_V2),
    ),
    row(0x113, "kv.expire", KEY_WRITE, messages(KvExpire, Done, kv_v1.TOUCH, kv_v2.EXPIRE)),
    # v2 uses kv.expire with 0 instead.
    row(0x114, "kv.persist", KEY_WRITE, messages(KvExpire, Done, kv_v1.PERSIST, None)),
    row(0x115, "kv.exists", KEY_READ, messages(KvExists, Exists, kv_v1.EXISTS, kv_v2.EXISTS)),
    *stream_ops.STREAM_ROWS,
    *stream_ops.GROUP_ROWS,
    *queue_ops.ROWS,
    *run_ops.ROWS,
    *action_ops.ROWS,
    *workflow_ops.ROWS,
    *redis_ops.ROWS,
    *access_ops.ROWS,
    *backup_ops.ROWS,
    *member_ops.ROWS,
    *usage_ops.ROWS,
    row(
        0xF000,
        "cluster.partition_table",
        NODE,
        messages(PartitionTableRequest, PartitionTable, own_ops.PARTITION_TABLE, None),
    ),
    row(
        0xF001,
        "cluster.open_session",
        # If a retry opens a second one, the first is unused and expires.
        OpTraits("write", "partition", True),
        messages(OpenSession, SessionOpened, own_ops.OPEN_SESSION, None),
    ),
    row(
        0xF003,
        "cluster.status",
        NODE,
        messages(ClusterStatusRequest, ClusterStatus, own_ops.CLUSTER_STATUS, None),
    ),
    row(
        0xF004,
        "cluster.cancel_wait",
        NODE,
        messages(CancelWait, Done, own_ops.CANCEL_WAIT, None),
    ),
    row(
        0xF005,
        "cluster.export",
        OpTraits("read", "partition", True),
        messages(ExportRead, ExportPage, export.EXPORT, None),
    ),
    row(
        0xF006,
        "cluster.import",
        OpTraits("write", "partition", False),
        messages(ImportRows, ImportRowsResult, export.IMPORT, None),
    ),
    row(
        0xF00E,
        "cluster.node_list",
        NODE,
        messages(NodeListRequest, NodeList, own_ops.NODE_LIST, None),
    ),
    row(
        0xF00F,
        "cluster.identity",
        NODE,
        messages(ClusterIdentityRequest, ClusterIdentity, own_ops.IDENTITY, None),
    ),
    row(
        0xF030,
        "namespace.list",
        OpTraits("read", "partition", True),
        messages(NamespaceList, NamespacePage, namespaces.LIST, None),
    ),
    row(
        0xF031,
        "namespace.set",
        OpTraits("write", "partition", True),
        messages(NamespaceSet, Done, namespaces.SET, None),
    ),
    row(0xF034, "kv.ttl", KEY_READ, messages(KvTtl, KvTtlLeft, kv_watch.TTL, None)),
    row(
        0xF035,
        "kv.delete_prefix",
        OpTraits("write", "partition", False),
        messages(KvDeletePrefix, KvPrefixDeleted, kv_watch.DELETE_PREFIX, None),
    ),
    row(
        0xF036,
        "kv.watch",
        OpTraits("read", "partition", True),
        messages(KvWatch, KvChanges, kv_watch.WATCH, None),
    ),
    row(
        0xF037,
        "kv.watch_set",
        OpTraits("read", "partition", True),
        messages(KvWatchSet, KvSetChanges, kv_watch.WATCH_SET, None),
    ),
)

OPS: dict[int, Op] = {op.code: op for op in _ROWS}

# The operation to send for a request. If two rows share a type (expire, persist), it is the first.
OP_OF_REQUEST: dict[type[Body], Op] = {op.request: op for op in reversed(_ROWS)}
