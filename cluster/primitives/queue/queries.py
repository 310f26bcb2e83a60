"""Reads of queues."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.primitives.queue import reads

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result

QUEUE_DLQ_LIST = 0x176
QUEUE_STATS = 0x17B
QUEUE_PEEK = 0x17C
QUEUE_LIST = 0x198
QUEUE_DLQ_PAGE = 0xF015


def peek(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, messages)`: the next messages, without taking them."""
    view.check_timers()
    namespace, name, count, max_bytes = cast("tuple[bytes, bytes, int, int]", tuple(args))
    return reads.peek(view.txn, namespace, name, count=count, max_bytes=max_bytes)


def dlq_list(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, messages)`: dead letters."""
    view.check_timers()
    namespace, name, count, max_bytes = cast("tuple[bytes, bytes, int, int]", tuple(args))
    return reads.list_dead(view.txn, namespace, name, count=count, max_bytes=max_bytes)


def dlq_page(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, messages, cursor)`"""
    view.check_timers()
    namespace, name, count, cursor, most = cast("tuple[bytes, bytes, int, int, int]", tuple(args))
    return reads.page_of_dead(view.txn, namespace, name, count=count, cursor=cursor, max_bytes=most)


def stats(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, queue)`"""
    view.check_timers()
    namespace, name = cast("Sequence[bytes]", args)
    return 0, reads.stats(view.txn, namespace, name)


def list_names(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, queues, more)`"""
    view.check_timers()
    namespace, prefix, after, limit = cast("tuple[bytes, bytes, bytes, int]", tuple(args))
    queues, more = reads.list_queues(view.txn, namespace, prefix, after, limit=limit)
    return 0, queues, more
