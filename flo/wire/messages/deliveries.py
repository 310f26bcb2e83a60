"""What a response delivers from a queue, to a group or to a worker, and the report about it.

Clients and nodes share this: both give back what was taken for somebody who is gone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from flo.wire.messages.action import (
    ActionComplete,
    ActionFail,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
)
from flo.wire.messages.engine import EngineTaskPoll, EngineTasks
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.group import (
    Claimed,
    GroupAck,
    GroupClaim,
    GroupNack,
    GroupRead,
    GroupSettle,
    GroupTouch,
    RecordOutcomeReport,
)
from flo.wire.messages.queue import (
    MessageOutcomeReport,
    QueueAck,
    QueueDequeue,
    QueueMessages,
    QueueNack,
    QueueSettle,
    QueueTouch,
)
from flo.wire.messages.run import Lease, LeasedTasks, RunTaskPoll, RunTouch
from flo.wire.messages.run_ids import parse_id, slot_of_id
from flo.wire.messages.stream import Records
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.messages.core import Body, Result
    from flo.wire.messages.outcomes import DeliveryOutcome

TAKES: Final = frozenset(
    (QueueDequeue, GroupRead, GroupClaim, RunTaskPoll, ActionTaskPoll, EngineTaskPoll)
)
"""Requests that lease messages, records or runs."""

_OF_MESSAGES = (QueueAck, QueueNack, QueueTouch, GroupAck, GroupNack, GroupTouch)
REPORTS: Final = frozenset((*_OF_MESSAGES, ActionComplete, ActionFail, ActionTouch))
"""What a worker says about messages or runs that it has, while it waits for more."""

Settle: TypeAlias = QueueSettle | GroupSettle | RunTouch


def report(request: Body, answer: object, outcome: DeliveryOutcome) -> Settle | None:
    """Reports one outcome for everything that `answer` delivers.

    None if it delivers nothing, or without tokens, as a partition below level 5 does: then only the
    end of the lease brings the messages back. Runs are released, whatever the outcome.
    """
    if isinstance(request, QueueDequeue):
        if not isinstance(answer, QueueMessages):
            return None
        messages = tuple(
            build(MessageOutcomeReport, (message.sequence, message.token, outcome, None))
            for message in answer.messages
            if message.token
        )
        return (
            build(QueueSettle, (request.namespace, request.queue, messages)) if messages else None
        )
    if isinstance(request, (GroupRead, GroupClaim)):
        return _of_records(request, answer, outcome)
    if isinstance(request, (RunTaskPoll, ActionTaskPoll, EngineTaskPoll)):
        return _release(request, answer)
    return None


def _of_records(
    request: GroupRead | GroupClaim, answer: object, outcome: DeliveryOutcome
) -> GroupSettle | None:
    if not isinstance(answer, (Records, Claimed)):
        return None
    records = tuple(
        build(RecordOutcomeReport, (record.id, record.token, outcome, None))
        for record in answer.records
        if record.token
    )
    if not records:
        return None
    fields = (request.namespace, request.stream, request.group, request.consumer, records)
    return build(GroupSettle, fields)


def _release(
    request: RunTaskPoll | ActionTaskPoll | EngineTaskPoll, answer: object
) -> RunTouch | None:
    leases: tuple[Lease, ...] = ()
    if isinstance(answer, LeasedTasks):
        leases = tuple(Lease(task.run, task.task) for task in answer.tasks)
    elif isinstance(answer, EngineTasks):
        leases = tuple(Lease(each.task.run, each.task.task) for each in answer.tasks)
    elif isinstance(answer, ActionTaskPollResult) and answer.assignment is not None:
        run = parse_id(answer.assignment.run.decode(errors="replace"))
        leases = () if run is None else (Lease(run, answer.assignment.task),)
    if not leases:
        return None
    slot = slot_of_id(leases[0].run)
    namespace = ENGINE if isinstance(request, EngineTaskPoll) else request.namespace
    return RunTouch(namespace, slot, request.worker, leases, release=True)


def delivers(answer: object) -> bool:
    """Whether the response to a take has anything, with or without a lease."""
    if isinstance(answer, QueueMessages):
        return bool(answer.messages)
    if isinstance(answer, (Records, Claimed)):
        return bool(answer.records)
    if isinstance(answer, (LeasedTasks, EngineTasks)):
        return bool(answer.tasks)
    return isinstance(answer, ActionTaskPollResult) and answer.assignment is not None


def without_deliveries(answer: object) -> Result:
    """The same kind of response, as if there had been nothing to deliver."""
    if isinstance(answer, QueueMessages):
        return QueueMessages(())
    if isinstance(answer, Claimed):
        return Claimed((), None)
    if isinstance(answer, LeasedTasks):
        return LeasedTasks(())
    if isinstance(answer, EngineTasks):
        return EngineTasks(())
    if isinstance(answer, ActionTaskPollResult):
        return ActionTaskPollResult()
    return Records(())
