"""What the workers and callers of all systems share. It needs only the standard library.

A unit of work returns its input, a *ticket* with the time of its start. When the server has stored
that result, the worker sends it to the caller as a datagram. So the caller of a job keeps a number
of them outstanding without asking the server, which would turn the job into a call.
"""

import asyncio
import json
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, TypeVar

_H = TypeVar("_H")

STEPS = 5
SLEEP_S = 0.001
TICKET_BYTES = 128
OUTSTANDING_MAX = 256
"""So many datagrams fit in the buffer of a socket."""
PATIENCE_S = 60.0
READY = "the program is ready"
OUTCOME_FILE = "outcome.json"


class ProgramArguments(NamedTuple):
    """The argument of a program, as JSON."""

    role: str
    """`worker` or `caller`."""
    address: str
    workload: str
    tuning: dict[str, str]
    outstanding: int = 0
    port: int = 0
    """Where the caller receives tickets."""
    name: str = ""


def assignment() -> ProgramArguments:
    """That of this process."""
    return ProgramArguments(*json.loads(sys.argv[1]))


def say_ready() -> None:
    # Celery replaces sys.stdout.
    print(READY, file=sys.__stdout__, flush=True)


def new_ticket() -> str:
    return str(time.monotonic()).ljust(TICKET_BYTES)


def notifier(port: int) -> Callable[[str], object]:
    """A worker's function that sends a ticket back."""
    sender = socket.socket(type=socket.SOCK_DGRAM)
    return lambda ticket: sender.sendto(ticket.encode(), ("127.0.0.1", port))


class CompletionCounter:
    """The completed units of a caller, which starts new ones until SIGTERM."""

    def __init__(self, given: ProgramArguments) -> None:
        self.goes_on = True
        self._given = given
        self._spans: list[tuple[float, float]] = []
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        self.socket.settimeout(PATIENCE_S)
        self.socket.bind(("127.0.0.1", given.port))
        signal.signal(signal.SIGTERM, self._stop)

    def _stop(self, *_signal: object) -> None:
        self.goes_on = False

    def add(self, ticket: str | bytes) -> None:
        if not self._spans:
            say_ready()
        self._spans.append((float(ticket), time.monotonic()))

    def receive(self, _handle: object) -> bytes:
        """Waits for the ticket of any unit."""
        return self.socket.recv(TICKET_BYTES)

    def drive(self, start: Callable[[str], _H], wait: Callable[[_H], str | bytes]) -> None:
        """Runs a blocking client. Each thread keeps its share of the units outstanding."""
        outstanding = self._given.outstanding
        threads = min(outstanding, int(self._given.tuning["caller_threads"]))

        def loop(number: int) -> None:
            handles = deque(start(new_ticket()) for _ in range(number, outstanding, threads))
            while handles:
                self.add(wait(handles.popleft()))
                if self.goes_on:
                    handles.append(start(new_ticket()))

        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(loop, range(threads)))

    async def drive_async(self, unit: Callable[[str], Awaitable[str | bytes]]) -> None:
        """Runs an asyncio client. `unit` starts one, and returns the ticket of a completed one."""

        async def lane() -> None:
            while self.goes_on:
                self.add(await unit(new_ticket()))

        await asyncio.gather(*(lane() for _ in range(self._given.outstanding)))

    def save(self, stored: float | None = None) -> None:
        """Writes start and end of each unit, and the server's count of completed ones. That is not
        needed if each ticket was the server's response."""
        stored = len(self._spans) if stored is None else stored
        Path(OUTCOME_FILE).write_text(json.dumps({"spans": self._spans, "stored": stored}))
