"""A closed loop over connections of any protocol.

Requests are encoded before the measurement, and answers only split, which needs less CPU than a
client library. Each connection keeps its share of operations outstanding, and starts the next one
when one ends.
"""

import asyncio
import itertools
import resource
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import TypeVar, cast

from bench.load.multi_request import RanDryError
from bench.load.window import MeasurementWindow, WindowResult, measure

_RequestT = TypeVar("_RequestT")
_LinkT = TypeVar("_LinkT", bound="BenchConnection")


class LostError(ConnectionError):
    """A server closed the connection, or sent an unexpected answer."""


class BenchConnection(asyncio.Protocol):
    """One connection; each protocol has its own."""

    def __init__(self, sample: WindowResult) -> None:
        loop = asyncio.get_running_loop()
        self.sample = sample
        self.ready: asyncio.Future[None] = loop.create_future()
        """Done when operations can start."""
        self.lost: asyncio.Future[None] = loop.create_future()
        """Done when the connection has closed."""
        self.error: Exception | None = None
        self.rest = b""
        """The start of an incomplete answer."""
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.greet()

    def connection_lost(self, exc: Exception | None) -> None:
        self.error = self.error or exc
        if not self.lost.done():
            self.lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        if self.error is not None:
            return
        try:
            self.take(self.rest + data if self.rest else data)
        except (LostError, RanDryError, ValueError, LookupError) as error:
            self.error = error
            self.transport.abort()

    def greet(self) -> None:
        """Sends the protocol's greeting, or calls `welcome` if there is none."""
        raise NotImplementedError

    def welcome(self) -> None:
        """Allows operations to start."""
        if not self.ready.done():
            self.ready.set_result(None)

    def take(self, data: bytes) -> None:
        """Splits `data` into answers, and keeps an incomplete one in `rest`.

        Raises LostError, RanDryError, ValueError or LookupError if the load cannot continue.
        """
        raise NotImplementedError

    def begin(self, count: int) -> None:
        """Starts this many operations, or as many as are left."""
        raise NotImplementedError


def forever(requests: Sequence[_RequestT], seed: int) -> Iterator[_RequestT]:
    """Repeats the requests forever, in random order."""
    shuffled = list(requests)
    Random(seed).shuffle(shuffled)
    return itertools.cycle(shuffled)


def raise_file_limit() -> None:
    """Allows many connections, also to the servers that are started afterwards."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 1 << 16), most))


async def connect(port: int, makes: Sequence[Callable[[], _LinkT]]) -> list[_LinkT]:
    """Opens connections that are ready for operations. Raises LostError and OSError."""
    loop = asyncio.get_running_loop()
    links: list[_LinkT] = []
    try:
        for make in makes:
            _, link = await loop.create_connection(make, "127.0.0.1", port)
            links.append(link)
            await asyncio.wait([link.ready, link.lost], return_when="FIRST_COMPLETED")
            if link.lost.done():
                raise LostError(f"the server refused a connection: {link.error}")
    except BaseException:
        await close(links)
        raise
    return links


async def close(links: Sequence[BenchConnection]) -> None:
    """Closes them at once."""
    for link in links:
        link.transport.abort()
    if links:
        await asyncio.wait([link.lost for link in links])


async def drive(
    links: Sequence[BenchConnection],
    outstanding: int,
    window: MeasurementWindow,
    cpu_seconds: Callable[[], float],
) -> WindowResult:
    """Keeps `outstanding` operations running, and returns the measurements of the window.

    All links share one sample, and are closed at the end. Raises LostError if a connection fails,
    and RanDryError if the prepared data runs out.
    """
    try:
        for link, share in zip(links, shares(outstanding, len(links)), strict=True):
            link.begin(share)

        async def pause(seconds: float) -> None:
            await watch(links, seconds)

        return await measure(links[0].sample, window, cpu_seconds, pause)
    finally:
        await close(links)


async def send_all(
    links: Sequence[BenchConnection],
    total: int,
    outstanding: int,
    tell: Callable[[str], None] = lambda _text: None,
) -> None:
    """Waits until the links, whose requests end, have had `total` answers; then closes them.

    Raises LostError when a request is refused.
    """
    sample = links[0].sample
    try:
        for link, share in zip(links, shares(outstanding, len(links)), strict=True):
            link.begin(share)
        while len(sample.latencies) < total:
            if sample.errors:
                raise LostError(f"{sample.errors} requests were refused before the measurement")
            await watch(links, 0.02)
            tell(f"writing data, {len(sample.latencies):,} requests of {total:,}")
    finally:
        await close(links)


def shares(outstanding: int, links: int) -> list[int]:
    """Divides the operations as evenly as possible."""
    least, more = divmod(outstanding, links)
    return [least + (number < more) for number in range(links)]


async def watch(links: Sequence[BenchConnection], seconds: float) -> None:
    """Waits this long, but raises at once if a connection fails."""
    await asyncio.wait(
        [link.lost for link in links], timeout=seconds, return_when="FIRST_COMPLETED"
    )
    for link in links:
        if isinstance(link.error, RanDryError):
            raise RanDryError from link.error
        if link.lost.done():
            raise LostError(f"a server closed a connection: {link.error}") from link.error
