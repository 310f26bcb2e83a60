"""Sends the same steps to Redis and to Flo, and finds the first difference."""

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import NamedTuple

from tests.resp.area import header, shape, unordered
from tests.resp.areas import AREAS
from tests.resp.connection import Command, Connection, Reply, words
from tests.resp.scenarios import DATABASES, Step

SPREAD = "default"
_SHRINK_S = 20
_NOTIFICATION = (b"notification",)
_END = b"__key:end"
_SCAN_WIDTHS = {b"SCAN": 1, b"ZSCAN": 2} | {
    name: width for area in AREAS for name, width in area.scans.items()
}
_NORMALISERS = {
    b"KEYS": unordered,
    **dict.fromkeys(words("RANDOMKEY ZRANDMEMBER HELLO TIME"), shape),
    **{name: each for area in AREAS for name, each in area.normalisers.items()},
}
_CONTENTS = ["TYPE key", "GET key", "PEXPIRETIME key", "ZCARD key", "ZRANGE key 0 -1 WITHSCORES"]
_CONTENTS += [line for area in AREAS for line in area.contents]
_UNITS_MS = {b"TTL": 1000, b"PTTL": 1, b"EXPIRETIME": 1000, b"PEXPIRETIME": 1}
_YEAR_2199_MS = 7_226_582_400_000
"""A later expiry was given as an absolute time, and is compared exactly."""


class Ports(NamedTuple):
    redis: int
    flo: int


class Difference(NamedTuple):
    command: Command
    redis: Reply
    flo: Reply

    def __str__(self) -> str:
        replies = f"  Redis: {_show(self.redis.raw)}\n  Flo:   {_show(self.flo.raw)}"
        return f"{_show(*self.command)}\n{replies}"


class Comparison(NamedTuple):
    ports: Ports
    protocol: int
    is_spread: bool = False
    events: str = ""
    """Flags of `notify-keyspace-events`, whose messages are then compared too."""

    def check(self, steps: Sequence[Step], title: str = "") -> None:
        """Fails with the fewest steps that still show the first difference."""
        found = self.difference(steps)
        if found is not None:
            steps, found = self._shrink(list(steps), found)
            lines = [
                f"  {step.connection}> {_show(*command)}"
                for step in steps
                for command in (*step.muted, step.command)
            ]
            raise AssertionError("\n".join((title, *lines, f"differs at {found}")))

    def difference(self, steps: Sequence[Step]) -> Difference | None:
        began = time.time()
        expected = list(self._run(self.ports.redis, steps, "0"))
        actual = list(self._run(self.ports.flo, steps, SPREAD if self.is_spread else "0"))
        elapsed_ms = (time.time() - began) * 1000
        for (command, redis), (_, flo) in zip(expected, actual, strict=True):
            if redis.raw != flo.raw and not _is_equivalent(command, redis, flo, elapsed_ms):
                return Difference(command, redis, flo)
        return None

    def _run(self, port: int, steps: Sequence[Step], first: str) -> Iterator[tuple[Command, Reply]]:
        databases = [first] if self.is_spread else DATABASES
        with ExitStack() as stack:
            *clients, inspector = [
                stack.enter_context(closing(Connection(port, self.protocol))) for _ in range(3)
            ]
            for database in databases:
                empty(inspector, database)
            for each in clients:
                assert each.call(f"SELECT {first}").text == b"OK"
            if self.events:
                listener = stack.enter_context(listening(port, self.events, self.protocol))
            yield from _unpack_transactions(_exchange(clients, steps))
            if self.events:
                yield from ((_NOTIFICATION, each) for each in heard(listener, inspector))
            for database in databases:
                yield from _contents(inspector, database)

    def _shrink(self, steps: list[Step], found: Difference) -> tuple[list[Step], Difference]:
        deadline = time.monotonic() + _SHRINK_S
        size = len(steps)
        while size > 1:
            size = (min(size, len(steps)) + 1) // 2
            for start in reversed(range(0, len(steps), size)):
                if time.monotonic() > deadline:
                    return steps, found
                fewer = steps[:start] + steps[start + size :]
                other = self.difference(fewer)
                if other and (other.command, other.flo.kind) == (found.command, found.flo.kind):
                    steps, found = fewer, other
        return steps, found


def empty(client: Connection, database: int | str) -> None:
    """Selects a database and deletes its keys; a spread namespace has no `FLUSHDB`."""
    assert client.call(f"SELECT {database}").text == b"OK"
    if keys := client.call("KEYS *").texts:
        assert client.call("DEL", *keys).kind == b":"


@contextmanager
def listening(port: int, flags: str, protocol: int = 2) -> Iterator[Connection]:
    """A subscriber of all keyspace notifications, which are on meanwhile."""
    with closing(Connection(port)) as setter, closing(Connection(port, protocol)) as listener:
        assert setter.call(f"CONFIG SET notify-keyspace-events {flags}").text == b"OK"
        try:
            assert listener.call("PSUBSCRIBE __key*").texts[0] == b"psubscribe"
            yield listener
        finally:
            setter.call("CONFIG SET notify-keyspace-events", b"")


