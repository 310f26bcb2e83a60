"""Settings of namespaces, and the names of those that have anything."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.primitives.kv.bounds import NAMED_MAX, HistoryLimits
from cluster.primitives.queue.rows import QUEUE_KIND
from cluster.primitives.stored_texts import TOO_MANY_NAMESPACES
from cluster.primitives.stream.rows import STREAM_KIND
from cluster.state.commands import ARGUMENTS_AT
from cluster.state.store import Table
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.view import ReadView
    from cluster.primitives.view import Result as ReadResult
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

NAMESPACE_LIST = 0xF030
NAMESPACE_SET = 0xF031

SetCommand: TypeAlias = tuple[int, int, int, int, bytes, int]
"""namespace, bytes of earlier versions that each of its keys may keep"""

_HEADS = (b"", b"\x00" + QUEUE_KIND, b"\x00" + STREAM_KIND)
"""What precedes the namespace in full keys of keys, queues and streams."""


def set_history(context: Context, command: SetCommand) -> Result:
    """Bounds the history of a namespace. Keys adapt to it with their next write."""
    namespace, nbytes = command[ARGUMENTS_AT:]
    if context.bounds.set(context.txn, namespace, nbytes):
        return (0,)
    return int(Reason.OUT_OF_RANGE), TOO_MANY_NAMESPACES.at(context.level, most=NAMED_MAX)


def list_namespaces(view: ReadView, args: Sequence[object]) -> ReadResult:
    """`(0, default, entries, more)` with `(namespace, history_bytes)`, in byte order after a name.
    `default` counts for all that are not listed; None: 64 versions of any size."""
    after, limit = cast("tuple[bytes, int]", tuple(args))
    bounds = HistoryLimits()
    bounds.load(view.txn)
    named = sorted(bounds.named)
    entries: list[tuple[bytes, int | None]] = []
    while len(entries) < limit:
        found = [_next_of(view.txn, head, after) for head in _HEADS]
        found.append(next((each for each in named if each > after), None))
        names = [each for each in found if each is not None]
        if not names:
            return 0, bounds.default, entries, False
        after = min(names)
        entries.append((after, bounds.named.get(after, bounds.default)))
    return 0, bounds.default, entries, True


def _next_of(txn: ReadTransaction, head: bytes, after: bytes) -> bytes | None:
    """The first namespace after another one that has full keys with this head."""
    # No namespace contains NUL, which ends it, or begins with it.
    for full, _ in txn.scan(Table.KV, head + after + b"\x01"):
        if full.startswith(head):
            return full[len(head) :].partition(b"\x00")[0]
        return None
    return None
