"""JSON documents in keys: reads and changes of parts, each in one step.

The values are ordinary bytes, and are parsed only when a path is looked up. A byte-order mark in
front of a document is no part of it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import QUOTED_PATHS
from cluster.primitives.kv import commands as kv
from cluster.primitives.kv import json_path, keyspace
from cluster.primitives.kv.chunks import is_collection, length_of, whole
from cluster.primitives.kv.json_path import JsonError
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.kv.layouts import JsonDeleteCommand, JsonSetCommand
    from cluster.state.commands import Result

_NOT_FOUND: Result = (int(Reason.NOT_FOUND),)


def json_get(record: Record | None, path: bytes) -> Result:
    """`(0, version, part)`; the version is that of the whole document."""
    try:
        steps = json_path.parse_path(path)
        if record is None:
            return _NOT_FOUND
        if is_collection(record):
            return kv.IS_COLLECTION
        part = json_path.get(json_path.without_mark(record.value), steps)
    except JsonError as error:
        return error.answer
    return json_path.NOWHERE if part is None else (0, record.version, part)


def json_set(context: Context, command: JsonSetCommand) -> Result:
    """Sets the part at a path, or the whole document. The time to live stays."""
    _, _, _, _, namespace, key, path, document, bytes_max = command
    full = namespace + b"\x00" + key
    stored = keyspace.get(context.txn, full)
    record = kv.live(stored, context.stamp_ms)
    if record is not None and is_collection(record):
        return kv.IS_COLLECTION
    try:
        steps = json_path.parse_path(path, quotes=context.level >= QUOTED_PATHS)
        text = json_path.read_document(document)
        if not steps:
            value = document
        elif record is None:
            return _NOT_FOUND
        else:
            changed = json_path.put(_document(context, record), steps, text)
            if changed is None:
                return json_path.NOWHERE
            value = changed
    except JsonError as error:
        return error.result
    old_bytes = 0 if record is None else length_of(record)
    # If the limit was lowered, a document above it may still shrink.
    if len(value) > max(bytes_max, old_bytes):
        text = f"the document would have {len(value)} bytes: at most {bytes_max}"
        return int(Reason.FIELD_TOO_LONG), text.encode()
    expires_at_ms = 0 if record is None else record.expires_at_ms
    return 0, kv.store(context, full, stored, expires_at_ms, value)


def json_delete(context: Context, command: JsonDeleteCommand) -> Result:
    """Deletes the part at a path; returns `(0, version)`. The version is None if the path was the
    whole document, which deletes the key."""
    _, _, _, _, namespace, key, path = command
    full = namespace + b"\x00" + key
    record = kv.live(keyspace.get(context.txn, full), context.stamp_ms)
    try:
        steps = json_path.parse_path(path, quotes=context.level >= QUOTED_PATHS)
        if record is None:
            return _NOT_FOUND
        if is_collection(record):
            return kv.IS_COLLECTION
        if not steps:
            kv.remove(context, full, record)
            return 0, None
        value = json_path.delete(_document(context, record), steps)
    except JsonError as error:
        return error.result
    if value is None:
        return json_path.NOWHERE
    return 0, kv.store(context, full, record, record.expires_at_ms, value)


def _document(context: Context, record: Record) -> bytes:
    value = whole(context.txn, record).value
    return json_path.without_mark(value) if context.level >= QUOTED_PATHS else value
