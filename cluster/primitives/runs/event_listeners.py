"""Who listens to which event. The followers of the engine read these rows, and post what they find.

A row of LISTENS is `event + path + value + position + run + step -> path`. The first three are
digests, the position is that after which records count, and the step 0xFFFF alone cancels.
A wait for a pattern has its group (`pattern_groups`) in place of the event, and its shape
(`shape_of`) before its path. So a follower finds the patterns for an event in a few reads, however
many runs wait.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.runs import rows
from cluster.primitives.runs.inputs import value_at
from cluster.primitives.runs.record import Run, find_run
from cluster.state.checksum import seal, unseal
from cluster.state.fields import ROW_KEY_AT, ROW_VALUE_AT
from cluster.state.store import Table
from flo.wire.messages.engine_terms import (
    AFTER_MARK,
    POSITION_BYTES_MAX,
    EventWait,
    decode_listen,
    marked,
    pattern_groups,
    shape_of,
    value_in_shape,
)
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.run_terms import NAME_BYTES_MAX, PATHS_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction, WriteTransaction
    from flo.wire.messages.run_rules import RunSchedulingRules

_CANCELS: Final = b"\xff\xff"
CUTS_MAX = 4000
"""The runs of a page are cancelled in one entry, so it ends when they have so many open waits."""
_LISTENS: Final = Table.LISTENS
_PATH_END: Final = 32
_VALUE_END: Final = 48
_RUN_AT: Final = _VALUE_END + POSITION_BYTES_MAX
_STEP_AT: Final = _RUN_AT + ID_BYTES


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=16).digest()


def _event_head(namespace: bytes, event: bytes) -> bytes:
    return _digest(namespace + b"\x00" + event)


def _indexed(event: bytes, path: bytes) -> tuple[bytes, bytes]:
    """The event and the path of a row, for a name or a shape."""
    if b"*" not in event:
        return event, path
    return pattern_groups(event)[-1], event + b"\n" + path


def _padded(position: bytes) -> bytes:
    return position[:POSITION_BYTES_MAX].rjust(POSITION_BYTES_MAX, b"0")


def add(
    txn: WriteTransaction,
    run: Run,
    step: int | None,
    event: bytes,
    listen: EventWait,
    *,
    has_patterns: bool = False,
) -> bytes:
    """Writes a row, and returns its key. Without a step, the event cancels the run."""
    path, value = listen.path[:NAME_BYTES_MAX], listen.value
    if has_patterns and b"*" in event:
        shape = shape_of(event)
        value = value_in_shape(shape, event, value)
        event, path = _indexed(shape, path)
    head = _event_head(run.namespace, event) + _digest(path) + _digest(value)
    key = head + _padded(listen.after) + run.id
    key += _CANCELS if step is None else rows.encode_step(step)
    txn.put(_LISTENS, key, seal(key, path))
    return key


def remove(txn: WriteTransaction, key: bytes) -> None:
    txn.delete(_LISTENS, key)


def counts(key: bytes, position: bytes) -> bool:
    """Whether the listener with this key began before a position."""
    return key[_VALUE_END : _VALUE_END + POSITION_BYTES_MAX] < _padded(position)


def add_cancellers(
    txn: WriteTransaction,
    run: Run,
    rules: RunSchedulingRules,
    data: bytes,
    labels: tuple[bytes, ...],
) -> None:
    """Has an unfinished run listen to the events that cancel it."""
    after = (marked(labels, AFTER_MARK) or b"").strip(b'"')
    keys: list[bytes] = []
    for event, path in rules.cancel_on:
        value = value_at(data, path)
        if value is not None:
            keys.append(add(txn, run, None, event, EventWait(after, path, value)))
    if keys:
        run.listens = len(keys)
        rows.put(txn, run, rows.CANCELLERS, tuple(keys))


def remove_cancellers(txn: WriteTransaction, run: Run) -> None:
    for key in rows.need(txn, run, rows.CANCELLERS):
        remove(txn, key)
    rows.delete(txn, run, rows.CANCELLERS)
    run.listens = 0


def excess(
    txn: ReadTransaction, namespace: bytes, waits: list[tuple[bytes, bytes]], *, has_patterns: bool
) -> bytes:
    """Why waits, each an event and its `EventWait`, cannot be opened; empty if they can."""
    wanted: dict[bytes, set[bytes]] = {}
    for event, listen in waits:
        path = decode_listen(listen).path
        if has_patterns and b"*" in event:
            event, path = _indexed(shape_of(event), path)
        wanted.setdefault(event, set()).add(path)
    for event, paths in wanted.items():
        present = _paths(txn, _event_head(namespace, event))
        if not paths.issubset(present) and len(paths.union(present)) > PATHS_MAX:
            if has_patterns and b"*" in event:
                return (
                    b"runs would wait for more than %d different patterns and paths that begin like"
                    b" %b: put ids before the first * or after the last, or into the match's value"
                    % (PATHS_MAX, event)
                )
            return (
                b"runs would match an event by more than %d different paths: keep the path the"
                b" same, and let only its value vary" % PATHS_MAX
            )
    return b""


def _paths(txn: ReadTransaction, head: bytes) -> list[bytes]:
    paths: list[bytes] = []
    start = head
    while True:
        row = next(iter(txn.scan(_LISTENS, start)), None)
        if row is None or not row[ROW_KEY_AT].startswith(head):
            return paths
        paths.append(unseal(_LISTENS, row[ROW_KEY_AT], row[ROW_VALUE_AT]))
        start = row[ROW_KEY_AT][:_PATH_END] + b"\xff" * 100


def read_paths(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, events = args
    return 0, [_paths(view.txn, _event_head(namespace, event)) for event in events]


def read_listeners(view: ReadView, args: Sequence[Any]) -> Result:
    """A listener is named once, so equal matches continue where the one before has stopped."""
    namespace, matches, limit = args
    found: list[tuple[int, bytes, int | None]] = []
    starts: dict[bytes, bytes] = {}
    cuts = 0
    for number, (event, path, value, position) in enumerate(matches):
        group, indexed = _indexed(event, path)
        head = _event_head(namespace, group) + _digest(indexed) + _digest(value)
        for key, _ in view.txn.scan(_LISTENS, starts.get(head, head)):
            if not key.startswith(head) or not counts(key, position):
                break
            if len(found) == limit or cuts >= CUTS_MAX:
                return 0, found, True
            run_id, step = key[_RUN_AT:_STEP_AT], key[_STEP_AT:]
            found.append((number, run_id, None if step == _CANCELS else rows.decode_step(step)))
            run = find_run(view.txn, namespace, run_id) if step == _CANCELS else None
            cuts += 0 if run is None else run.waits
            starts[head] = key + b"\x00"
    return 0, found, False
