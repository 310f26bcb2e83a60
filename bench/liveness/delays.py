"""Delays for unchanged programs: of the bytes between them, and of their syncs."""

import asyncio
import shutil
import subprocess
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, closing, suppress
from typing import NamedTuple

from cluster.held_ports import HOST
from cluster.util.listening import stop_listening

_CHUNK_BYTES = 1 << 16
_SYNCS = "fsync,fdatasync"


class InjectedDelays(NamedTuple):
    round_trip_ms: int
    sync_ms: int

    @property
    def bound_s(self) -> float:
        """The longest failover that Flo promises."""
        return (1000 + 6 * self.round_trip_ms + 4 * self.sync_ms) / 1000

    def __str__(self) -> str:
        return f"round trip {self.round_trip_ms} ms, sync {self.sync_ms} ms"


def with_slow_syncs(sync_ms: int, *command: str) -> list[str]:
    """The command, with each of its syncs longer by `sync_ms`.

    strace also reaches Go programs, which do not call the C library. With -D the program keeps the
    process id of the command. As on a real disk, a killed process ends only after its sync.
    """
    return [
        *("strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null"),
        *("-e", f"trace={_SYNCS}", "-e", f"inject={_SYNCS}:delay_enter={sync_ms * 1000}"),
        *command,
    ]


def why_no_slow_syncs() -> str | None:
    """Why `with_slow_syncs` does not work here and what to do, or None."""
    if not shutil.which("strace"):
        return "strace, which delays the syncs, is not installed (Debian: apt-get install strace)"
    tried = subprocess.run(
        with_slow_syncs(1, "true"), capture_output=True, text=True, timeout=30, check=False
    )
    if tried.returncode or tried.stderr:
        return (
            "strace cannot delay syncs here. It needs version 5.3 or later, and permission to use"
            f" ptrace: {tried.stderr.strip()}"
        )
    return None


@asynccontextmanager
async def relay(port: int, target_port: int, delay_s: float) -> AsyncGenerator[None]:
    """During the block, connections to `port` lead to `target_port`, and each way takes `delay_s`.

    Unlike the links of `bench.chaos`, it also delays the end of a connection. That is how peers
    learn of a kill, so it is part of a failover.
    """
    connections: set[asyncio.Task[None]] = set()

    async def join(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            answers, target = await asyncio.open_connection(HOST, target_port)
            with closing(target):
                await asyncio.gather(
                    _pass_late(reader, target, delay_s), _pass_late(answers, writer, delay_s)
                )

    def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(join(reader, writer))
        connections.add(task)
        task.add_done_callback(connections.discard)

    server = await asyncio.start_server(accepted, HOST, port)
    try:
        yield
    finally:
        await stop_listening(server)
        for task in connections:
            task.cancel()
        await asyncio.gather(*connections, return_exceptions=True)


async def _pass_late(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float
) -> None:
    """Reads on while bytes are in transit, so that delays do not add up."""
    under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def read() -> None:
        with suppress(OSError):
            while data := await reader.read(_CHUNK_BYTES):
                under_way.put_nowait((time.monotonic() + delay_s, data))
        under_way.put_nowait((time.monotonic() + delay_s, b""))

    async def write() -> None:
        while True:
            due, data = await under_way.get()
            # uvloop's timers may be early, and have steps of a millisecond.
            while (left_s := due - time.monotonic()) > 0:
                await asyncio.sleep(max(left_s, 0.001))
            if not data or writer.is_closing():
                return writer.close()
            writer.write(data)

    await asyncio.gather(read(), write())