def heard(listener: Connection, other: Connection) -> Iterator[Reply]:
    """The messages so far, and a last one that marks their end."""
    other.call("PUBLISH", _END, b"")
    while True:
        message = listener.read()
        yield message
        if message.texts[2] == _END:
            return


def _exchange(clients: list[Connection], steps: Sequence[Step]) -> Iterator[tuple[Step, Reply]]:
    pipeline: list[Step] = []
    for number, step in enumerate(steps, start=1):
        pipeline.append(step)
        is_scan = step.command[0].upper() in _SCAN_WIDTHS
        continues = number < len(steps) and steps[number].connection == step.connection
        if step.is_pipelined and continues and not is_scan:
            continue
        client = clients[step.connection]
        client.send(command for each in pipeline for command in (*each.muted, each.command))
        replies = [client.read() for _ in pipeline]
        if is_scan and replies[-1].items:
            replies[-1] = _finish_scan(client, step.command, replies[-1])
        yield from zip(pipeline, replies, strict=True)
        pipeline = []


def _finish_scan(client: Connection, command: Command, page: Reply) -> Reply:
    """Follows the cursor, and returns all that was found in sorted order."""
    place = 1 if command[0].upper() == b"SCAN" else 2
    found: set[bytes] = set()
    while True:
        cursor, elements = page.items
        found |= _scanned(command, page)
        if cursor.text == b"0":
            return Reply(page.kind + cursor.raw + elements.kind + b"".join(sorted(found)))
        page = client.call("", *command[:place], cursor.text, *command[place + 1 :])


def _scanned(command: Command, page: Reply) -> set[bytes]:
    """The keys of a page, or its members with their scores."""
    width = _SCAN_WIDTHS[command[0].upper()]
    raws = [each.raw for each in page.items[1].items]
    return {b"".join(raws[at : at + width]) for at in range(0, len(raws), width)}


def _pages_agree(command: Command, *pages: Reply) -> bool:
    """For first pages in a transaction, where no cursor can be followed.

    Redis ends a page early, even an empty one, if earlier keys have left its hash table sparse.
    So only a page whose cursor is 0 must have all that the other has.
    """
    found = set().union(*(_scanned(command, page) for page in pages))
    kinds = {tuple(each.kind for each in page.items) for page in pages}
    whole = [page for page in pages if page.items[0].text == b"0"]
    return len(kinds) == 1 and all(_scanned(command, page) == found for page in whole)


def _unpack_transactions(replies: Iterator[tuple[Step, Reply]]) -> Iterator[tuple[Command, Reply]]:
    """Pairs each element of a reply to `EXEC` with its command."""
    queued: tuple[list[Command], ...] = ([], [])
    for (connection, command, *_), reply in replies:
        name = command[0].upper()
        if reply.raw == b"+QUEUED\r\n":
            queued[connection].append(command)
        elif name == b"MULTI" and reply.text == b"OK":
            queued[connection].clear()
        if name == b"EXEC" and reply.items:
            yield command, Reply(header(reply))
            yield from zip(queued[connection], reply.items, strict=False)
        else:
            yield command, reply


def _contents(client: Connection, database: int | str) -> Iterator[tuple[Command, Reply]]:
    client.call(f"SELECT {database}")
    keys = client.call("KEYS *")
    yield words("KEYS *"), keys
    commands = [words("DBSIZE")]
    for key in sorted(keys.texts):
        commands += [
            tuple(key if each == b"key" else each for each in words(line)) for line in _CONTENTS
        ]
    client.send(commands)
    for command in commands:
        yield command, client.read()


def _is_equivalent(command: Command, redis: Reply, flo: Reply, elapsed_ms: float) -> bool:
    """Whether unequal replies differ only in order, by chance, or by the time in between."""
    name = command[0].upper()
    if redis.kind != flo.kind or redis.kind == b"-":
        return False
    if name in _NORMALISERS:
        return _NORMALISERS[name](command, redis) == _NORMALISERS[name](command, flo)
    if name in _SCAN_WIDTHS and redis.items and flo.items:
        return _pages_agree(command, redis, flo)
    if name in _UNITS_MS:
        unit_ms = _UNITS_MS[name]
        low_ms, high_ms = sorted(int(each.text) * unit_ms for each in (redis, flo))
        return 0 < low_ms < _YEAR_2199_MS and high_ms - low_ms <= elapsed_ms + unit_ms
    return False


def _show(*parts: bytes) -> str:
    text = " ".join(each.decode() if each.isalnum() else repr(each)[1:] for each in parts)
    text = re.sub(r"(.)\1{30,}", lambda run: f"<{len(run[0])} {run[1]}>", text)
    return text if len(text) <= 400 else f"{text[:300]} ... {text[-100:]}"
