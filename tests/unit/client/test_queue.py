"""Queue operations, as they travel and come back."""

from collections.abc import AsyncIterator

import pytest

from flo import (
    AckOptions,
    BlockTooLongError,
    Delivery,
    DequeueOptions,
    DequeueResult,
    DlqListOptions,
    DlqRequeueOptions,
    EnqueueOptions,
    KeyTooLargeError,
    Message,
    NackOptions,
    PeekOptions,
    QueueConfigureOptions,
    QueueInfo,
    QueueItem,
    QueueListOptions,
    QueueListResult,
    QueueTouchOptions,
    ValidationError,
    ValueTooLargeError,
)
from flo._validation.batches import BATCH_BYTES_MAX, BATCH_ITEMS_MAX
from flo._validation.payloads import BYTES_MAX
from flo.exceptions import ServerError
from flo.wire.messages import core as base
from flo.wire.messages import queue as wire
from flo.wire.messages.outcomes import KEEPS_MAX, DeliveryOutcome, RetryBackoff, SettleResult
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.client.scripted import Scripted, scripted

SPACE, MAIL = b"default", b"mail"
ANSWER = wire.QueueMessages((wire.QueueMessage(7, b"to Ada", 1700, 2, 5),))
TAKEN = DequeueResult([Message(7, b"to Ada", 1700, 2, 5)])


@pytest.fixture
async def there(whole_waits) -> AsyncIterator[Scripted]:
    async with scripted() as there:
        yield there


def numbered(body: base.Body) -> wire.EnqueuedBatch:
    assert isinstance(body, wire.QueueEnqueueBatch)
    return wire.EnqueuedBatch(tuple(int(item.payload[:4]) for item in body.items))


async def test_enqueue(there: Scripted) -> None:
    there.answers[wire.QueueEnqueue] = wire.Enqueued(7)
    assert await there.client.queue.enqueue("mail", b"to Ada") == 7
    assert there.last() == wire.QueueEnqueue(SPACE, MAIL, b"to Ada")
    assert there.last_is_exactly_once
    options = EnqueueOptions("other", 3, 1500, "ä")
    await there.client.queue.enqueue("mail", bytearray(b"x"), options)
    assert there.last() == wire.QueueEnqueue(b"other", MAIL, b"x", 3, 1500, "ä".encode())


