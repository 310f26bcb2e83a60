"""The prepared requests of the load equal those that the client's codec makes."""

import pytest

from bench.load.consumers import ConsumeOperation, ConsumerLoop, batch_sizes
from bench.load.frames import NAMESPACE
from bench.load.operations import OPERATIONS
from bench.load.window import WindowResult
from flo.wire.connection import encode_request
from flo.wire.messages.core import Body, Result
from flo.wire.messages.group import GroupAck, GroupRead
from flo.wire.messages.queue import QueueAck, QueueDequeue, QueueMessage, QueueMessages
from flo.wire.messages.stream import Records, StreamId, StreamRecord
from flo.wire.registry import OP_OF_REQUEST

NAME = b"name"
IDS = (StreamId(1_700_000_000_000, 3), StreamId(1_700_000_000_001, 0), StreamId(2**62, 2**40))
DEQUEUE = QueueDequeue(NAMESPACE, NAME, 10, 0, 300_000)
MESSAGES = QueueMessages(tuple(QueueMessage(each, b"p" * each, 1, 1, 0) for each in (7, 0, 300)))
ACK = QueueAck(NAMESPACE, NAME, (7, 0, 300))
READ = GroupRead(NAMESPACE, NAME, b"group", b"consumer", 10)
RECORDS = Records(
    tuple(StreamRecord(each, b"p" * at, (), 0, 0, NAME[:at]) for at, each in enumerate(IDS))
)
GROUP_ACK = GroupAck(NAMESPACE, NAME, b"group", b"consumer", IDS)


def frame(request_id: int, body: Body) -> bytes:
    return encode_request(1, request_id, OP_OF_REQUEST[type(body)], body)


def encoded(request: Body, answer: Result) -> bytes:
    codec = OP_OF_REQUEST[type(request)].v1
    assert codec is not None
    return codec.encode_result(answer)


def taker_of(operation: str, sample: WindowResult) -> ConsumerLoop:
    taking = OPERATIONS[operation].begin
    assert isinstance(taking, ConsumeOperation)
    return ConsumerLoop(4, taking, NAME, 10, sample)


@pytest.mark.parametrize(
    ("operation", "take", "answer", "ack"),
    [("dequeue", DEQUEUE, MESSAGES, ACK), ("group", READ, RECORDS, GROUP_ACK)],
)
def test_an_operation_ends_with_the_answer_to_its_acknowledgement(
    operation: str, take: Body, answer: Result, ack: Body
) -> None:
    sample = WindowResult()
    taker = taker_of(operation, sample)
    assert taker.begin(1.0) == frame(8, take)
    assert taker.taken(b"..." + encoded(take, answer), 3, 2.0) == frame(9, ack)
    assert taker.answered(4.0) == frame(8, take)
    assert taker.refused(5.0) == frame(8, take)
    assert (sample.latencies, sample.errors) == ([3.0], 1)


def test_requests_that_go_together_wait_for_both_answers() -> None:
    sample, answer = WindowResult(), encoded(DEQUEUE, MESSAGES)
    taker, both = taker_of("consume", sample), frame(8, DEQUEUE) + frame(9, ACK)
    assert taker.begin(1.0) == frame(8, DEQUEUE)
    assert taker.taken(answer, 0, 2.0) == both
    assert taker.taken(answer, 0, 3.0) == b""
    assert taker.answered(5.0) == both
    assert taker.taken(answer, 0, 6.0) == b""
    assert taker.refused(7.0) == both
    assert (sample.latencies, sample.errors) == ([1.0, 3.0], 1)


def test_each_record_of_a_batch_is_an_operation() -> None:
    sample = WindowResult()
    taker = taker_of("pull", sample)
    taker.begin(1.0)
    assert taker.taken(encoded(READ, RECORDS), 0, 2.0) == frame(9, GROUP_ACK)
    assert taker.answered(4.0) == frame(8, READ)
    assert sample.latencies == [3.0] * len(IDS)


@pytest.mark.parametrize(
    ("outstanding", "sizes"),
    [(1, [1]), (6, [2, 2, 1, 1]), (64, [16] * 4), (512, [64] * 8), (1000, [100] * 10)],
)
def test_a_few_consumers_share_what_is_outstanding(outstanding: int, sizes: list[int]) -> None:
    assert batch_sizes(outstanding) == sizes
