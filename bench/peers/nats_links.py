"""Connections to NATS: publishing, getting, reading as a group, and setup."""

import asyncio
import json
import time
from collections import deque
from collections.abc import Iterator
from secrets import token_hex
from typing import cast

from bench.load.multi_request import RanDryError
from bench.load.window import WindowResult
from bench.peers.closed_loop import BenchConnection, LostError
from bench.peers.nats_text import Message, cut_events, publication, status_of

Request = tuple[bytes, bytes]
"""The parts of a request before and after its reply subject."""

_CONNECT = json.dumps(
    {"verbose": False, "pedantic": False, "headers": True, "no_responders": True}
).encode()
_OK, _NOT_FOUND, _TIMED_OUT = 200, 404, 408
_PULL_NS = 2_000_000_000
_NONE_PENDING = b".0"
"""A record's reply subject ends with the number of records after it. After the last one a pull
would wait, and look like a slow server."""


class NatsConnection(BenchConnection):
    """A connection that receives everything sent to subjects with its inbox as prefix."""

    def __init__(self, sample: WindowResult) -> None:
        super().__init__(sample)
        self.inbox = b"_INBOX.%s." % token_hex(8).encode()

    def greet(self) -> None:
        self.transport.write(b"CONNECT %s\r\nSUB %s* 1\r\nPING\r\n" % (_CONNECT, self.inbox))

    def take(self, data: bytes) -> None:
        events, self.rest = cut_events(data)
        messages: list[Message] = []
        for event in events:
            if isinstance(event, Message):
                messages.append(event)
            elif event.startswith(b"PING"):
                self.transport.write(b"PONG\r\n")
            elif event.startswith(b"PONG"):
                self.welcome()
            elif event.startswith(b"-ERR"):
                raise LostError(event.decode())
        if messages:
            self.receive(messages)

    def receive(self, messages: list[Message]) -> None:
        raise NotImplementedError

    def number_of(self, message: Message) -> int:
        """The number that follows the inbox in the subject."""
        return int(message.subject[len(self.inbox) :])


class NatsRequestConnection(NatsConnection):
    """Each operation is a request with its own reply subject."""

    def __init__(self, sample: WindowResult, requests: Iterator[Request]) -> None:
        super().__init__(sample)
        self._requests = requests
        self._begun: list[float] = []
        self._free: list[int] = []
        """Numbers of unused reply subjects."""

    def begin(self, count: int) -> None:
        parts: list[bytes] = []
        now = time.perf_counter()
        for _ in range(count):
            request = next(self._requests, None)
            if request is None:
                break
            if not self._free:
                self._free.append(len(self._begun))
                self._begun.append(now)
            number = self._free.pop()
            self._begun[number] = now
            parts.append(b"%s%s%d%s" % (request[0], self.inbox, number, request[1]))
        self.transport.write(b"".join(parts))

    def receive(self, messages: list[Message]) -> None:
        now = time.perf_counter()
        for message in messages:
            number = self.number_of(message)
            if status_of(message) == _OK and not message.payload.startswith(b'{"error"'):
                self.sample.latencies.append(now - self._begun[number])
            else:
                self.sample.errors += 1
            self._free.append(number)
        self.begin(len(messages))


class NatsBatchPullConnection(NatsConnection):
    """Pulls a batch of records, acknowledges each, and waits for all confirmations.

    Acknowledgements have a reply subject, so they are confirmed. An operation lasts from the pull
    to the confirmation.
    """

    def __init__(self, sample: WindowResult, consumer: bytes) -> None:
        super().__init__(sample)
        self._next = b"$JS.API.CONSUMER.MSG.NEXT." + consumer
        self._batch = self._left = self._acknowledged = 0
        self._pulled = 0.0

    def begin(self, count: int) -> None:
        self._batch = self._left = count
        self._acknowledged = 0
        self._pulled = time.perf_counter()
        before, after = publication(self._next, b'{"batch":%d,"expires":%d}' % (count, _PULL_NS))
        self.transport.write(b"%s%s0%s" % (before, self.inbox, after))

    def receive(self, messages: list[Message]) -> None:
        now = time.perf_counter()
        acks: list[bytes] = []
        for message in messages:
            if message.reply.endswith(_NONE_PENDING):
                raise RanDryError
            if message.reply:
                self._acknowledged += 1
                acks.append(
                    b"PUB %s %s%d 4\r\n+ACK\r\n" % (message.reply, self.inbox, self._acknowledged)
                )
            elif self.number_of(message):
                self._left -= 1
                self._count(message, now)
            else:
                raise _refusal_of_pull(message)
        self.transport.write(b"".join(acks))
        if self._left == 0:
            self.begin(self._batch)

    def _count(self, message: Message, now: float) -> None:
        if status_of(message) == _OK:
            self.sample.latencies.append(now - self._pulled)
        else:
            self.sample.errors += 1