async def test_a_batch_is_sent_in_as_few_steps_as_it_may(there: Scripted) -> None:
    there.answers[wire.QueueEnqueueBatch] = numbered
    enqueue = there.client.queue.enqueue_batch
    items: list[bytes | QueueItem] = [b"0001", QueueItem(b"0002", 9, 10, b"key")]
    assert await enqueue("mail", items, EnqueueOptions(priority=4)) == [1, 2]
    assert there.last() == wire.QueueEnqueueBatch(
        SPACE, MAIL, (wire.QueueItem(b"0001", 4), wire.QueueItem(b"0002", 9, 10, b"key"))
    )
    assert await enqueue("mail", []) == []
    many = [f"{number:04}".encode() for number in range(BATCH_ITEMS_MAX + 1)]
    assert await enqueue("mail", many) == list(range(len(many)))
    large = [b"%04d" % number + bytes(BATCH_BYTES_MAX // 2) for number in range(3)]
    assert await enqueue("mail", large) == [0, 1, 2]
    sizes = [
        len(body.items)
        for body in there.bodies(wire.QueueEnqueueBatch)
        if isinstance(body, wire.QueueEnqueueBatch)
    ]
    assert sizes == [2, BATCH_ITEMS_MAX, 1, 1, 1, 1]


async def test_dequeue(there: Scripted) -> None:
    there.answers[wire.QueueDequeue] = ANSWER
    assert await there.client.queue.dequeue("mail", 5) == TAKEN
    assert there.last() == wire.QueueDequeue(SPACE, MAIL, 5)
    assert there.last_is_exactly_once, "a lost answer is given again"
    await there.client.queue.dequeue("mail", options=DequeueOptions("other", 2000, 60_000))
    assert there.last() == wire.QueueDequeue(b"other", MAIL, 1, 2000, 60_000)
    assert there.last_is_exactly_once
    there.answers[wire.QueueDequeue] = wire.QueueMessages(())
    assert await there.client.queue.dequeue("mail", 1) == DequeueResult([])


async def test_what_becomes_of_messages(there: Scripted) -> None:
    queue = there.client.queue
    kinds = (wire.QueueAck, wire.QueueNack, wire.QueueTouch, wire.QueueDlqRequeue)
    there.answers |= dict.fromkeys(kinds, base.Done())
    await queue.ack("mail", [7, 8], AckOptions("other"))
    assert there.last() == wire.QueueAck(b"other", MAIL, (7, 8))
    await queue.nack("mail", [7], NackOptions(to_dlq=True))
    assert there.last() == wire.QueueNack(SPACE, MAIL, (7,), True)
    await queue.touch("mail", [7], QueueTouchOptions(extend_ms=9000))
    assert there.last() == wire.QueueTouch(SPACE, MAIL, (7,), 9000)
    await queue.dlq_requeue("mail", [7], DlqRequeueOptions("other"))
    assert there.last() == wire.QueueDlqRequeue(b"other", MAIL, (7,))
    assert there.last_is_exactly_once


async def test_looking_on(there: Scripted) -> None:
    there.answers |= dict.fromkeys((wire.QueuePeek, wire.QueueDlqList), ANSWER)
    there.answers[wire.QueueDlqPage] = Refusal(Reason.UNKNOWN_OP, Ran.NO, "an earlier release")
    with pytest.raises(ServerError, match="an earlier release"):
        await there.client.queue.dlq_list("mail", DlqListOptions(cursor=bytes(7) + b"\1"))
    assert await there.client.queue.peek("mail", 3, PeekOptions("other")) == TAKEN
    assert there.last() == wire.QueuePeek(b"other", MAIL, 3)
    assert await there.client.queue.dlq_list("mail") == TAKEN
    assert there.last() == wire.QueueDlqList(SPACE, MAIL, 100)
    await there.client.queue.dlq_list("mail", DlqListOptions("other", 1000))
    assert there.last() == wire.QueueDlqList(b"other", MAIL, 1000)
    assert not there.last_is_exactly_once


async def test_purging(there: Scripted) -> None:
    there.answers |= dict.fromkeys((wire.QueuePurge, wire.QueueDlqPurge), wire.QueuePurgeResult(4))
    assert await there.client.queue.purge("mail", namespace="other") == 4
    assert there.last() == wire.QueuePurge(b"other", MAIL)
    assert await there.client.queue.dlq_purge("mail") == 4
    assert there.last() == wire.QueueDlqPurge(SPACE, MAIL)


async def test_numbers_and_names(there: Scripted) -> None:
    summary = wire.QueueSummary("größe".encode(), 1, 2, 3, 4, wire.DELIVERY_CONSUME)
    info = QueueInfo("größe", 1, 2, 3, 4, Delivery.CONSUME)
    there.answers[wire.QueueStats] = summary
    assert await there.client.queue.info("größe") == info
    there.answers[wire.QueueList] = wire.QueueListing((summary,), b"on")
    page = await there.client.queue.list()
    assert page == QueueListResult([info], b"on")
    assert page.has_more
    assert there.last() == wire.QueueList(SPACE, b"", 100, b"")
    await there.client.queue.list(QueueListOptions("other", "gr", 5, b"on"))
    assert there.last() == wire.QueueList(b"other", b"gr", 5, b"on")


async def test_configure(there: Scripted) -> None:
    there.answers[wire.QueueConfigure] = base.Done()
    options = QueueConfigureOptions("other", Delivery.CONSUME, 1000, 3)
    await there.client.queue.configure("mail", options)
    assert there.last() == wire.QueueConfigure(b"other", MAIL, wire.DELIVERY_CONSUME, 1000, 3)
    await there.client.queue.configure("mail", QueueConfigureOptions())
    assert there.last() == wire.QueueConfigure(SPACE, MAIL)


async def test_what_no_server_takes_is_not_sent(there: Scripted) -> None:
    queue = there.client.queue
    before = len(there.node.requests)
    for count in (0, 101):
        with pytest.raises(ValidationError, match="1 to 100"):
            await queue.dequeue("mail", count)
        with pytest.raises(ValidationError, match="1 to 100"):
            await queue.peek("mail", count)
    with pytest.raises(BlockTooLongError):
        await queue.dequeue("mail", 1, DequeueOptions(block_ms=300_001))
    with pytest.raises(ValidationError, match="negative"):
        await queue.dequeue("mail", 1, DequeueOptions(block_ms=-1))
    with pytest.raises(ValidationError, match="visibility_ms"):
        await queue.dequeue("mail", 1, DequeueOptions(visibility_ms=0))
    with pytest.raises(ValidationError, match="queue name is empty"):
        await queue.enqueue("", b"")
    with pytest.raises(KeyTooLargeError, match="queue name"):
        await queue.enqueue("q" * 5000, b"")
    for options, why in (
        (EnqueueOptions(priority=256), "priority"),
        (EnqueueOptions(delay_ms=-1), "delay_ms"),
        (EnqueueOptions(dedup_key="k" * 256), "dedup_key"),
        (EnqueueOptions(dedup_key="\ud800"), "dedup_key"),
    ):
        with pytest.raises(ValidationError, match=why):
            await queue.enqueue("mail", b"", options)
    with pytest.raises(ValueTooLargeError):
        await queue.enqueue("mail", bytes(BYTES_MAX + 1))
    with pytest.raises(ValidationError, match="JSON cannot hold a complex"):
        await queue.enqueue("mail", 7j)
    with pytest.raises(ValidationError, match=r"expected a list, such as \[7\]"):
        await queue.ack("mail", 7)  # type: ignore[arg-type]
    assert len(there.node.requests) == before


class TestTokens:
    """The `seq` of a dequeued message knows its delivery."""

    @pytest.fixture
    async def seq(self, there: Scripted) -> int:
        there.answers[wire.QueueSettle] = SettleResult((0,))
        there.answers[wire.QueueDequeue] = wire.QueueMessages(
            (wire.QueueMessage(7, b"to Ada", 1700, 2, 5, 3),)
        )
        (message,) = (await there.client.queue.dequeue("mail")).messages
        assert message.seq == 7
        return message.seq

    async def test_what_becomes_of_a_delivery_is_reported_with_it(
        self, there: Scripted, seq: int
    ) -> None:
        queue = there.client.queue
        for report, outcome, ms in (
            (queue.ack("mail", [seq]), DeliveryOutcome.DONE, None),
            (queue.nack("mail", [seq]), DeliveryOutcome.BACK, None),
            (queue.nack("mail", [seq], delay_ms=50), DeliveryOutcome.BACK, 50),
            (queue.nack("mail", [seq], NackOptions(delay_ms=60)), DeliveryOutcome.BACK, 60),
            (queue.nack("mail", [seq], NackOptions(to_dlq=True)), DeliveryOutcome.DEAD, None),
            (queue.touch("mail", [seq], QueueTouchOptions(extend_ms=70)), DeliveryOutcome.HELD, 70),
        ):
            await report  # It does not raise, though the delivery is another consumer's by now.
            item = wire.MessageOutcomeReport(7, 3, outcome, ms)
            assert there.last() == wire.QueueSettle(SPACE, MAIL, (item,))
            assert there.last_is_exactly_once

    async def test_a_plain_number_among_them_is_whichever_delivery_there_is(
        self, there: Scripted, seq: int
    ) -> None:
        await there.client.queue.ack("mail", [seq, 8])
        (settle,) = there.bodies(wire.QueueSettle)
        assert isinstance(settle, wire.QueueSettle)
        assert [(item.sequence, item.token) for item in settle.items] == [(7, 3), (8, 0)]

    async def test_a_plain_number_may_be_returned_with_a_delay(self, there: Scripted) -> None:
        there.answers[wire.QueueSettle] = SettleResult()
        await there.client.queue.nack("mail", [7], delay_ms=50)
        item = wire.MessageOutcomeReport(7, 0, DeliveryOutcome.BACK, 50)
        assert there.last() == wire.QueueSettle(SPACE, MAIL, (item,))

    async def test_the_answer_is_asked_for_tokens(self, there: Scripted, seq: int) -> None:
        (request,) = there.node.of_type(wire.QueueDequeue)
        assert request.context is not None
        assert request.context.detailed


async def test_pauses_after_failures(there: Scripted) -> None:
    there.answers |= dict.fromkeys((wire.QueueConfigure, wire.QueueSetRetries), base.Done())
    configure = there.client.queue.configure
    await configure("mail", QueueConfigureOptions(retry_ms=50, retry_max_ms=80))
    assert there.last() == wire.QueueSetRetries(SPACE, MAIL, RetryBackoff(50, 80))
    assert not there.bodies(wire.QueueConfigure)
    await configure("mail", QueueConfigureOptions(max_attempts=3, retry_ms=400_000))
    assert there.last() == wire.QueueSetRetries(
        SPACE, MAIL, RetryBackoff(400_000, 400_000), KEEPS_MAX
    )
    assert there.bodies(wire.QueueConfigure)
    with pytest.raises(ValidationError, match="retry_max_ms"):
        await configure("mail", QueueConfigureOptions(retry_ms=50, retry_max_ms=40))


@pytest.mark.parametrize("reason", [Reason.UNKNOWN_OP, Reason.MALFORMED])
async def test_an_older_cluster_gets_both_pauses(there: Scripted, reason: Reason) -> None:
    refusal = Refusal(reason, Ran.NO, "too new")
    there.answers[wire.QueueSetRetries] = lambda body: refusal if body.keeps else base.Done()
    await there.client.queue.configure("mail", QueueConfigureOptions(retry_ms=50))
    assert there.last() == wire.QueueSetRetries(SPACE, MAIL, RetryBackoff(50, 300_000))


async def test_requeue_of_all_ends_although_they_fail_again(there: Scripted) -> None:
    there.answers[wire.QueueDlqRequeueDelayed] = wire.QueuePurgeResult(10_000)
    there.answers[wire.QueueStats] = wire.QueueSummary(MAIL, 0, 0, 0, 20_000, 0)
    assert await there.client.queue.dlq_requeue("mail", None) == 30_000
