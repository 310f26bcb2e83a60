"""A shortcut for the most frequent commit: puts without options, each of another key.

None of them can be refused, so they need no overlay, and none hides another from the history. They
run as single puts that get the same revision, and write the same rows as `commands.commit`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.commands import store
from cluster.primitives.kv.flushes import database_of
from cluster.primitives.kv.keyspace import HEADER_BYTES, unpack_record
from cluster.primitives.kv.layouts import (
    NESTED_PUT_CAS_AT,
    NESTED_PUT_FLAGS_AT,
    NESTED_PUT_TTL_MS_AT,
    NESTED_PUT_VALUE_AT,
    PUT,
)
from cluster.primitives.kv.plain import put_plain
from cluster.primitives.kv.retained_versions import WRITES_MAX
from cluster.state.commands import CODE_AT, NESTED_NAME_AT, NESTED_NAMESPACE_AT

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.transaction.layouts import Operations


def put_all_plain(context: Context, operations: Operations) -> bool:
    """In any other case it returns false, and has changed nothing."""
    rows: dict[bytes, bytes | None] = {}
    for operation in operations:
        if (
            operation[CODE_AT] != PUT
            or operation[NESTED_PUT_TTL_MS_AT]
            or operation[NESTED_PUT_FLAGS_AT]
            or operation[NESTED_PUT_CAS_AT] is not None
        ):
            return False
        namespace: bytes = operation[NESTED_NAMESPACE_AT]
        key: bytes = operation[NESTED_NAME_AT]
        full = namespace + b"\x00" + key
        if full in rows or not full[0] or database_of(full):
            return False
        row = rows[full] = keyspace.get_row(context.txn, full)
        if row is not None and not _has_no_kind(row):
            return False
    revision = context.revision
    for at, (full, row) in enumerate(rows.items()):
        value: bytes = operations[at][NESTED_PUT_VALUE_AT]
        context.revision = revision
        if not put_plain(context, full, row, value):
            stored = None if row is None else keyspace.read_record(context.txn, full, row)
            store(context, full, stored, 0, value)
    return len(rows) > 0


def _has_no_kind(row: bytes) -> bool:
    if len(row) < HEADER_BYTES:
        return False
    header: tuple[int, int, int, int, int] = unpack_record(row)
    return header[4] <= WRITES_MAX
