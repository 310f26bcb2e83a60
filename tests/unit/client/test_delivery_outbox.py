"""The requests of `ctx.outbox`, and what a worker does when they fail."""

import asyncio

import pytest

from cluster.protocols.unsettled_deliveries import UnsettledDeliveries
from flo import FloError, Message, QueueContext
from flo._worker.inflight import Consumer, FetchedDelivery
from flo._worker.sources import QueueSource
from flo.queue_types import MessageSeq
from flo.wire.messages.group import GroupSettle, RecordOutcomeReport
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.outcomes import ACK_MESSAGE, ACK_RECORD, DeliveryOutcome, SettleResult
from flo.wire.messages.queue import MessageOutcomeReport, QueueSettle
from flo.wire.messages.run import KvCommitIf
from flo.wire.messages.stream import StreamId
from flo.wire.status import Ran, Reason, Refusal
from flo.worker_types import QueueWorkerOptions
from tests.unit.client.scripted import scripted

DONE = TxnCommitted(9, 0)
UNKNOWN = Refusal(Reason.UNCLASSIFIED, Ran.UNKNOWN, "no result")
POSTPONED = [DeliveryOutcome.UNSEEN, DeliveryOutcome.FAILED]


@pytest.fixture
async def there():
    async with scripted() as there:
        there.answers |= {QueueSettle: SettleResult(), KvCommitIf: DONE}
        source = QueueSource(there.client, QueueWorkerOptions("q"))
        there.consumer = Consumer("worker", source, lambda _: None, lambda: None)
        yield there
        await there.consumer.leave(5)


def written(there, number=1):
    key = MessageSeq(number, 1)
    there.consumer._receive(FetchedDelivery(key, QueueContext(Message(key, b""), "default", "q")))
    delivery = there.consumer.deliveries[key]
    delivery.take_context().outbox.kv.incr("n")
    return delivery


async def test_commits_share_requests_of_bounded_size(there):
    await asyncio.gather(*[written(there, number).commit() for number in range(300)])
    assert [len(each.conditions) for each in there.bodies(KvCommitIf)] == [256, 44]
    assert not there.consumer.deliveries


async def test_a_repeated_ack_asks_for_the_first_result(there):
    delivery, there.answers[KvCommitIf] = written(there), UNKNOWN
    with pytest.raises(FloError):
        await delivery.settle(DeliveryOutcome.DONE)
    there.answers[KvCommitIf] = DONE
    await delivery.settle(DeliveryOutcome.DONE)
    first, *_, last = [each.context for each in there.node.of_type(KvCommitIf)]
    assert (first.session, first.sequence) == (last.session, last.sequence)


@pytest.mark.parametrize(
    ("refusal", "words", "outcomes"),
    [
        (UNKNOWN, "no result", POSTPONED),
        (Refusal(Reason.UNKNOWN_OP, Ran.NO, ""), "needs a cluster at level 21", POSTPONED),
        (Refusal(Reason.WRITES_STOPPED, Ran.NO, "frozen"), "frozen", POSTPONED),
        (Refusal(Reason.MALFORMED, Ran.NO, "wrong"), "wrong", [DeliveryOutcome.FAILED]),
        (Refusal(Reason.STALE_REPORT, Ran.NO, ""), "wrote nothing", [DeliveryOutcome.BACK]),
    ],
)
async def test_a_failed_commit_is_never_acknowledged(there, refusal, words, outcomes):
    delivery, there.answers[KvCommitIf] = written(there), refusal
    with pytest.raises(FloError, match=words) as failed:
        await delivery.commit()
    there.consumer.finish(delivery, failed.value)
    await there.consumer.leave(5)
    assert [each.outcome for body in there.bodies(QueueSettle) for each in body.items] == outcomes


def test_a_connection_forgets_what_a_commit_acknowledges():
    held, report = UnsettledDeliveries(), (1, DeliveryOutcome.UNSEEN, None)
    held.add(QueueSettle(b"n", b"q", (MessageOutcomeReport(7, *report),)))
    held.add(GroupSettle(b"n", b"s", b"g", b"", (RecordOutcomeReport(StreamId(5, 6), *report),)))
    held.settled(KvCommitIf(b"n", 0, conditions=((ACK_RECORD,), (ACK_MESSAGE, {}, 7, 1))))
    assert len(held) == 2
    acks = ((ACK_MESSAGE, b"q", 7, 1), (ACK_RECORD, b"s", b"g", b"c", 5, 6, 1))
    held.settled(KvCommitIf(b"n", 0, conditions=acks))
    assert len(held) == 0
