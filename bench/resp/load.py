"""The load generator: each connection sends a request, and waits for its replies."""

import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import cycle, islice
from random import Random

from bench.load.window import WindowResult
from bench.peers.closed_loop import BenchConnection, close, connect, drive, send_all
from bench.peers.peer import LoadParameters
from bench.peers.redis_links import RedisCommandConnection
from bench.peers.resp import RefusedError, cut_replies, encode
from bench.resp import pairs

KEYS = 10_000
PIPELINE = 16
LOCKERS = 16
OPERATIONS = {
    "set": "SET",
    "get": "GET",
    "incr": "INCR",
    "zadd": "ZADD of a new score, in one sorted set",
    "pipeline": f"SET in pipelines of {PIPELINE}",
    "list": "LPUSH, and a BRPOP that waits for it on another connection",
    "lock": "SET NX PX, then EVALSHA of a script that releases the lock",
    "set-locks": f"SET, while {LOCKERS} other connections do `lock`",
    "set-endless": "SET, while another connection sends scripts that never end",
}
SINGLE = ("set", "get", "incr", "zadd", "pipeline")
"""The operations of one command, without other load."""

_FILL_OUTSTANDING = 256


class RespPipelineConnection(BenchConnection):
    """A request is one command, or a pipeline of as many as `begin` is given."""

    def __init__(
        self, sample: WindowResult, commands: Iterator[bytes], usual: bytes, *, waits: bool
    ) -> None:
        """usual: a successful reply, which is recognised without parsing.

        waits: each request ends with `WAIT 1`, and fails unless a replica has it.
        """
        super().__init__(sample)
        self._commands = commands
        self._usual = usual
        self._waits = waits
        self._count = 0
        self._begun = 0.0

    def greet(self) -> None:
        self.welcome()

    def begin(self, count: int) -> None:
        self._count = count
        self._usual = self._usual * count + b":1\r\n" * self._waits
        self._send()

    def take(self, data: bytes) -> None:
        failed = 0 if data == self._usual else self._failures(data)
        if failed is None:
            self.rest = data
            return
        self.rest = b""
        self.sample.errors += failed
        self.sample.latencies += [time.perf_counter() - self._begun] * (self._count - failed)
        self._send()

    def _send(self) -> None:
        request = b"".join(islice(self._commands, self._count))
        self._begun = time.perf_counter()
        self.transport.write(request + pairs.WAIT if self._waits else request)

    def _failures(self, data: bytes) -> int | None:
        """How many commands failed; None while replies are missing."""
        replies, _ = cut_replies(data)
        if len(replies) < self._count + self._waits:
            return None
        if self._waits and replies.pop() != 1:
            return self._count
        failed = 0
        for reply in replies:
            failed += reply is None or isinstance(reply, RefusedError)
        return failed


class Endpoint:
    """A port that speaks RESP, with the interface of a peer."""

    def __init__(
        self,
        version: str,
        port: int,
        cpu_seconds: Callable[[], float],
        pids: Callable[[], list[int]] = list,
        *,
        waits: bool = False,
    ) -> None:
        self.version = version
        self.cpu_seconds = cpu_seconds
        self.pids = pids
        self._port = port
        self._waits = waits
        self._commands: dict[str, Iterator[bytes]] = {}

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        port, waits, others = self._port, self._waits, list[BenchConnection]()
        if operation == "list":
            links, others = await pairs.list_links(port, load.outstanding, load.value, waits=waits)
        elif operation == "lock":
            links = await pairs.lock_links(port, load.outstanding, waits=waits)
        else:
            links = await self._links(operation.partition("-")[0], load)
            if operation == "set-locks":
                others = await pairs.lock_links(port, LOCKERS, waits=waits)
            elif operation == "set-endless":
                others = await pairs.endless_links(port)
            for link in others:
                link.begin(1)
        try:
            sample = await drive(links, load.outstanding, load.window, self.cpu_seconds)
            sample.errors += sum(link.lost.done() for link in others)
            return sample
        finally:
            await close(others)

    async def _links(self, operation: str, load: LoadParameters) -> list[BenchConnection]:
        commands = await self.prepare(operation, load.value)
        usual = {"get": b"$%d\r\n%s\r\n" % (load.value_bytes, load.value), "zadd": b":0\r\n"}
        make = partial(
            RespPipelineConnection,
            WindowResult(),
            commands,
            usual.get(operation, b"+OK\r\n"),
            waits=self._waits,
        )
        return [*await connect(self._port, [make] * connections(operation, load.outstanding))]

    async def prepare(self, operation: str, value: bytes) -> Iterator[bytes]:
        """The endless commands of an operation. The first call writes all of its keys."""
        if operation == "pipeline":
            operation = "set"
        if operation not in self._commands:
            commands = self._commands[operation] = cycle(_commands(operation, value))
            if operation == "get":
                await self.prepare("set", value)
            else:
                fill = partial(RedisCommandConnection, WindowResult(), islice(commands, KEYS))
                await send_all(await connect(self._port, [fill]), KEYS, _FILL_OUTSTANDING)
        return self._commands[operation]


def connections(operation: str, outstanding: int) -> int:
    """How many connections keep so many commands outstanding."""
    return -(-outstanding // PIPELINE) if operation == "pipeline" else outstanding


def words(operation: str, value: bytes, *, key: bytes, score: bytes) -> tuple[bytes, ...]:
    """One command of an operation."""
    if operation == "get":
        return b"GET", b"key-" + key
    if operation == "incr":
        return b"INCR", b"counter-" + key
    if operation == "zadd":
        return b"ZADD", b"scores", score, b"member-" + key
    return b"SET", b"key-" + key, value


def _commands(operation: str, value: bytes) -> list[bytes]:
    random = Random(1)
    keys = random.sample(range(KEYS), KEYS)
    # A member alternates between two scores: Redis does not log a ZADD that changes nothing.
    keys *= 2 if operation == "zadd" else 1
    scores = random.sample(range(len(keys)), len(keys))
    return [
        encode(*words(operation, value, key=b"%012d" % key, score=b"%d" % score))
        for key, score in zip(keys, scores, strict=True)
    ]
