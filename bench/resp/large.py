"""Times commands on large collections, and watches what they do to the servers meanwhile."""

import socket
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from typing import NamedTuple

import uvloop

from bench.harness.cluster_view import leader_of_database, replicas_of
from bench.harness.costs import CostMeter
from bench.harness.footprint import resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.harness.tables import Row
from bench.peers.redis import start_redis
from bench.peers.resp import encode

_BATCH = 5000
_REPEATS = 200
_TIMEOUT_S = 300
_PAUSE_S = 0.01
_PING, _PONG = encode(b"PING"), b"+PONG\r\n"


class TimedCommand(NamedTuple):
    name: str
    requests: list[bytes]
    """Each is sent when the one before it is answered."""
    expected: bytes
    """What each reply begins with."""
    is_mean: bool = False
    """Whether the time is that of one request, rather than of all."""


class ServerUnderTest(NamedTuple):
    port: int
    pids: list[int]
    terms: Callable[[], int | None]
    """The sum of the terms of all partitions, if there are any."""


@contextmanager
def flo_server(directory: Path | None, settings: tuple[str, ...]) -> Generator[ServerUnderTest]:
    """Three nodes; clients connect to the leader of database 0."""
    with MeasuredCluster(3, 8, directory, settings=settings) as cluster:

        def terms() -> int:
            views = [replicas_of(port, _TIMEOUT_S) for port in cluster.client_ports.values()]
            highest: dict[int, int] = {}
            for each in (replica for view in views for replica in view):
                highest[each["partition"]] = max(each["term"], highest.get(each["partition"], 0))
            return sum(highest.values())

        leader = uvloop.run(leader_of_database(cluster, 0))
        yield ServerUnderTest(cluster.client_ports[leader], cluster.pids(), terms)


@contextmanager
def redis_server(directory: Path | None) -> Generator[ServerUnderTest]:
    with ServerProcesses("redis", directory) as servers:
        port = start_redis(servers, "redis")
        yield ServerUnderTest(port, servers.pids(), lambda: None)


LOADS: dict[str, Callable[[int], tuple[bytes, ...]]] = {
    "ZADD": lambda number: (b"%d" % number, _element(number)),
    "RPUSH": lambda number: (_element(number),),
    "HSET": lambda number: (_element(number), b"%d" % number),
    "SADD": lambda number: (_element(number),),
}
"""For each command that loads a collection, the arguments of an element."""


def load_step(name: str, key: bytes, count: int) -> TimedCommand:
    batches = (range(at, min(count, at + _BATCH)) for at in range(0, count, _BATCH))
    words = ([word for number in each for word in LOADS[name](number)] for each in batches)
    requests = [encode(name.encode(), key, *each) for each in words]
    return TimedCommand(f"load with {name}", requests, b":")


def collection_steps(count: int) -> Iterator[TimedCommand]:
    """The trims come last, as their garbage would slow the other steps."""
    middle, quarter, rng = count // 2, count // 4, Random(0)

    def short(name: str, line: str, expected: str) -> TimedCommand:
        return TimedCommand(name, [_line(line)] * _REPEATS, expected.encode(), is_mean=True)

    def long(name: str, line: str, expected: str) -> TimedCommand:
        return TimedCommand(name, [_line(line)], f"{expected}\r\n".encode())

    element = _element(middle).decode()
    yield load_step("ZADD", b"z", count)
    yield short("ZRANK, middle", f"ZRANK z {element}", f":{middle}\r\n")
    yield short("ZCOUNT, half", f"ZCOUNT z {quarter} ({quarter + middle}", f":{middle}\r\n")
    yield short("ZRANGE, 10 in the middle", f"ZRANGE z {middle} {middle + 9}", "*10\r\n")
    moved = rng.choices(range(count), k=_REPEATS)
    moves = [encode(b"ZADD", b"z", b"%d.5" % number, _element(number)) for number in moved]
    yield TimedCommand("ZADD, one score", moves, b":0\r\n", is_mean=True)
    yield long("ZRANGE, all", "ZRANGE z 0 -1 WITHSCORES", f"*{2 * count}")
    yield load_step("RPUSH", b"l", count)
    yield short("LINDEX, middle", f"LINDEX l {middle}", f"${len(element)}\r\n{element}")
    yield long("LRANGE, all", "LRANGE l 0 -1", f"*{count}")
    yield long("LREM, one among all", f"LREM l 0 {element}", ":1")
    yield load_step("HSET", b"h", count)
    yield long("HGETALL", "HGETALL h", f"*{2 * count}")
    yield load_step("SADD", b"s", count)
    yield long("SMEMBERS", "SMEMBERS s", f"*{count}")
    yield long("ZREMRANGEBYSCORE, half", f"ZREMRANGEBYSCORE z 0 ({middle}", f":{middle}")
    yield long("LTRIM, half", f"LTRIM l {middle} -1", "+OK")
    yield long("ZREMRANGEBYRANK, rest", "ZREMRANGEBYRANK z 0 -11", f":{count - middle - 10}")