class NatsSinglePullConnection(NatsConnection):
    """As `NatsBatchPullConnection`, with a pull of its own for each record; they are answered in
    order."""

    def __init__(self, sample: WindowResult, consumer: bytes) -> None:
        super().__init__(sample)
        subject = b"$JS.API.CONSUMER.MSG.NEXT." + consumer
        before, after = publication(subject, b'{"batch":1,"expires":%d}' % _PULL_NS)
        self._pull = b"%s%s0%s" % (before, self.inbox, after)
        self._pulled: deque[float] = deque()

    def begin(self, count: int) -> None:
        self.transport.write(self._pulls(count))

    def receive(self, messages: list[Message]) -> None:
        now = time.perf_counter()
        acks: list[bytes] = []
        for message in messages:
            if message.reply.endswith(_NONE_PENDING):
                raise RanDryError
            if message.reply:
                acks.append(self._ack(message.reply))
            elif not self.number_of(message):
                raise _refusal_of_pull(message)
            elif status_of(message) == _OK:
                self.sample.latencies.append(now - self._pulled.popleft())
            else:
                self._pulled.popleft()
                self.sample.errors += 1
        self.transport.write(b"".join(acks) + self._pulls(len(messages) - len(acks)))

    def _ack(self, subject: bytes) -> bytes:
        return b"PUB %s %s1 4\r\n+ACK\r\n" % (subject, self.inbox)

    def _pulls(self, count: int) -> bytes:
        self._pulled.extend([time.perf_counter()] * count)
        return self._pull * count


class NatsAckAndPullConnection(NatsSinglePullConnection):
    """Sends each ack together with the next pull. An operation ends when both are answered."""

    def __init__(self, sample: WindowResult, consumer: bytes) -> None:
        super().__init__(sample, consumer)
        self._delivered: deque[bytes] = deque()
        """The subjects of acks that wait for the confirmation of an earlier one."""
        self._confirmed = 0

    def begin(self, count: int) -> None:
        self._confirmed = count
        super().begin(count)

    def receive(self, messages: list[Message]) -> None:
        for message in messages:
            if message.reply:
                self._delivered.append(message.reply)
            elif not self.number_of(message):
                raise _refusal_of_pull(message)
            else:
                self._confirmed += 1
                self.sample.errors += status_of(message) != _OK
        now, count = time.perf_counter(), min(self._confirmed, len(self._delivered))
        self._confirmed -= count
        self.sample.latencies += [now - self._pulled.popleft() for _ in range(count)]
        acks = [self._ack(self._delivered.popleft()) for _ in range(count)]
        self.transport.write(self._pulls(count) + b"".join(acks))


def _refusal_of_pull(message: Message) -> Exception:
    if status_of(message) in (_NOT_FOUND, _TIMED_OUT):
        return RanDryError()
    return LostError(f"NATS rejected a consumer's pull request: {message.headers.decode()}")


class NatsAdminConnection(NatsConnection):
    """Sends one JSON request at a time."""

    def __init__(self) -> None:
        super().__init__(WindowResult())
        self._waiting: asyncio.Future[bytes] | None = None
        self._number = 0

    async def ask(self, subject: str, body: object = None) -> dict[str, object]:
        """The response. Raises TimeoutError after two seconds."""
        self._number += 1
        self._waiting = asyncio.get_running_loop().create_future()
        text = b"" if body is None else json.dumps(body).encode()
        before, after = publication(b"$JS.API." + subject.encode(), text)
        self.transport.write(b"%s%s%d%s" % (before, self.inbox, self._number, after))
        async with asyncio.timeout(2):
            return cast(dict[str, object], json.loads(await self._waiting))

    def receive(self, messages: list[Message]) -> None:
        for message in messages:
            waiting = self._waiting
            if waiting and not waiting.done() and self.number_of(message) == self._number:
                waiting.set_result(message.payload or b'{"error":"nobody answers"}')
