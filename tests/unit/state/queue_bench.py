"""Short forms of queue commands, and checks of their effect."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, cast

from cluster.primitives.queue import layouts as codes
from cluster.primitives.queue.reads import Answered, expand, list_dead, list_queues, peek, stats
from cluster.state.store import Table
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff
from tests.unit.state.helpers import NAMESPACE, NO_SESSION, Bench

if TYPE_CHECKING:
    from cluster.state.commands import Command, Result

QUEUE = b"jobs"
MANY_BYTES = 1 << 30
QUEUE_TABLES = (
    Table.QUEUE_BODY,
    Table.QUEUE_READY,
    Table.QUEUE_STATE,
    Table.QUEUE_DEAD,
    Table.QUEUE_DEDUP,
)


def _command(code: int, queue: bytes, *arguments: object) -> Command:
    return cast("Command", (code, *NO_SESSION, NAMESPACE, queue, *arguments))


def enqueue(
    payload: bytes = b"",
    *,
    priority: int = 0,
    delay_ms: int = 0,
    dedup: bytes | None = None,
    queue: bytes = QUEUE,
) -> Command:
    return _command(codes.ENQUEUE, queue, payload, priority, delay_ms, dedup)


def batch(*items: tuple[bytes, int, int, bytes | None], queue: bytes = QUEUE) -> Command:
    """Items are payload, priority, delay_ms, deduplication key."""
    return _command(codes.ENQUEUE_BATCH, queue, items)


def dequeue(
    count: int = 1,
    *,
    visibility_ms: int | None = None,
    max_bytes: int = MANY_BYTES,
    queue: bytes = QUEUE,
) -> Command:
    return _command(codes.DEQUEUE, queue, count, visibility_ms, max_bytes)


def ack(*sequences: int, queue: bytes = QUEUE) -> Command:
    return _command(codes.ACK, queue, sequences)


def nack(*sequences: int, to_dead_letter: bool = False, queue: bytes = QUEUE) -> Command:
    return _command(codes.NACK, queue, sequences, int(to_dead_letter))


def touch(*sequences: int, extend_ms: int | None = None, queue: bytes = QUEUE) -> Command:
    return _command(codes.TOUCH, queue, sequences, extend_ms)


def requeue(*sequences: int, queue: bytes = QUEUE) -> Command:
    return _command(codes.DLQ_REQUEUE, queue, sequences)


def requeue_after(delay_ms: int, *sequences: int, queue: bytes = QUEUE) -> Command:
    """Of all dead letters if none is named."""
    return _command(codes.DLQ_REQUEUE_AFTER, queue, delay_ms, int(not sequences), sequences)


def settle(*reports: tuple[int, int, DeliveryOutcome, int | None], queue: bytes = QUEUE) -> Command:
    """Reports are sequence, token, outcome, ms."""
    plain = tuple((sequence, token, int(what), ms) for sequence, token, what, ms in reports)
    return _command(codes.SETTLE, queue, plain)


def set_retries(first_ms: int, max_ms: int, *, queue: bytes = QUEUE) -> Command:
    return _command(codes.SET_RETRIES, queue, *RetryBackoff(first_ms, max_ms))


def purge(*, queue: bytes = QUEUE) -> Command:
    return _command(codes.PURGE, queue)


def dlq_purge(*, queue: bytes = QUEUE) -> Command:
    return _command(codes.DLQ_PURGE, queue)


def delete(*, force: bool = False, queue: bytes = QUEUE) -> Command:
    return _command(codes.DELETE, queue, int(force))


def configure(
    delivery: int | None = None,
    visibility_ms: int | None = None,
    max_attempts: int | None = None,
    *,
    queue: bytes = QUEUE,
) -> Command:
    return _command(codes.CONFIGURE, queue, delivery, visibility_ms, max_attempts)


EVERY_COMMAND: list[Command] = [
    enqueue(b"payload", priority=255, delay_ms=2**44, dedup=b"k" * 255),
    batch((b"a", 0, 0, None), (b"", 1, 2, b"k")),
    dequeue(100, visibility_ms=1),
    ack(1, 2**64 - 1),
    nack(1, to_dead_letter=True),
    touch(1, extend_ms=2**32 - 1),
    requeue(1),
    purge(),
    dlq_purge(),
    delete(force=True),
    configure(1, 1, 2**16 - 1),
    settle(
        (1, 2**32 - 1, DeliveryOutcome.HELD, 2**32 - 1), (2**64 - 1, 0, DeliveryOutcome.DONE, None)
    ),
    set_retries(0, 2**32 - 1),
    requeue_after(2**44),
    requeue_after(0, 1, 2**64 - 1),
]


class Counts(NamedTuple):
    """How many messages of a queue are where."""

    ready: int = 0
    delayed: int = 0
    leased: int = 0
    dead: int = 0


class QueueBench(Bench):
    """A replica with queues."""

    def take(self, count: int = 1, *, at_ms: int = 0, queue: bytes = QUEUE) -> list[int]:
        """Dequeues; the sequences taken."""
        result = self.one(dequeue(count, queue=queue), at_ms=at_ms)
        return [message[0] for message in self.messages(result)]

    def messages(self, result: Result) -> tuple[Answered, ...]:
        """What the response to a dequeue holds, without tokens."""
        return tuple(cast("Answered", message[:5]) for message in self._answered(result))

    def taken(
        self,
        count: int = 1,
        *,
        at_ms: int = 0,
        visibility_ms: int | None = None,
        max_bytes: int = MANY_BYTES,
    ) -> list[tuple[int, int, int]]:
        """Dequeues; sequence, token and delivery count of each message."""
        command = dequeue(count, visibility_ms=visibility_ms, max_bytes=max_bytes)
        answered = self._answered(self.one(command, at_ms=at_ms))
        return [(message[0], message[5], message[3]) for message in answered]

    def _answered(self, result: Result) -> tuple[tuple[int, ...], ...]:
        if result[0] != 0:
            return ()
        with self.read() as txn:
            return cast("tuple[tuple[int, ...], ...]", expand(txn, result)[1])

    def peek(self, count: int = 100, *, queue: bytes = QUEUE) -> tuple[Answered, ...]:
        with self.read() as txn:
            result = peek(txn, NAMESPACE, queue, count=count, max_bytes=MANY_BYTES)
        return cast("tuple[Answered, ...]", result[1])

    def peeked(self, *, queue: bytes = QUEUE) -> list[int]:
        """Sequences in the order in which they would be taken."""
        return [message[0] for message in self.peek(queue=queue)]

    def dead(self, count: int = 1000, *, queue: bytes = QUEUE) -> list[int]:
        """Sequences of the dead letters."""
        with self.read() as txn:
            result = list_dead(txn, NAMESPACE, queue, count=count, max_bytes=MANY_BYTES)
        return [message[0] for message in cast("tuple[Answered, ...]", result[1])]

    def seen(self, *, max_bytes: int, dead: bool = False) -> list[int]:
        """Sequences that a client with short answers sees."""
        with self.read() as txn:
            look = list_dead if dead else peek
            result = look(txn, NAMESPACE, QUEUE, count=100, max_bytes=max_bytes)
        return [message[0] for message in cast("tuple[Answered, ...]", result[1])]

    def counts(self, *, queue: bytes = QUEUE) -> Counts:
        with self.read() as txn:
            return Counts(*stats(txn, NAMESPACE, queue)[1:5])

    def names(self, prefix: bytes = b"", after: bytes = b"", limit: int = 100) -> list[bytes]:
        with self.read() as txn:
            return [each[0] for each in list_queues(txn, NAMESPACE, prefix, after, limit=limit)[0]]

    def rows(self, *tables: Table) -> int:
        """How many rows there are, by default in all tables of queues."""
        with self.read() as txn:
            return sum(1 for table in tables or QUEUE_TABLES for _ in txn.scan(table, b""))
