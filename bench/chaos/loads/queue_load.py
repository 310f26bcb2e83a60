"""Producers, consumers and readers of queues and streams, who write down what they saw."""

import asyncio
import math
from collections import deque
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random

from bench.chaos.histories.deliveries import StoredRecord
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.pacer import Pacer
from bench.chaos.loads.queue_accounts import (
    BLOCK_MS,
    KINDS,
    DeliveredItem,
    DeliveryHistory,
    DeliveryTarget,
    QueueTarget,
    StreamTarget,
    stored,
)
from bench.chaos.waiting import eventually
from flo import FloClient, FloError, StreamID, StreamReadOptions

_BATCH_MAX = 5
_GIVE_BACK, _FORGET = 0.1, 0.15
"""Of what is taken: below the first it is given back, then up to the second its lease runs out."""
_HELD, _HOLD_S = 5, 1.0
"""Of each queue so many messages are held, and one is exchanged after such a pause."""
_AGAIN_S = 0.05
_READ_MAX = 3
"""Less than a batch: readers continue within one, too."""


@dataclass
class StreamReader:
    """One that follows a stream, or a partition of it, from the first record on."""

    stream: str
    partition: int | None
    seen: list[StoredRecord] = field(default_factory=list[StoredRecord])

    async def follow(self, client: FloClient) -> None:
        start = StreamID()
        while True:
            options = StreamReadOptions(
                start=start, partition=self.partition, count=_READ_MAX, block_ms=BLOCK_MS
            )
            try:
                async for record in client.stream.follow(self.stream, options):
                    self.seen.append(stored(record))
                    start = record.id.next()
            except FloError as error:
                # Faults may last longer than the client has patience; it continues where it was.
                if not error.retryable:
                    raise
            await asyncio.sleep(_AGAIN_S)

    def own(self, log: Sequence[StoredRecord]) -> list[StoredRecord]:
        """Those of the stream's records that it should read."""
        return [each for each in log if self.partition in (None, each.partition)]

    async def reach_end(self, log: Sequence[StoredRecord]) -> None:
        """Waits until it has read the last of them."""
        own = self.own(log)

        async def has_all() -> bool:
            return not own or (bool(self.seen) and self.seen[-1].place >= own[-1].place)

        await eventually(f"a reader reaches the end of {self.stream}", has_all)


class QueueTraffic:
    """Producers and consumers on several targets, and readers of the streams among them."""

    def __init__(self, targets: Sequence[DeliveryTarget], rng: Random) -> None:
        self.streams = [target for target in targets if isinstance(target, StreamTarget)]
        self.accounts = [DeliveryHistory(target) for target in targets]
        self.readers = [
            StreamReader(stream.name, partition)
            for stream in self.streams
            for partition in (None, 1)
        ]
        self._rng = rng
        self._pause_s = 0.0
        self._closing = False
        self._steady = Pacer(rng)
        self._eager = {target.name: Pacer(rng) for target in targets}
        """For the first caller, whose calls are retried across every fault."""

    @asynccontextmanager
    async def running(
        self, callers: Sequence[LoadClient], pause_s: float = 0.01
    ) -> AsyncGenerator[None]:
        """All of them at work within the body. An error that no fault explains is raised.

        `pause_s`: of a producer between two calls, and of a consumer that got nothing.
        """
        self._pause_s = pause_s
        for account in self.accounts:
            await account.target.create(callers[0].client)
            account.room.set()
        async with asyncio.TaskGroup() as group:
            for account in self.accounts:
                self._start(group, callers, account)
            try:
                yield
            finally:
                self._closing = True
                for pacer in (self._steady, *self._eager.values()):
                    pacer.rush(math.inf)
                for account in self.accounts:
                    account.room.set()

    def _start(
        self, group: asyncio.TaskGroup, callers: Sequence[LoadClient], account: DeliveryHistory
    ) -> None:
        for number, caller in enumerate(callers):
            name = f"{account.target.name} client-{number}"
            pacer = self._steady if number else self._eager[account.target.name]
            group.create_task(self._produce(caller, account, name, pacer))
            group.create_task(self._consume(caller, account, f"{name} 0", 0, self._steady))
            group.create_task(self._consume(caller, account, f"{name} waits", BLOCK_MS, pacer))
        if isinstance(account.target, QueueTarget):
            group.create_task(self._hold(callers[0], account))

    def account_of(self, name: str) -> DeliveryHistory:
        """The one of a queue or stream."""
        return next(account for account in self.accounts if account.target.name == name)

    def rush(self) -> None:
        """A fault is about to strike: on each target, calls shall be in progress then."""
        for pacer in self._eager.values():
            pacer.rush()

    async def more(self, calls: int = 1) -> None:
        """Waits until on every target each kind of call was answered so many times more, and each
        queue has a long lease."""
        before = [(account, account.counts.copy()) for account in self.accounts]

        async def reached() -> bool:
            behind = [
                account
                for account, was in before
                if any(account.counts[kind] < was[kind] + calls for kind in KINDS)
                or (isinstance(account.target, QueueTarget) and not account.counts["held"])
            ]
            for account in behind:
                self._eager[account.target.name].wake()
            return not behind

        try:
            await eventually(f"{calls} more calls of each kind on each queue and stream", reached)
        except AssertionError as error:
            counts = {each.target.name: dict(each.counts) for each in self.accounts}
            raise AssertionError(f"{error}: {counts}") from error

    async def _produce(
        self, caller: LoadClient, account: DeliveryHistory, name: str, pacer: Pacer
    ) -> None:
        number = 0
        while not self._closing:
            await account.room.wait()
            size = self._rng.randint(2, _BATCH_MAX) if number % 2 else 1
            payloads = [f"{name} {number} {n}".encode() for n in range(size)]
            await account.add(caller, payloads, number)
            number += 1
            await pacer.pause(self._pause_s)

    async def _consume(
        self,
        caller: LoadClient,
        account: DeliveryHistory,
        consumer: str,
        block_ms: int,
        pacer: Pacer,
    ) -> None:
        rng = self._rng
        while not self._closing:
            items = await account.take(caller, consumer, rng.randint(1, 10), block_ms)
            fates = [(self._fate(), item) for item in items]
            done = [item for fate, item in fates if fate >= _FORGET]
            await account.give(caller, done, done=True)
            back = [item for fate, item in fates if fate < _GIVE_BACK]
            await account.give(caller, back, done=False)
            if not items:
                await pacer.pause(self._pause_s)

    def _fate(self) -> float:
        """In the end everything is acknowledged, as the drain would wait for each lease."""
        return 1.0 if self._closing else self._rng.random()

    async def _hold(self, caller: LoadClient, account: DeliveryHistory) -> None:
        """Other leases are too short to tell whether a new leader has kept them."""
        held: deque[DeliveredItem] = deque()
        while not self._closing:
            held += await account.take_for_long(caller)
            if len(held) > _HELD:
                await account.give(caller, [held.popleft()], done=True)
            if len(held) >= _HELD // 2:
                await self._steady.pause(_HOLD_S)
        await account.give(caller, held, done=True)
