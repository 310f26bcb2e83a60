"""A closed loop of mixed operations, which is the same for every system.

There is one sequence of operations for all connections, so a slow server cannot get fewer of them
than its share. The steps of an operation follow each other, and it has one latency.
"""

import functools
import time
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from itertools import cycle, islice, product
from typing import NamedTuple, Protocol

from bench.load.window import WindowResult, measure
from bench.load.ycsb import DrawnOperation, Step
from bench.peers.closed_loop import BenchConnection, close, connect, watch
from bench.peers.peer import LoadParameters


class EncodedRequest(NamedTuple):
    link: int
    """The number of the connection that sends it."""
    step: Step
    data: bytes


class Call(NamedTuple):
    """A request in flight, the later ones of its operation, and when that began."""

    request: EncodedRequest
    later: tuple[EncodedRequest, ...]
    begun: float


class CallSender(Protocol):
    def send(self, calls: list[Call]) -> None:
        """Sends them in one write. Their ends go to `MixedLoop.answered`."""
        ...


class MixedLoop:
    """`encode` gets a step and the number of its key, once for each such pair."""

    def __init__(
        self, operations: Iterable[DrawnOperation], encode: Callable[[Step, int], EncodedRequest]
    ) -> None:
        request = functools.cache(encode)

        @functools.cache
        def encoded(each: DrawnOperation) -> tuple[EncodedRequest, tuple[EncodedRequest, ...]]:
            first, *later = (request(step, each.key) for step in each.steps)
            return first, tuple(later)

        self._operations = cycle(list(map(encoded, operations)))
        self.sample = WindowResult()
        self.links: list[CallSender] = []

    def for_client(self) -> "MixedLoop":
        """A loop with connections of its own, which shares the sequence and the sample."""
        loop = copy(self)
        loop.links = []
        return loop

    def begin(self, count: int) -> None:
        self._send([], count, time.perf_counter())

    def answered(self, ended: list[tuple[Call, bool]]) -> None:
        """Continues or replaces each operation. A failed step ends its operation as an error."""
        now, following = time.perf_counter(), list[Call]()
        for (_, later, begun), succeeded in ended:
            if not succeeded:
                self.sample.errors += 1
            elif later:
                following.append(Call(later[0], later[1:], begun))
            else:
                self.sample.latencies.append(now - begun)
        self._send(following, len(ended) - len(following), now)

    def _send(self, calls: list[Call], new: int, now: float) -> None:
        calls += [Call(first, later, now) for first, later in islice(self._operations, new)]
        by_link: dict[int, list[Call]] = {}
        for call in calls:
            by_link.setdefault(call.request.link, []).append(call)
        for number, own in by_link.items():
            self.links[number].send(own)


async def drive_mixed(
    loop: MixedLoop,
    make: Callable[[MixedLoop, int], BenchConnection],
    ports: Sequence[int],
    load: LoadParameters,
    cpu_seconds: Callable[[], float],
) -> WindowResult:
    """As `closed_loop.drive`. Each caller connects to all `ports`, or one client does for all."""
    clients = [loop.for_client() for _ in range(load.connections(1))]
    links: list[BenchConnection] = []
    try:
        for client, port in product(clients, ports):
            links += await connect(port, [functools.partial(make, client, load.value_bytes)])
        for client in clients:
            client.begin(load.outstanding // len(clients))
        return await measure(loop.sample, load.window, cpu_seconds, functools.partial(watch, links))
    finally:
        await close(links)
