"""Operations of two commands: an element through a list, and a lock that is taken and released."""

import time
from collections.abc import Callable, Sequence
from functools import partial
from hashlib import sha1
from itertools import repeat
from secrets import token_hex

from bench.load.window import WindowResult
from bench.peers.closed_loop import BenchConnection, LostError, connect, raise_file_limit, send_all
from bench.peers.redis_links import RedisCommandConnection
from bench.peers.resp import RefusedError, cut_replies, encode

WAIT = encode(b"WAIT", b"1", b"0")
RELEASE = b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end"
ENDLESS = encode(b"EVAL", b"while true do end", b"0")

Step = tuple[bytes, object]
"""A command and its reply. Any error equals the class `RefusedError`."""


class RespSequenceConnection(BenchConnection):
    """Sends commands one after the other; all of them count as one operation."""

    def __init__(self, sample: WindowResult, steps: Sequence[Step], *, waits: bool) -> None:
        super().__init__(sample)
        self._steps = steps
        self._waits = waits
        self._at = 0
        self.begun = 0.0

    def greet(self) -> None:
        self.welcome()

    def begin(self, count: int) -> None:
        self.begun = time.perf_counter()
        self.send()

    def send(self) -> None:
        self.transport.write(self._steps[self._at][0] + WAIT * self._waits)

    def take(self, data: bytes) -> None:
        replies, _ = cut_replies(data)
        self.rest = data if len(replies) <= self._waits else b""
        if self.rest:
            return
        got = [RefusedError if isinstance(each, RefusedError) else each for each in replies]
        if got != [self._steps[self._at][1], *[1] * self._waits]:
            raise LostError(f"unexpected replies: {replies}")
        self._at = (self._at + 1) % len(self._steps)
        if self._at:
            self.send()
        else:
            self.end()

    def end(self) -> None:
        self.sample.latencies.append(time.perf_counter() - self.begun)
        self.begin(1)


class _ListClient(RespSequenceConnection):
    """The producer or the consumer of a list. The next element is pushed when both are done."""

    other: "_ListClient"
    is_done = False

    def begin(self, count: int) -> None:
        self.is_done = self.other.is_done = False
        self.begun = self.other.begun = time.perf_counter()
        self.send()
        self.other.send()

    def end(self) -> None:
        self.is_done = True
        if self.other.is_done:
            self.sample.latencies.append(time.perf_counter() - self.begun)
            self.begin(1)


class _Producer(_ListClient):
    def begin(self, count: int) -> None:
        self.other.begin(count)  # BRPOP leaves first, so it has to wait.


async def list_links(
    port: int, count: int, value: bytes, *, waits: bool
) -> tuple[list[BenchConnection], list[BenchConnection]]:
    """Consumers, whose `begin` starts a pair, and producers. Each pair has a list of its own."""
    raise_file_limit()
    sample, makes = WindowResult(), list[Callable[[], _ListClient]]()
    for key in _new_keys(count):
        pop, push = (encode(b"BRPOP", key, b"0"), [key, value]), (encode(b"LPUSH", key, value), 1)
        makes.append(partial(_ListClient, sample, [pop], waits=waits))
        makes.append(partial(_Producer, sample, [push], waits=waits))
    links = await connect(port, makes)
    for consumer, producer in zip(links[::2], links[1::2], strict=True):
        consumer.other, producer.other = producer, consumer
    return [*links[::2]], [*links[1::2]]


async def lock_links(port: int, count: int, *, waits: bool) -> list[BenchConnection]:
    """Each takes and releases a lock of its own, as redis-py's `Lock` does."""
    load = partial(
        RedisCommandConnection, WindowResult(), repeat(encode(b"SCRIPT", b"LOAD", RELEASE), 1)
    )
    await send_all(await connect(port, [load]), 1, 1)
    sha, sample = sha1(RELEASE, usedforsecurity=False).hexdigest().encode(), WindowResult()
    makes: list[Callable[[], BenchConnection]] = []
    for key in _new_keys(count):
        take = encode(b"SET", key, b"token", b"NX", b"PX", b"60000")
        release = encode(b"EVALSHA", sha, b"1", key, b"token")
        makes.append(
            partial(RespSequenceConnection, sample, [(take, b"OK"), (release, 1)], waits=waits)
        )
    return await connect(port, makes)


async def endless_links(port: int) -> list[BenchConnection]:
    """One that sends a script without an end again and again."""
    make = partial(RespSequenceConnection, WindowResult(), [(ENDLESS, RefusedError)], waits=False)
    return [*await connect(port, [make])]


def _new_keys(count: int) -> list[bytes]:
    """Earlier samples have ended in the middle of an operation."""
    prefix = token_hex(4).encode()
    return [b"%b-%d" % (prefix, number) for number in range(count)]
