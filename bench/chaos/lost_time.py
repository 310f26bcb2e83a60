"""Measures the time for which a busy machine keeps the nodes from running."""

import asyncio
import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from bench.chaos.histories.liveness import Span

_EVERY_S = 0.05


class StallMeter:
    """Of each interval, the longer of two times is lost. One is the longest wait of a thread for a
    processor, in a node or in the harness. The other is how late the harness, which carries the
    links, ends a sleep and a sync of its own on the disk of the nodes."""

    def __init__(self, directory: Path, now: Callable[[], float] = time.monotonic) -> None:
        self.spans = list[Span]()
        """In order, and without overlap."""
        self._file = directory / "sync-probe"
        self._now = now

    async def watch(self, pids: Iterable[int]) -> None:
        """Until it is cancelled."""
        pids = [os.getpid(), *pids]
        before, since = _queued_s(pids), self._now()
        while True:
            await asyncio.sleep(_EVERY_S)
            await asyncio.to_thread(self._sync)
            queued, now = _queued_s(pids), self._now()
            waits_s = (total - before.get(thread, total) for thread, total in queued.items())
            self.add(now - max(0.0, now - since - _EVERY_S, *waits_s), now)
            before, since = queued, now

    def add(self, since: float, to: float) -> None:
        """The kernel counts a wait when it ends, so a span may reach back over earlier ones."""
        while self.spans and self.spans[-1][1] >= since:
            since = min(since, self.spans.pop()[0])
        self.spans.append((since, to))

    def _sync(self) -> None:
        with open(os.open(self._file, os.O_WRONLY | os.O_CREAT), "wb", buffering=0) as file:
            file.write(b"x")
            os.fdatasync(file)


def _queued_s(pids: Iterable[int]) -> dict[str, float]:
    """How long each thread of these processes has been ready to run without running."""
    found: dict[str, float] = {}
    for pid in pids:
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with suppress(OSError), open(f"/proc/{pid}/task/{thread}/schedstat", "rb") as file:
                    found[thread] = int(file.read().split()[1]) / 1e9
    return found
