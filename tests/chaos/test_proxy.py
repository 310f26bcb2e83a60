"""The links of the chaos runs do what is said of them."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress

from bench.chaos.proofs import until
from bench.chaos.proxy import LinkDelay, LinkDirection, ProxyLink


class Echo:
    """Sends back in capitals what it reads."""

    def __init__(self) -> None:
        self.heard = b""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(100):
                self.heard += data
                writer.write(data.upper())
        writer.close()


@asynccontextmanager
async def linked_echo() -> AsyncGenerator[tuple[ProxyLink, Echo]]:
    echo = Echo()
    server = await asyncio.start_server(echo.serve, "127.0.0.1", 0)
    link = ProxyLink(server.sockets[0].getsockname()[1])
    await link.open()
    try:
        yield link, echo
    finally:
        await link.close()
        server.close()
        await server.wait_closed()


async def until_held(link: ProxyLink) -> None:
    await until("bytes are held", lambda: link.forward.held + link.backward.held > 0)


async def test_a_cut_holds_what_is_sent_and_lets_it_go_when_healed() -> None:
    async with linked_echo() as (link, echo):
        reader, writer = await asyncio.open_connection("127.0.0.1", link.port)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"ONE"
        link.forward.cut()
        writer.write(b"two")
        await until_held(link)
        assert (link.forward.passed, link.forward.held) == (3, 3)
        assert echo.heard == b"one"
        link.forward.heal()
        assert await reader.readexactly(3) == b"TWO"
        writer.close()
        await writer.wait_closed()


async def test_a_link_closes_after_the_end_of_a_loop_has_cancelled_its_tasks():
    async with asyncio.timeout(20), linked_echo() as (link, _):
        reader, writer = await asyncio.open_connection("127.0.0.1", link.port)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"ONE"
        for task in asyncio.all_tasks():
            if task.get_coro().__qualname__.startswith("ProxyLink."):
                task.cancel()
        assert await reader.read() == b""
        writer.close()
    assert str(link).startswith("0 connections")


async def test_a_cut_of_the_way_back_lets_the_way_there_pass() -> None:
    async with linked_echo() as (link, echo):
        link.backward.cut()
        reader, writer = await asyncio.open_connection("127.0.0.1", link.port)
        writer.write(b"one")
        await until_held(link)
        assert echo.heard == b"one"
        assert link.forward.held == 0
        link.backward.heal()
        assert await reader.readexactly(3) == b"ONE"
        writer.close()
        await writer.wait_closed()


async def test_a_refusal_ends_connections_and_turns_others_away() -> None:
    async with linked_echo() as (link, _):
        old, old_writer = await asyncio.open_connection("127.0.0.1", link.port)
        old_writer.write(b"one")
        assert await old.readexactly(3) == b"ONE"
        link.refuse()
        assert await ended(old)
        new, new_writer = await asyncio.open_connection("127.0.0.1", link.port)
        assert await ended(new)
        assert link.refused == 2
        for writer in (old_writer, new_writer):
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()
        link.accept()
        again, writer = await asyncio.open_connection("127.0.0.1", link.port)
        writer.write(b"two")
        assert await again.readexactly(3) == b"TWO"
        writer.close()
        await writer.wait_closed()


async def test_a_slow_way_delivers_late_and_in_order() -> None:
    now = asyncio.get_running_loop().time
    sent = [b"%d," % number for number in range(20)]
    async with linked_echo() as (link, _):
        link.forward.slowness = LinkDelay(0.05, jitter_s=0.05)
        reader, writer = await asyncio.open_connection("127.0.0.1", link.port)
        for each in sent:
            last = now()
            writer.write(each)
            await asyncio.sleep(0.001)
        assert await reader.readexactly(len(b"".join(sent))) == b"".join(sent)
        assert now() - last >= 0.05
        assert (link.forward.delayed, link.backward.delayed) == (len(b"".join(sent)), 0)
        writer.close()
        await writer.wait_closed()


async def test_a_slow_way_reads_on_while_bytes_are_under_way_and_a_cut_holds_them() -> None:
    class Counting(LinkDirection):
        taken = 0

        def due(self, count: int, now: float) -> float:
            self.taken += count
            return super().due(count, now)

    async with linked_echo() as (link, echo):
        way = link.forward = Counting()
        way.slowness = LinkDelay(3600)
        reader, writer = await asyncio.open_connection("127.0.0.1", link.port)
        for count in (1, 2):
            writer.write(b"a")
            await until("the link reads", lambda count=count: way.taken == count)
        way.cut()
        way.slowness = None
        writer.write(b"b")
        await until_held(link)
        assert echo.heard == b""
        way.heal()
        assert await reader.readexactly(3) == b"AAB"
        writer.close()
        await writer.wait_closed()


def test_bandwidth_adds_up_and_delay_does_not() -> None:
    way = LinkDirection()
    way.slowness = LinkDelay(10.0, bytes_per_s=100)
    assert [way.due(100, now) for now in (0.0, 0.0, 5.0)] == [11.0, 12.0, 16.0]


async def ended(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read() == b""
    except OSError:
        return True
