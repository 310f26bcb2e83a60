"""Which commands grow the data, judged by the command alone.

Only leaders ask, before they propose. Applying an entry must not: these rules change without a
level.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.group.operations import GROUP_OPERATIONS
from cluster.primitives.kv import layouts as kv
from cluster.primitives.kv.namespaces import NAMESPACE_SET
from cluster.primitives.kv.removal import DELETE_PREFIX
from cluster.primitives.kv.system import is_system
from cluster.primitives.queue import layouts as queue
from cluster.primitives.redis import growth as redis
from cluster.primitives.redis.growth import DATA as DATA
from cluster.primitives.redis.growth import LEASE_BYTES_MAX
from cluster.primitives.redis.growth import NONE as NONE
from cluster.primitives.redis.growth import WORK as WORK
from cluster.primitives.redis.layouts import EFFECTS_COMMANDS_AT, REDIS_COMMANDS_AT, REDIS_FLAGS_AT
from cluster.primitives.redis.running import decode
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.redis.unconfirmed import SETTLE_POPS
from cluster.primitives.runs import layouts as runs
from cluster.primitives.stream import layouts as stream
from cluster.primitives.transaction.layouts import COMMIT_CHANGES_AT, COMMIT_POSTS_AT, TXN_COMMIT
from cluster.primitives.transfer.layouts import IMPORT_ROWS_AT
from cluster.primitives.transfer.operations import TRANSFER_OPERATIONS
from cluster.primitives.usage.operations import USAGE_OPERATIONS
from cluster.state.commands import (
    ARGUMENTS_AT,
    CODE_AT,
    NAMESPACE_AT,
    NESTED_NAME_AT,
    NESTED_NAMESPACE_AT,
    NESTED_SHIFT,
    OPEN_SESSION,
)
from cluster.state.freeze import FREEZE
from flo.wire.messages.export import ROW_NAMESPACE_AT
from flo.wire.messages.redis import ATOMIC, REDIS_TAKE, REDIS_WRITE, SCRIPTED
from flo.wire.runs import run_ops

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_STORES: Final = (b"@bucket/", b"@config")
_TOMBSTONE: Final = re.compile(rb'[^\n]*,"delete",\d+\]\n')
"""Before and while Ironflow deletes a key, it writes an empty key and a record with the name of the
store; see `cluster/engine/ironflow/kv/rows.py`."""
_IMPORTS: Final = frozenset([each.code for each in TRANSFER_OPERATIONS if each.is_write])
_DATA: Final = (
    *(kv.INCR, kv.JSON_SET, queue.ENQUEUE, queue.ENQUEUE_BATCH, stream.STREAM_APPEND),
    *(stream.STREAM_APPEND_KEYED, kv.INCR_TTL, run_ops.START, runs.ORIGIN_START),
    *(stream.STREAM_APPEND_IF, run_ops.SEND_OR_START),
    *_IMPORTS,
)
_WORK: Final = (stream.STREAM_CREATE, run_ops.REPORT, run_ops.SEND, run_ops.SEND_ONCE, run_ops.HEAR)
_NONE: Final = (
    *(OPEN_SESSION, FREEZE, NAMESPACE_SET, REDIS_TAKE, SETTLE_POPS),
    *(kv.DELETE, kv.EXPIRE, kv.JSON_DELETE, DELETE_PREFIX),
    *(queue.DEQUEUE, queue.ACK, queue.NACK, queue.TOUCH, queue.SETTLE, queue.PURGE, queue.DELETE),
    *(queue.DLQ_REQUEUE, queue.DLQ_REQUEUE_AFTER, queue.DLQ_PURGE),
    *(queue.CONFIGURE, queue.SET_RETRIES),
    *(stream.STREAM_TRIM, stream.STREAM_ALTER, stream.STREAM_DELETE),
    *[each.code for each in GROUP_OPERATIONS if each.is_write],
    *[each.code for each in USAGE_OPERATIONS if each.is_write],
    *(run_ops.DEFINE, run_ops.RULE, run_ops.TAKE, run_ops.ENGINE_TAKE, run_ops.TOUCH),
    *(run_ops.ORDER, runs.DELIVER, runs.DELIVERED),
)
BY_CODE: Final[dict[object, int]] = {
    **dict.fromkeys(_DATA, DATA),
    **dict.fromkeys(_WORK, WORK),
    run_ops.PUBLISH: WORK,
    **dict.fromkeys(_NONE, NONE),
}


def growth_of(command: Sequence[Any]) -> int:
    """`NONE`, `WORK` or `DATA`, for a command of the log."""
    rule = BY_CONTENT.get(command[CODE_AT])
    return BY_CODE.get(command[CODE_AT], DATA) if rule is None else rule(command)


def grown_namespaces(command: Sequence[Any]) -> list[bytes]:
    """Those to which a command adds `DATA`; of Redis commands, to which they may."""
    code = command[CODE_AT]
    if code != REDIS_WRITE and growth_of(command) != DATA:
        return []
    if code in _IMPORTS:
        return sorted({row[ROW_NAMESPACE_AT] for _, row in command[IMPORT_ROWS_AT]})
    if code == run_ops.SYSTEM_COMMIT:
        nested = command[runs.SYSTEM_COMMIT_POSTS_AT]
    elif code in (TXN_COMMIT, run_ops.COMMIT, run_ops.COMMIT_IF):
        nested = _nested_in_commit(command)
    else:
        return [command[NAMESPACE_AT]]
    return sorted({each[NESTED_NAMESPACE_AT] for each in nested if _of_nested([each]) == DATA})


def _of_put(command: Sequence[Any]) -> int:
    """Registrations of workers, and locks, are no new data."""
    namespace, key, value, ttl_ms, _, cas = command[ARGUMENTS_AT:]
    if not value and key.startswith(_STORES):
        return WORK
    is_lock = ttl_ms and cas is not None and len(value) <= LEASE_BYTES_MAX
    return WORK if is_lock or (namespace and is_system(namespace)) else DATA


def _of_nested(operations: Sequence[Any]) -> int:
    return max([NONE, *[growth_of((code, 0, 0, 0, *args)) for code, *args in operations]])


def _nested_in_commit(command: Sequence[Any]) -> Sequence[Any]:
    changes: Sequence[Any] = command[COMMIT_CHANGES_AT]
    return changes if command[CODE_AT] == TXN_COMMIT else (*changes, *command[COMMIT_POSTS_AT])


def _of_commit(command: Sequence[Any]) -> int:
    return _of_nested(_nested_in_commit(command))


def _of_system_commit(command: Sequence[Any]) -> int:
    """A deletion may append a short record, which tells watchers of it."""
    values = [value for _, value, _ in command[runs.SYSTEM_COMMIT_WRITES_AT]]
    posts = command[runs.SYSTEM_COMMIT_POSTS_AT]
    appends = all(post[CODE_AT] == stream.STREAM_APPEND for post in posts)
    if None in values and appends and not any(values):
        return WORK if posts else NONE
    if appends and len(posts) == 1 and posts[0][NESTED_NAME_AT].startswith(_STORES):
        records = posts[0][stream.APPEND_RECORDS_AT - NESTED_SHIFT]
        if len(records) == 1 and _TOMBSTONE.fullmatch(records[0][stream.ITEM_PAYLOAD_AT]):
            return WORK
    return max(WORK if values else NONE, _of_nested(posts))


def _of_redis(command: Sequence[Any]) -> int:
    """A request with scripts is judged later, by its effects. Of a pipeline, whose commands may
    come from several clients, this is the highest growth."""
    commands = None if command[REDIS_FLAGS_AT] & SCRIPTED else decode(command[REDIS_COMMANDS_AT])
    if commands is None:
        return NONE
    if command[REDIS_FLAGS_AT] & ATOMIC:
        return redis.growth_of_all(commands)
    return max([redis.growth_of(words) for words in commands])


def _of_effects(command: Sequence[Any]) -> int:
    packed = command[EFFECTS_COMMANDS_AT]
    return redis.growth_of_all(decode(packed, len(packed)) or ())


BY_CONTENT: Final[dict[object, Callable[[Sequence[Any]], int]]] = {
    kv.PUT: _of_put,
    TXN_COMMIT: _of_commit,
    run_ops.COMMIT: _of_commit,
    run_ops.COMMIT_IF: _of_commit,
    run_ops.SYSTEM_COMMIT: _of_system_commit,
    REDIS_WRITE: _of_redis,
    EFFECTS: _of_effects,
}
