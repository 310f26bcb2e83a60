"""Acknowledgements as conditions of a commit.

A delivery is current until its message or record is delivered again, acknowledged, removed or made
a dead letter. The commit acknowledges it, so at most one commit succeeds for each.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.primitives.group import rows as group_rows
from cluster.primitives.group.cache import find_opened
from cluster.primitives.group.settle import settle as settle_records
from cluster.primitives.objects import object_key
from cluster.primitives.queue.messages import DEAD
from cluster.primitives.queue.moves import find
from cluster.primitives.queue.rows import queue_key
from cluster.primitives.queue.settle import settle as settle_messages
from cluster.primitives.stream.keys import live_stream
from cluster.primitives.stream.rows import STREAM_KIND
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.commands import Result

_Record: TypeAlias = tuple[bytes, bytes, bytes, bytes, int, int, int]

_DONE: Final = int(DeliveryOutcome.DONE)
_STALE: Final[Result] = (int(Reason.STALE_REPORT), b"the delivery is not the current one")


def refuse_message(
    context: Context, namespace: bytes, name: bytes, sequence: int, token: int
) -> Result | None:
    queue = context.queues.get(context.txn, queue_key(namespace, name))
    found = None if queue is None else find(context, queue, sequence)
    return _STALE if found is None or found.state == DEAD or found.deliveries != token else None


def ack_message(context: Context, namespace: bytes, name: bytes, sequence: int, token: int) -> None:
    settle_messages(context, (0, 0, 0, 0, namespace, name, ((sequence, token, _DONE, None),)))


def refuse_record(context: Context, *fields: object) -> Result | None:
    namespace, name, group, _, ms, sequence, token = cast("_Record", fields)
    full, of = object_key(STREAM_KIND, namespace, name), (ms, sequence)
    stream = live_stream(context, full)
    opened = None if stream is None else find_opened(context, full, stream, group)
    if opened is None:
        return _STALE
    found = context.fresh_entries.get(opened.prefix, of)
    if found is None:
        found = group_rows.find_entry(context.txn, group_rows.entry_key(opened.prefix, of))
    is_stale = found is None or found.state == group_rows.DEAD or found.deliveries != token
    return _STALE if is_stale else None


def ack_record(context: Context, *fields: object) -> None:
    namespace, name, group, consumer, ms, sequence, token = cast("_Record", fields)
    reports = ((ms, sequence, token, _DONE, None),)
    settle_records(context, (0, 0, 0, 0, namespace, name, group, consumer, reports))
