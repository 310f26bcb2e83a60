"""The clients that write during a sequence, and the checks of what was acknowledged to them."""

import asyncio
from contextlib import suppress
from itertools import count
from random import Random

from bench.damage.deployment import PARTITIONS
from bench.damage.model import WrongAnswer
from flo import FloClient, FloError
from flo.wire.routing import partition_of

MESSAGE_BYTES = 120_000
TAGS = [
    next(f"{{{n}}}" for n in count() if partition_of(b"default", b"%d" % n, PARTITIONS) == number)
    for number in range(PARTITIONS)
]
"""A key prefix for each partition."""
CLONE_KEYS = [f"{tag}clone" for tag in TAGS]
_PAUSE_S = 0.25
_PADDING = Random(0).randbytes(MESSAGE_BYTES)


class Writers:
    """One for each partition. All checks raise WrongAnswer."""

    def __init__(self, label: str = "") -> None:
        """With a `label` in their keys, they may write to any history, so versions may fall."""
        self._label = label
        self.keys: list[str] = []
        """Acknowledged, in that order. Each is written once, with itself as its value."""
        self.backlog: set[int] = set()
        self.writes = 0
        self.highest: dict[str, int] = {}
        self._numbers = count()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, hosts: str) -> None:
        self._tasks = [asyncio.create_task(self._run(hosts, tag)) for tag in TAGS]

    async def stop(self) -> None:
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async def add_to_backlog(self, client: FloClient) -> None:
        async def add(number: int) -> None:
            await client.queue.enqueue("backlog", b"%d%b" % (number, _PADDING), timeout_ms=3000)
            self.backlog.add(number)

        await asyncio.gather(*[add(next(self._numbers)) for _ in range(4)])

    async def check(self, client: FloClient) -> None:
        """Reads every key, then writes and takes a lock in each partition. Call `stop` first."""
        lost: list[str] = []
        for at in range(0, len(self.keys), 256):
            entries = await client.kv.mget(self.keys[at : at + 256])
            lost += [each.key for each in entries if each.value != each.key.encode()]
        if lost:
            raise WrongAnswer(f"{len(lost)} acknowledged writes are lost, first {lost[0]}")
        if any(each.found for each in await client.kv.mget(CLONE_KEYS)):
            raise WrongAnswer("the original serves a write to its clone")
        for tag in TAGS:
            await self._write(client, tag)
        await self.take_locks(client)

    async def take_locks(self, client: FloClient) -> None:
        for tag in TAGS:
            async with client.lock(tag) as lock:
                self._check_rise(f"the token of lock {tag}", lock.token)

    async def consume_backlog(self, client: FloClient) -> None:
        missing = {b"%d" % number for number in self.backlog}
        while messages := (await client.queue.dequeue("backlog", 16)).messages:
            missing -= {each.payload.removesuffix(_PADDING) for each in messages}
            await client.queue.ack("backlog", [each.seq for each in messages])
        if missing:
            raise WrongAnswer(f"{len(missing)} of {len(self.backlog)} messages are lost or changed")

    async def _run(self, hosts: str, tag: str) -> None:
        while True:
            with suppress(FloError):
                async with FloClient(hosts, timeout_ms=2000) as client:
                    while True:
                        await self._write(client, tag)
                        await asyncio.sleep(_PAUSE_S)
            await asyncio.sleep(_PAUSE_S)

    async def _write(self, client: FloClient, tag: str) -> None:
        key = f"{tag}{self._label}{next(self._numbers)}."
        await client.kv.put(key, key.encode())
        self.keys.append(key)
        self.writes += 1
        self._check_rise(f"the version of key {tag}", (await client.kv.put(tag, b"")).version)

    def _check_rise(self, what: str, number: int) -> None:
        if number <= self.highest.get(what, 0) and not self._label:
            raise WrongAnswer(f"{what} went from {self.highest[what]} to {number}")
        self.highest[what] = number
