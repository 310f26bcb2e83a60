"""The permissions that each request needs.

A request with a namespace needs `read` or `write` there, as its operation's kind says. The
exceptions are listed here. A request that is in neither table needs every permission.
`cluster/services/authorization.py` has what cannot be told from the body alone.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from flo.wire.admin import backup_ops, member_ops
from flo.wire.messages import access
from flo.wire.messages import core as wire
from flo.wire.messages.access import ADMIN, READ, WRITE
from flo.wire.messages.engine import (
    EngineTaskPoll,
    SystemKeyChange,
    SystemKeysCommit,
    SystemKeysRead,
)
from flo.wire.messages.engine_terms import ENDPOINT_END, ENGINE, REGISTRY, owner_of_entries
from flo.wire.messages.export import ExportRead, ImportRows
from flo.wire.messages.export_runs import OF_POSTS
from flo.wire.messages.group import GroupDlqPurge
from flo.wire.messages.kv import NamespaceList, NamespaceSet
from flo.wire.messages.node import ClusterIdentityRequest, NodeListRequest
from flo.wire.messages.queue import QueueDelete, QueueDlqPurge, QueuePurge
from flo.wire.messages.run import KvCommitIf, KvCommitWithOutbox, RunTaskReport, TxnCommitWithOutbox
from flo.wire.messages.stream import StreamDelete
from flo.wire.messages.usage import NamespaceSetLimit, NamespaceUsageRead, QueueSetLimits
from flo.wire.registry import OP_OF_REQUEST

if TYPE_CHECKING:
    from collections.abc import Callable

Need: TypeAlias = tuple[int, bytes | None]
"""A permission, and its namespace; None stands for all."""

AUDITED: Final[dict[type, tuple[str, ...]]] = {
    QueuePurge: ("queue",),
    QueueDlqPurge: ("queue",),
    QueueDelete: ("queue",),
    StreamDelete: ("stream",),
    GroupDlqPurge: ("stream", "group"),
    NamespaceSet: (),
    NamespaceSetLimit: (),
    QueueSetLimits: ("queue",),
    ImportRows: (),
}
"""What needs `admin` outside of the control partition, with the fields that name its object."""

OF_NODE: Final[frozenset[type]] = frozenset(
    (
        wire.Ping,
        wire.PartitionTableRequest,
        NodeListRequest,
        ClusterIdentityRequest,
        wire.ClusterStatusRequest,
        wire.CancelWait,
    )
)
"""Requests that touch no data."""

_REGISTRY_CHANGED: Final = SystemKeyChange(REGISTRY, b"")
_TRIGGER_BYTES_MAX: Final = 32 << 10


def _any_key(_body: object) -> list[Need]:
    return []


def _all_rights(_body: object) -> list[Need]:
    return [(ADMIN, None)]


def _writes_everywhere(_body: object) -> list[Need]:
    return [(WRITE, None)]


def _export(body: ExportRead) -> list[Need]:
    """Every export first waits for undelivered posts, of which it is told only numbers."""
    return [] if body.after == OF_POSTS else [(READ, body.namespace or None)]


def _usage(body: NamespaceUsageRead) -> list[Need]:
    """Without a name, the response has only the namespaces that the key may read."""
    return [(READ, body.name)] if body.name else []


def _with_posts(
    body: KvCommitWithOutbox | KvCommitIf | TxnCommitWithOutbox | RunTaskReport | SystemKeysCommit,
) -> list[Need]:
    """Each change and each post has a namespace of its own."""
    nested: tuple[Any, ...] = (body, *getattr(body, "changes", ()), *body.posts)
    return [(WRITE, each.namespace) for each in nested]


def _status(body: wire.ClusterStatusRequest) -> list[Need]:
    """A digest is made of all namespaces, and holds up the node."""
    return [(READ, None)] if body.digest else []


def _system_read(body: SystemKeysRead) -> list[Need]:
    return [(READ, owner_of_entries(body.prefix) if body.namespace == ENGINE else body.namespace)]


def _system_commit(body: SystemKeysCommit) -> list[Need]:
    """In `ENGINE`, an entry of the registry belongs to its namespace, and the rest to all."""
    if body.namespace != ENGINE:
        return _with_posts(body)
    writes = [each for each in body.writes if each != _REGISTRY_CHANGED]
    keys = [each.key for each in body.expected] + [each.key for each in writes]
    needs: list[Need] = [(WRITE, owner_of_entries(key)) for key in keys] or [(WRITE, None)]
    for key, value, _ in writes:
        if value is not None and not key.endswith((b".", ENDPOINT_END)):
            needs.append((READ, _source_of(value)))
    return needs + _with_posts(body)[1:]


def _source_of(trigger: bytes) -> bytes | None:
    """The namespace whose stream the entry of a trigger lets the engine read; None if unclear."""
    try:
        fields = json.loads(trigger) if len(trigger) <= _TRIGGER_BYTES_MAX else None
        name = fields[1] if isinstance(fields, list) and len(fields) > 1 else None
        return name.encode(errors="surrogateescape") if isinstance(name, str) else None
    except (ValueError, RecursionError):
        return None


_SPECIAL: Final[dict[type, Callable[[Any], list[Need]]]] = {
    **dict.fromkeys(OF_NODE, _any_key),
    wire.ClusterStatusRequest: _status,
    wire.OpenSession: _any_key,
    NamespaceList: _any_key,
    NamespaceUsageRead: _usage,
    NamespaceSetLimit: _all_rights,
    ExportRead: _export,
    ImportRows: _all_rights,
    EngineTaskPoll: _writes_everywhere,
    KvCommitWithOutbox: _with_posts,
    KvCommitIf: _with_posts,
    TxnCommitWithOutbox: _with_posts,
    RunTaskReport: _with_posts,
    SystemKeysRead: _system_read,
    SystemKeysCommit: _system_commit,
    access.AccessKeyCreate: _all_rights,
    access.AccessKeyRemove: _all_rights,
    access.SetAuthRequired: _all_rights,
    access.AccessKeyList: _all_rights,
    access.AuditRead: _all_rights,
    **dict.fromkeys([op.request for op in backup_ops.ROWS + member_ops.ROWS], _all_rights),
}


def _right_in_namespace(request: type, kind: str) -> int:
    if request in AUDITED:
        return ADMIN
    return READ if kind == "read" else WRITE


IN_NAMESPACE: Final[dict[type, int]] = {
    request: _right_in_namespace(request, op.kind)
    for request, op in OP_OF_REQUEST.items()
    if request not in _SPECIAL and "namespace" in request._fields
}
"""Requests that need one right in their namespace, and nothing else."""


def needs_of(body: object) -> list[Need]:
    """With none, any key will do."""
    right = IN_NAMESPACE.get(type(body))
    if right is not None:
        return [(right, cast("Any", body).namespace)]
    return _SPECIAL.get(type(body), _all_rights)(body)