def request_steps(commands: int, value_bytes: int) -> Iterator[TimedCommand]:
    sets = [encode(b"SET", _element(number), bytes(128)) for number in range(commands)]
    expected = b"+OK\r\n" + b"+QUEUED\r\n" * commands + b"*%d\r\n" % commands
    transaction = b"".join([_line("MULTI"), *sets, _line("EXEC")])
    yield TimedCommand(f"MULTI, {commands:,} SETs", [transaction], expected)
    value, size = Random(0).randbytes(value_bytes), f"{value_bytes >> 20} MiB"
    yield TimedCommand(f"SET, {size}", [encode(b"SET", b"value", value)], b"+OK\r\n")
    yield TimedCommand(f"GET, {size}", [_line("GET value")], b"$%d\r\n%b" % (value_bytes, value))
    flips = [_line(f"SETBIT value 7 {bit}") for bit in (0, 1)] * 5
    yield TimedCommand(f"SETBIT, {size}", flips, b":", is_mean=True)
    yield TimedCommand(f"GETBIT, {size}", [_line("GETBIT value 7")] * 10, b":1\r\n", is_mean=True)


def measure(server: ServerUnderTest, step: TimedCommand) -> Row:
    """`error` has the end of the first reply that was not the expected one."""
    terms, error = server.terms(), None
    with closing(_Client(server.port)) as client, _ServerMonitor(server) as watch:
        began = time.perf_counter()
        for request in step.requests:
            reply = client.call(request)
            if not reply.startswith(step.expected):
                error = reply[-200:].decode(errors="replace").strip()
                break
        seconds = (time.perf_counter() - began) / (len(step.requests) if step.is_mean else 1)
    after = server.terms()
    return {
        "ms": None if error else round(1000 * seconds, 2),
        "peak_mib": round(watch.peak_mib),
        "delay_ms": round(1000 * watch.delay_s),
        "elections": None if terms is None or after is None else after - terms,
        "error": error or watch.error,
    }


def measure_load(server: ServerUnderTest, name: str, count: int, rest_s: float) -> Row:
    """Loads one collection into new servers, with no other writes. Raises RuntimeError."""
    step = load_step(name, b"collection", count)
    with closing(_Client(server.port)) as client:
        meter, began = CostMeter(server.pids), time.perf_counter()
        for request in step.requests:
            if not (reply := client.call(request)).startswith(step.expected):
                raise RuntimeError(
                    f"{name} failed: {reply[-200:].decode(errors='replace').strip()}"
                )
        seconds = time.perf_counter() - began
        cost = meter.finish(count, rest_s)
    return {"ms": round(1000 * seconds, 2), **cost._asdict(), "error": None}


class _Client:
    """A PING follows each request, so that a long reply needs no parsing to find its end."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), _TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def call(self, request: bytes) -> bytearray:
        self._socket.sendall(request + _PING)
        reply = bytearray()
        while not reply.endswith(_PONG):
            data = self._socket.recv(1 << 16)
            if not data:
                raise ConnectionError(f"the server closed the connection: {bytes(reply[-200:])!r}")
            reply += data
        del reply[-len(_PONG) :]
        return reply

    def close(self) -> None:
        self._socket.close()


class _ServerMonitor:
    """Samples the servers' memory, and writes to database 1, which is in another partition."""

    def __init__(self, server: ServerUnderTest) -> None:
        self._pids = server.pids
        self._client = _Client(server.port)
        self._client.call(_line("SELECT 1"))
        self._ended = threading.Event()
        self._threads = [threading.Thread(target=each) for each in (self._write, self._sample)]
        self.peak_mib = self.delay_s = 0.0
        self.error: str | None = None

    def __enter__(self) -> "_ServerMonitor":
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for thread in self._threads:
            thread.join()
        self._client.close()

    def _write(self) -> None:
        while True:
            began = time.perf_counter()
            try:
                reply = self._client.call(_line("SET small 1"))
            except OSError as error:
                self.error = f"the small write: {error}"
                return
            self.delay_s = max(self.delay_s, time.perf_counter() - began)
            if reply != b"+OK\r\n":
                self.error = f"the small write: {reply.decode(errors='replace').strip()}"
            if self._ended.wait(_PAUSE_S):
                return

    def _sample(self) -> None:
        while True:
            for pid in self._pids:
                self.peak_mib = max(self.peak_mib, resident_of(pid).anonymous)
            if self._ended.wait(_PAUSE_S):
                return


def _element(number: int) -> bytes:
    return b"element:%08d" % number


def _line(line: str) -> bytes:
    return encode(*line.encode().split())
