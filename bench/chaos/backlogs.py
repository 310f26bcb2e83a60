"""Backlogs of each kind of data: a producer fills the disks, and the ordinary consumer or delete
empties them. Each item begins with its number, so that nothing is lost unnoticed."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from secrets import token_hex
from typing import TypeVar

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.disk_faults import key_in_each_partition
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.loads.redis_link import NoRetryRedisConnection
from bench.chaos.waiting import EXPECTED, PATIENCE_S, eventually
from flo import App, FloClient, StreamReadOptions, StreamTrimOptions

ITEM_BYTES = 48_000
_PRODUCERS = 4
_REFUSALS = 2
"""In a row, after which a producer looks whether the cluster is full."""
_ADD_MS = 3000
_BATCH = 16
"""Items that are drained at once. Beside the other loads, one call can take 0.2 s."""
_T = TypeVar("_T")


async def insist(call: Callable[[], Awaitable[_T]]) -> _T:
    """Repeats a call until it is answered."""
    answers: list[_T] = []

    async def is_answered() -> bool:
        with suppress(*EXPECTED):
            answers.append(await call())
        return bool(answers)

    await eventually(f"an answer to {call}", is_answered)
    return answers[0]


class Backlog(ABC):
    """`client` is a patient one of `reach`. The methods raise AssertionError."""

    def __init__(self, reach: ClientConnectSettings, client: FloClient) -> None:
        self.name = f"backlog-{token_hex(4)}"
        self.accepted: set[int] = set()
        self._reach, self._client = reach, client
        self._refused: set[int] = set()
        self._unknown: set[int] = set()
        self._found: set[int] = set()
        self._numbers = count()

    async def fill(self, is_full: Callable[[], Awaitable[bool]]) -> None:
        """Adds items until they are refused while `is_full`."""
        is_done = False

        async def produce(producer: FloClient) -> None:
            refusals = 0
            while refusals < _REFUSALS:
                refusals = 0 if await self._add_next(producer) else refusals + 1

        async def grows_or_is_full() -> bool:
            nonlocal is_done
            before = len(self.accepted)
            with suppress(*EXPECTED):  # Connecting has the short timeout too.
                async with self._reach.client(_ADD_MS) as producer:
                    await asyncio.gather(*[produce(producer) for _ in range(_PRODUCERS)])
            is_done = bool(self._refused) and await is_full()
            return is_done or len(self.accepted) > before

        while not is_done:
            await eventually("the backlog grows, or fills the disks", grows_or_is_full)

    async def empty(self, partitions: int) -> None:
        """Afterwards, every partition must accept writes."""
        await self._drain()
        assert not (lost := self.accepted - self._found), (
            f"{self.name} lost the acknowledged items {sorted(lost)}"
        )
        assert not (kept := self._refused & self._found), (
            f"{self.name} contains items whose writes were rejected: {kept}"
        )
        for key in key_in_each_partition(self._reach.namespace, partitions, "probe").values():
            await insist(partial(self._client.kv.put, key, b"written"))

    async def _add_next(self, producer: FloClient) -> bool:
        number = next(self._numbers)
        try:
            outcome = await self._add(producer, number, str(number).ljust(ITEM_BYTES))
        except EXPECTED as error:
            outcome = OpOutcome.FAILED if error.outcome == "not_applied" else OpOutcome.UNKNOWN
        known = {OpOutcome.OK: self.accepted, OpOutcome.FAILED: self._refused}
        known.get(outcome, self._unknown).add(number)
        return outcome is OpOutcome.OK

    def _note(self, item: str | bytes) -> None:
        assert len(item) == ITEM_BYTES, (
            f"{self.name} returned an item with the unexpected size of {len(item)} bytes"
        )
        self._found.add(int(item.strip()))

    @abstractmethod
    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome: ...

    @abstractmethod
    async def _drain(self) -> None: ...


class QueueBacklog(Backlog):
    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome:
        await producer.queue.enqueue(self.name, item.encode())
        return OpOutcome.OK

    async def _drain(self) -> None:
        queue = self._client.queue
        while messages := (await insist(partial(queue.dequeue, self.name, _BATCH))).messages:
            for each in messages:
                self._note(each.payload)
            await insist(partial(queue.ack, self.name, [each.seq for each in messages]))


class StreamBacklog(Backlog):
    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome:
        await producer.stream.append(self.name, item.encode())
        return OpOutcome.OK

    async def _drain(self) -> None:
        stream, first = self._client.stream, StreamReadOptions(count=_BATCH)
        while records := (await insist(partial(stream.read, self.name, first))).records:
            for each in records:
                self._note(each.payload)
            await insist(partial(stream.trim, self.name, StreamTrimOptions(before=records[-1].id)))


class KeyBacklog(Backlog):
    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome:
        await producer.kv.put(f"{self.name}-{number}", item.encode())
        return OpOutcome.OK

    async def _drain(self) -> None:
        numbers = iter(self.accepted | self._refused | self._unknown)
        await asyncio.gather(*[self._delete(numbers) for _ in range(_BATCH)])

    async def _delete(self, numbers: Iterator[int]) -> None:
        for number in numbers:
            key = f"{self.name}-{number}"
            found = await insist(partial(self._client.kv.get, key))
            if found is not None:
                self._note(found.value)
                await insist(partial(self._client.kv.delete, key))


class RunBacklog(Backlog):
    """Its worker starts only when the disks are full."""

    def __init__(self, reach: ClientConnectSettings, client: FloClient) -> None:
        super().__init__(reach, client)
        self._app = App(self.name, edition=2)

        @self._app.function(name=self.name, attempts=100)
        async def job(item: str) -> None:
            self._note(item)

        self._job = job

    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome:
        await producer.start(self._job, item)
        return OpOutcome.OK

    async def _drain(self) -> None:
        async def are_gone() -> bool:
            await insist(partial(self._client.runs.delete, self.name))
            functions = await insist(self._client.runs.functions)
            return not any(
                sum(each.counts.values()) for each in functions if each.name == self.name
            )

        async with self._client.new_worker(self._app, concurrency=_BATCH) as worker:
            working = asyncio.create_task(worker.start())
            try:
                await eventually("the runs of the backlog have ended and are deleted", are_gone)
            finally:
                worker.stop()
                await working


class ListBacklog(Backlog):
    """Lists in one partition. The consumer of each records an item in a hash until it is done, as
    Celery does."""

    def _list_of(self, number: int) -> str:
        return f"{{{self.name}}}{number % _BATCH}"

    async def _add(self, producer: FloClient, number: int, item: str) -> OpOutcome:
        link = NoRetryRedisConnection(
            self._reach, 1 + number % len(self._reach.entrances), PATIENCE_S
        )
        try:
            return (await link.call([("LPUSH", self._list_of(number), item)]))[0]
        finally:
            await link.close()

    async def _drain(self) -> None:
        await asyncio.gather(*[self._consume(self._list_of(each)) for each in range(_BATCH)])

    async def _consume(self, key: str) -> None:
        link = NoRetryRedisConnection(self._reach, 1, PATIENCE_S)
        replies: list[str | None] = [None]

        async def runs(*words: str) -> bool:
            outcome, replies[0] = await link.call([words])
            return outcome is OpOutcome.OK

        async def call(*words: str) -> str | None:
            await eventually(f"{words[0]} runs", partial(runs, *words))
            return replies[0]

        try:
            # It reads each item first, since the reply to a pop may be lost.
            while item := await call("LINDEX", key, "-1"):
                self._note(item)
                await call("HSET", "unacked", key, item)
                await runs("RPOP", key)
                await call("HDEL", "unacked", key)
        finally:
            await link.close()


BACKLOGS: dict[str, Callable[[ClientConnectSettings, FloClient], Backlog]] = {
    "a queue": QueueBacklog,
    "a stream": StreamBacklog,
    "keys": KeyBacklog,
    "runs": RunBacklog,
    "a Redis list": ListBacklog,
}
