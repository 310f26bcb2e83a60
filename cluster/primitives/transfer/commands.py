"""Imports exported objects: keys here, collections, queues and streams in modules of their own.

Times and sequence numbers stay the same. Only the versions of keys are new: higher than any that a
client may remember from before.
"""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, cast

from cluster.levels import REDIS, RUNS
from cluster.primitives.kv import history, keyspace
from cluster.primitives.kv.chunks import split_if_large, whole
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.databases import account
from cluster.primitives.kv.flushes import database_of
from cluster.primitives.kv.history import KeyVersion
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.retained_versions import STRING
from cluster.primitives.transfer.elements import import_elements
from cluster.primitives.transfer.import_queues import import_queue
from cluster.primitives.transfer.import_runs import finish_runs
from cluster.primitives.transfer.import_streams import import_stream
from cluster.primitives.transfer.marks import forget_marks
from cluster.primitives.transfer.members import import_members
from cluster.state.renumbering import VERSIONS_APART as VERSIONS_APART
from flo.wire.counters import COUNTER_BYTES
from flo.wire.messages.export import (
    ELEMENT_KINDS,
    EXISTS,
    EXPIRED,
    IMPORT_FINISH,
    IMPORT_REPLACE,
    KEY_IS_COUNTER_AT,
    KEYS,
    LEFT,
    NUMBERED_ROW_AT,
    QUEUES,
    ROW_KIND_AT,
    ROW_NAMES_END,
    ROW_NAMESPACE_AT,
    SECTIONS,
    THERE,
    VERSION_IS_COUNTER_AT,
    WRITTEN,
    ExportRowKind,
    Numbered,
    Row,
)

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.retained_versions import RetainedVersions
    from cluster.primitives.transfer.layouts import ImportCommand
    from cluster.state.commands import Result


def restore(context: Context, command: ImportCommand) -> Result:
    """Imports rows in their order."""
    _, _, _, _, source, flags, rows = command
    replace = bool(flags & IMPORT_REPLACE)
    outcomes = bytearray()
    for (section, element_kind, _, _), numbered in groupby(rows, key=_object_of):
        if element_kind == ExportRowKind.MEMBER:
            outcomes += bytes(import_members(context, source, list(numbered), replace=replace))
        elif element_kind:
            outcomes += bytes(import_elements(context, source, list(numbered), replace=replace))
        elif section == KEYS:
            outcomes += bytes([_import_key(context, each, replace=replace) for each in numbered])
        else:
            work = import_queue if section == QUEUES else import_stream
            outcomes += bytes(work(context, source, list(numbered), replace=replace))
    more = bool(flags & IMPORT_FINISH) and forget_marks(context.txn, source)
    if flags & IMPORT_FINISH and context.level >= RUNS:
        more = more or finish_runs(context, source)
    return 0, bytes(outcomes), int(more)


def _object_of(numbered: Numbered) -> tuple[int, int, bytes, bytes]:
    kind, namespace, name = cast(
        "tuple[int, bytes, bytes]", numbered[NUMBERED_ROW_AT][:ROW_NAMES_END]
    )
    return SECTIONS[kind], kind if kind in ELEMENT_KINDS else 0, namespace, name


def _import_key(context: Context, numbered: Numbered, *, replace: bool) -> int:
    number, row = numbered
    full = b"\x00".join(cast("tuple[bytes, bytes]", row[ROW_NAMESPACE_AT:ROW_NAMES_END]))
    stored = keyspace.get(context.txn, full)
    if row[ROW_KIND_AT] == ExportRowKind.VERSION:
        version, created_ms, value = cast(
            "tuple[int, int, bytes]", row[ROW_NAMES_END:VERSION_IS_COUNTER_AT]
        )
        earlier = KeyVersion(
            version + VERSIONS_APART, created_ms, value, _is_counter(row, VERSION_IS_COUNTER_AT)
        )
        if stored is not None or not history.restore(context.txn, full, number + 1, earlier):
            return LEFT
        return WRITTEN
    version, created_ms, expires_at_ms, value = cast(
        "tuple[int, int, int, bytes]", row[ROW_NAMES_END:KEY_IS_COUNTER_AT]
    )
    present = live(stored, context.stamp_ms)
    if present is not None:
        present = whole(context.txn, present)
        if not present.head and (present.created_ms, present.value) == (created_ms, value):
            return THERE
        if not replace:
            return EXISTS
    if 0 < expires_at_ms <= context.stamp_ms:
        return EXPIRED
    context.revision = max(context.revision + 1, version + VERSIONS_APART)
    writes, kept = _keep_history(context, full, stored, number)
    counter = _is_counter(row, KEY_IS_COUNTER_AT)
    record = Record(
        context.revision, expires_at_ms, value, created_ms, writes + 1, counter=counter, kept=kept
    )
    if context.level >= REDIS and not writes and database_of(full):
        record.kind, record.kept = STRING, None
        split_if_large(context, record)
    old_ms = 0 if stored is None else stored.expires_at_ms
    context.expiry.move(context.txn, full, old_ms=old_ms, new_ms=expires_at_ms)
    account(context, full, stored, record)
    keyspace.put(context.txn, full, record)
    context.recent.written.add(context.revision, full)
    if context.listening:
        context.touch(b"k" + full, 1)
    return WRITTEN


def _is_counter(row: Row, at: int) -> bool:
    """Whether the row has the mark of a counter, after its value."""
    return len(row) > at and row[at] == 1 and len(cast(bytes, row[at - 1])) == COUNTER_BYTES


def _keep_history(
    context: Context, full: bytes, stored: Record | None, earlier: int
) -> tuple[int, RetainedVersions | None]:
    """Stores the key's earlier version; returns its number of writes so far, and what is kept of
    them."""
    if stored is not None:
        return stored.writes, history.keep(context, full, stored)
    writes, kept = history.revive(context, full) if context.tombstones.count else (0, None)
    if not writes and earlier:
        writes = history.count_restored(context.txn, full, earlier)
        if writes:
            kept = history.count_earlier(context, full, writes + 1)
    return writes, kept
