"""Checks the history of a queue after it was emptied."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from bench.chaos.histories.deliveries import (
    NEVER_ANSWERED,
    Added,
    DeliveryCheckCounts,
    DeliveryLog,
    Returned,
    Taken,
    judge_deliveries,
)
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from cluster.primitives.queue.dedup import DEDUP_MS
from flo.wire.messages import queue as wire
from flo.wire.messages.outcomes import DeliveryOutcome as Report
from flo.wire.messages.outcomes import SettleResult
from tests.simulation.queue_clients import EXTEND_MS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.simulation.accounts import Account, AccountCall

_MAX_ATTEMPTS = 5
_LAST_DELIVERY = 1 << 32
"""Higher than any token."""


class _Message(NamedTuple):
    """A message that was certainly ready, and not delivered before, in this period."""

    since: float
    until: float
    priority: int
    sequence: int


def judge_queue(account: Account, dead: Iterable[wire.QueueMessage]) -> DeliveryCheckCounts:
    """Checks that nothing is lost, invented, duplicated, leased twice at once, or delivered out of
    order."""
    history = DeliveryLog(added=_added(account))
    for call, body in account.of(wire.QueueDequeue):
        history.taken += _taken(call, body)
    for call, ack in account.of(wire.QueueAck):
        history.returned.append(_returned(call, ack.sequences, done=True))
    for call, nack in account.of(wire.QueueNack):
        history.returned.append(_returned(call, nack.sequences, done=False))
    for call, settle in account.of(wire.QueueSettle):
        done = _reported(call, settle, (Report.DONE,))
        others = (Report.BACK, Report.FAILED, Report.DEAD, Report.UNSEEN)
        history.returned += [
            _returned(call, done, done=True),
            _returned(call, _reported(call, settle, others), done=False),
        ]
    _check_order(account, history)
    _check_touches(account, history)
    _add_dead(account, dead, history)
    _split_forgotten(account, history)
    return judge_deliveries(history)


def _places(sequences: Iterable[int]) -> tuple[tuple[int, ...], ...]:
    return tuple((sequence,) for sequence in sequences)


def _added(account: Account) -> list[Added]:
    added: list[Added] = []
    for call, body in account.of(wire.QueueEnqueue):
        assert not call.also or body.dedup_key, f"{body}: first {call.said}, then {call.also}"
        places = _places([call.said.sequence]) if isinstance(call.said, wire.Enqueued) else ()
        added.append(Added(*account.outcome_of(call), (body.payload,), places))
    for call, batch in account.of(wire.QueueEnqueueBatch):
        assert not call.also, f"{batch}: first {call.said}, then {call.also}"
        said = call.said
        places = _places(said.sequences) if isinstance(said, wire.EnqueuedBatch) else ()
        payloads = tuple(item.payload for item in batch.items)
        whole = Added(*account.outcome_of(call), payloads, places)
        added += account.parts_of(whole)
    return added


def _taken(call: AccountCall, body: wire.QueueDequeue) -> list[Taken]:
    """The messages of a dequeue, each once. The second of two responses may have fewer, as it omits
    those acknowledged in between."""
    answers = [
        (answer.messages, end)
        for end, answer in call.answers
        if isinstance(answer, wire.QueueMessages)
    ]
    full, end = max(answers, key=lambda each: len(each[0]), default=((), call.end))
    if not all(each in full for messages, _ in answers for each in messages):
        raise Violation(f"two answers to one call: {body}\n  {call.said}\n  {call.also}")
    assert body.visibility_ms is not None
    lease_s = body.visibility_ms / 1000
    return [
        Taken(
            call.start,
            end,
            (each.sequence,),
            each.payload,
            lease_s,
            each.token or each.delivery_count,
        )
        for each in full
    ]


def _returned(call: AccountCall, sequences: Iterable[int], *, done: bool) -> Returned:
    return Returned(call.start, call.end, call.outcome, _places(sequences), done)


def _reported(
    call: AccountCall, settle: wire.QueueSettle, outcomes: tuple[Report, ...]
) -> list[int]:
    """The messages with these outcomes whose reports may have counted."""
    lost = call.said.lost if isinstance(call.said, SettleResult) else ()
    return [
        item.sequence
        for place, item in enumerate(settle.items)
        if item.outcome in outcomes and place not in lost
    ]


def _split_forgotten(account: Account, history: DeliveryLog) -> None:
    """After a deduplication key expires, a repeated call adds another message."""
    now = account.now()
    forgotten = {
        body.payload: call
        for call, body in account.of(wire.QueueEnqueue)
        if body.dedup_key and call.tries > 1 and now - call.start >= DEDUP_MS / 1000
    }
    place_of = {each.payloads[0]: each.places[0] for each in history.added if each.places}
    for number, each in enumerate(history.taken):
        first = place_of.setdefault(each.payload, each.place)
        if first != each.place and each.payload in forgotten:
            again = b"%s at %d" % (each.payload, each.place[0])
            history.taken[number] = each._replace(payload=again)
            start = forgotten[each.payload].start
            added = Added(start, NEVER_ANSWERED, OpOutcome.UNKNOWN, (again,))
            if added not in history.added:
                history.added.append(added)


def _add_dead(account: Account, dead: Iterable[wire.QueueMessage], history: DeliveryLog) -> None:
    """Counts dead letters as taken for the last time, and finished."""
    refused = {
        sequence
        for call, body in account.of(wire.QueueNack)
        if body.to_dead_letter and call.outcome is not OpOutcome.FAILED
        for sequence in body.sequences
    }
    for call, settle in account.of(wire.QueueSettle):
        if call.outcome is not OpOutcome.FAILED:
            refused.update(_reported(call, settle, (Report.DEAD,)))
    for each in dead:
        if each.delivery_count < _MAX_ATTEMPTS and each.sequence not in refused:
            raise Violation(f"a dead letter, and nobody knows why: {each}")
        start, end = account.now(), account.now()
        place = (each.sequence,)
        history.taken.append(Taken(start, end, place, each.payload, 0, _LAST_DELIVERY))
        history.returned.append(Returned(end, end, OpOutcome.OK, (place,), done=True))


def _check_touches(account: Account, history: DeliveryLog) -> None:
    """Checks that a touch in time extends a lease, unless another client may have ended it."""
    for call, body in account.of(wire.QueueTouch):
        if call.outcome is not OpOutcome.OK:
            continue
        until = call.start + EXTEND_MS / 1000
        for place in _places(body.sequences):
            deliveries = [each for each in history.taken if each.place == place]
            returned = [each for each in history.returned if place in each.places]
            for one in deliveries:
                held = one.end < call.start and call.end < one.start + one.lease_s
                ends = [each.start for each in returned if each.end >= one.start]
                later = [each.end for each in deliveries if each.delivery > one.delivery]
                if held and later and min(later) < min([until, *ends]):
                    raise Violation(f"touched, and taken nevertheless: {one}, {body}, {deliveries}")


def _check_order(account: Account, history: DeliveryLog) -> None:
    """Checks that each dequeue got the first available messages, and as many as possible."""
    ready = _surely_ready(account, history)
    for call, body in account.of(wire.QueueDequeue):
        if call.outcome is not OpOutcome.OK or call.also or call.tries > 1:
            continue
        assert isinstance(call.said, wire.QueueMessages)
        got = [(each.priority, each.sequence) for each in call.said.messages]
        if got != sorted(got):
            raise Violation(f"out of order: {call.said}")
        # The response omits messages that were acknowledged before it.
        left_out = sum(
            len(each.places)
            for each in history.returned
            if each.done and each.start < call.end and call.start < each.end
        )
        for each in ready:
            if each.since < call.start and call.end < each.until:
                place = (each.priority, each.sequence)
                if len(got) + left_out < body.count or (got and got[-1] > place):
                    raise Violation(
                        f"{each} was passed over from {call.start} to {call.end}:"
                        f" {body} got {call.said}"
                    )


def _surely_ready(account: Account, history: DeliveryLog) -> list[_Message]:
    """Messages that no client took before, including takes without a response."""
    first: dict[int, float] = {
        each.place[0]: each.start for each in history.taken if each.delivery == 1
    }
    ready: list[_Message] = []
    for call, body in account.of(wire.QueueEnqueue):
        if isinstance(call.said, wire.Enqueued) and not body.delay_ms:
            sequence = call.said.sequence
            if sequence in first:
                ready.append(_Message(call.end, first[sequence], body.priority, sequence))
    return ready
