"""Outcomes of deliveries, also of those whose lease has ended.

`flo.wire.messages.outcomes` says what each outcome does. A report with the token of the latest
delivery counts wherever the message is now, since nobody else has got it. One with an older token
only says that the work is done, which counts unless somebody is doing it again. Token 0 is no
particular delivery: such a report counts for a message that is leased.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.queue.layouts import (
    SETTLE_REPORTS_AT,
    SETTLED_OUTCOME_AT,
    SETTLED_SEQUENCE_AT,
    SETTLED_TOKEN_AT,
)
from cluster.primitives.queue.messages import LEASED
from cluster.primitives.queue.moves import (
    dead_letter,
    find,
    finish,
    give_back,
    hold,
    offer,
    pause_after,
    take,
)
from cluster.primitives.queue.rows import queue_key
from cluster.state.commands import NAME_AT, NAMESPACE_AT
from flo.wire.messages.outcomes import DeliveryOutcome

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.queue.layouts import Report, SettleCommand
    from cluster.primitives.queue.messages import Message
    from cluster.primitives.queue.rows import Queue
    from cluster.state.commands import Result

_DONE: Final = int(DeliveryOutcome.DONE)


def settle(context: Context, command: SettleCommand) -> Result:
    """`(0, places)`: the reports that changed nothing, by their place."""
    full = queue_key(command[NAMESPACE_AT], command[NAME_AT])
    queue = context.queues.get(context.txn, full)
    if queue is None:
        return 0, ()
    lost: list[int] = []
    for place, report in enumerate(command[SETTLE_REPORTS_AT]):
        if report[SETTLED_OUTCOME_AT] == _DONE and _finish_unwritten(context, queue, report):
            continue
        found = find(context, queue, report[SETTLED_SEQUENCE_AT])
        if found is None:
            continue  # It is done already.
        if _is_back(found, report):
            continue
        if _counts(found, report):
            _apply(context, full, queue, found, report)
        else:
            lost.append(place)
    context.queues.changed(full, queue)
    return 0, tuple(lost)


def _finish_unwritten(context: Context, queue: Queue, report: Report) -> bool:
    """The usual report, that a lease without a row is done; false for any other."""
    message = context.leases.get(queue.live_id, report[SETTLED_SEQUENCE_AT])
    if message is None or message.deliveries != report[SETTLED_TOKEN_AT]:
        return False
    context.leases.take(queue.live_id, report[SETTLED_SEQUENCE_AT])
    queue.leased -= 1
    finish(context, queue, message)
    return True


def _is_back(found: Message, report: Report) -> bool:
    """Whether a latest delivery that should come back at once has ended already."""
    _, token, outcome, ms = report
    is_latest = token == found.deliveries and token > 0
    return is_latest and outcome == DeliveryOutcome.BACK and ms is None and found.state != LEASED


def _counts(found: Message, report: Report) -> bool:
    _, token, outcome, _ = report
    if token == found.deliveries and token:
        return True
    is_leased = found.state == LEASED
    return is_leased if not token else outcome == DeliveryOutcome.DONE and not is_leased


def _apply(context: Context, full: bytes, queue: Queue, message: Message, report: Report) -> None:
    _, _, outcome, ms = report
    take(context, queue, message)
    if outcome == DeliveryOutcome.DONE:
        finish(context, queue, message)
    elif outcome == DeliveryOutcome.DEAD:
        dead_letter(context, queue, message)
    elif outcome == DeliveryOutcome.HELD:
        at_ms = context.stamp_ms + (queue.visibility_ms if ms is None else ms)
        hold(context, queue, message, LEASED, at_ms)
    elif outcome == DeliveryOutcome.UNSEEN:
        message.excused = min(message.excused + 1, message.deliveries)
        offer(context, full, queue, message)
    elif outcome == DeliveryOutcome.FAILED and ms is None:
        give_back(context, full, queue, message, pause_after(queue, message))
    else:
        give_back(context, full, queue, message, ms or 0)
