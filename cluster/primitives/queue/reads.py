"""Reads of queues, and the messages of their responses.

A message of a response is `(sequence, payload, enqueued_at_ms, attempts, priority)`. That of a
dequeue has the token of the delivery behind them, from level 5 on.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from cluster.primitives.objects import read_object, scan_objects
from cluster.primitives.queue import rows as rows
from cluster.primitives.queue.rows import Queue, decode_queue, queue_key
from cluster.state.commands import ARG_NAME_AT, ARG_NAMESPACE_AT, CONSUMED
from flo.wire.messages.queue import DELIVERY_CONSUME
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from cluster.primitives.queue.messages import Message
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

Answered: TypeAlias = tuple[int, bytes, int, int, int]
"""sequence, payload, enqueued_at_ms, attempts, priority"""
Listed: TypeAlias = tuple[bytes, int, int, int, int, int]
"""name, ready, delayed, leased, dead, delivery"""

PAGE_BYTES_MAX: Final = 1 << 20
"""Maximum bytes of one response, unless its first message is larger."""
LOOKED_MAX = 10_000
"""Messages that a look examines if they are too large for the client."""
_COUNT_BYTES: Final = 4
_MESSAGE_OVERHEAD_BYTES: Final = 25
"""Bytes of a response beside the payloads: once, and for each message."""


def choose(messages: Iterable[Message], count: int, page_bytes: int) -> list[Message]:
    """The first messages, as many as fit in a response, but at least one."""
    chosen: list[Message] = []
    room = page_bytes - _COUNT_BYTES
    for message in messages:
        room -= message.size + _MESSAGE_OVERHEAD_BYTES
        if len(chosen) >= count or (chosen and room < 0):
            break
        chosen.append(message)
    return chosen


def refuse_large(chosen: list[Message], max_bytes: int) -> Result | None:
    """The refusal when not even the first message fits; else None."""
    if not chosen or _fits(chosen[0], max_bytes):
        return None
    text = (
        f"message {chosen[0].sequence} has {chosen[0].size} bytes, more than an answer to this"
        f" client holds ({max_bytes}): read it with a client of protocol version 1"
    )
    return int(Reason.FIELD_TOO_LONG), text.encode()


def only_fitting(messages: Iterable[Message], max_bytes: int) -> Iterator[Message]:
    """Without those that are too large for a response to the client."""
    for each in messages:
        if _fits(each, max_bytes):
            yield each


def _fits(message: Message, max_bytes: int) -> bool:
    return message.size + _MESSAGE_OVERHEAD_BYTES + _COUNT_BYTES <= max_bytes


def expand(txn: ReadTransaction, result: tuple[Any, ...]) -> Result:
    """The response to a successful dequeue: `(0, messages)`.

    Messages that were acknowledged or purged since are left out. The result stored for this
    sequence number may belong to another command; it is returned unchanged.
    """
    if len(result) != 4 or result[1] != b"leased":
        return (0, result[2]) if result[1:2] == (CONSUMED,) else result
    queue_id: int = result[2]
    taken: tuple[tuple[int, ...], ...] = result[3]
    messages: list[Result] = []
    for each in taken:
        sequence, token = each[0], each[1]
        body = rows.find_body(txn, queue_id, sequence)
        if body is None:
            continue
        payload, at_ms, priority = body.payload, body.enqueued_at_ms, body.priority
        if len(each) > 2:
            messages.append((sequence, payload, at_ms, each[2], priority, token))
        else:  # taken below level 5
            messages.append((sequence, payload, at_ms, token, priority))
    return 0, tuple(messages)


def peek(
    txn: ReadTransaction, namespace: bytes, name: bytes, *, count: int, max_bytes: int
) -> Result:
    """`(0, messages)`: the next messages, without taking them."""
    queue = _find(txn, namespace, name)
    if queue is None or not queue.ready:
        return 0, ()
    scan = partial(rows.scan_ready, txn, queue.live_id)
    return _page(txn, queue, scan, count=count, max_bytes=max_bytes)


def list_dead(
    txn: ReadTransaction, namespace: bytes, name: bytes, *, count: int, max_bytes: int
) -> Result:
    """`(0, messages)` of the dead letters, oldest first."""
    queue = _find(txn, namespace, name)
    if queue is None or not queue.dead:
        return 0, ()
    scan = partial(rows.scan_dead, txn, queue.queue_id)
    return _page(txn, queue, scan, count=count, max_bytes=max_bytes)


def page_of_dead(
    txn: ReadTransaction, namespace: bytes, name: bytes, *, count: int, cursor: int, max_bytes: int
) -> Result:
    """`(0, messages, cursor)`. A cursor is a `death`, so it outlasts requeues and purges."""
    queue = _find(txn, namespace, name)
    if queue is None or not queue.dead:
        return 0, (), 0
    scan = partial(rows.scan_dead, txn, queue.queue_id, cursor)
    found = list(islice(only_fitting(islice(scan(), LOOKED_MAX), max_bytes), count + 1))
    if not found:
        return refuse_large(list(islice(scan(), 1)), max_bytes) or (0, (), 0)
    chosen = choose(found, count, min(max_bytes, PAGE_BYTES_MAX))
    following = found[len(chosen)].death if len(found) > len(chosen) else 0
    return 0, _with_bodies(txn, queue, chosen), following


def stats(txn: ReadTransaction, namespace: bytes, name: bytes) -> Listed:
    """Counts and delivery mode of a queue; all 0 if it does not exist."""
    queue = _find(txn, namespace, name)
    return (name, 0, 0, 0, 0, 0) if queue is None else _listed(name, queue)


def consumes(args: Sequence[object], txn: ReadTransaction) -> bool:
    """Whether a dequeue with these arguments deletes its messages."""
    queue = _find(txn, cast(bytes, args[ARG_NAMESPACE_AT]), cast(bytes, args[ARG_NAME_AT]))
    return queue is not None and queue.delivery == DELIVERY_CONSUME


def list_queues(
    txn: ReadTransaction, namespace: bytes, prefix: bytes, after: bytes, *, limit: int
) -> tuple[list[Listed], bool]:
    """Queues whose name starts with `prefix` and sorts after `after`; whether more follow."""
    head = queue_key(namespace, b"")
    start = head + after if after else b""
    found: list[Listed] = []
    for full, queue in scan_objects(txn, head + prefix, start, decode_queue):
        if len(found) == limit:
            return found, True
        found.append(_listed(full[len(head) :], queue))
    return found, False


def _find(txn: ReadTransaction, namespace: bytes, name: bytes) -> Queue | None:
    return read_object(txn, queue_key(namespace, name), decode_queue)


def _page(
    txn: ReadTransaction,
    queue: Queue,
    scan: Callable[[], Iterator[Message]],
    *,
    count: int,
    max_bytes: int,
) -> Result:
    """The first messages that are not too large for the client; a refusal if all are."""
    fitting = only_fitting(islice(scan(), LOOKED_MAX), max_bytes)
    chosen = choose(fitting, count, min(max_bytes, PAGE_BYTES_MAX))
    if not chosen:
        return refuse_large(list(islice(scan(), 1)), max_bytes) or (0, ())
    return 0, _with_bodies(txn, queue, chosen)


def _with_bodies(txn: ReadTransaction, queue: Queue, chosen: list[Message]) -> tuple[Answered, ...]:
    messages: list[Answered] = []
    for each in chosen:
        body = rows.get_body(txn, queue.queue_id, each.sequence)
        messages.append(
            (each.sequence, body.payload, body.enqueued_at_ms, each.attempts, body.priority)
        )
    return tuple(messages)


def _listed(name: bytes, queue: Queue) -> Listed:
    return name, queue.ready, queue.delayed, queue.leased, queue.dead, queue.delivery
