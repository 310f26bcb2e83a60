"""Writes at a fixed rate to every Raft group, whether or not the earlier ones are answered."""

import asyncio
import itertools
import time
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from bench.liveness.systems import SystemAdapter

WRITE_LIMIT_S = 10.0


class FinishedWrite(NamedTuple):
    """One that has ended."""

    group: int
    begun: float
    ended: float
    is_acknowledged: bool


@asynccontextmanager
async def writing(
    system: SystemAdapter, nodes: Sequence[int], every_s: float
) -> AsyncGenerator[list[FinishedWrite]]:
    """Writes through these nodes in turn during the block. The list grows as writes end."""
    writes: list[FinishedWrite] = []

    async def write(node: int, group: int) -> None:
        begun = time.monotonic()
        try:
            async with asyncio.timeout(WRITE_LIMIT_S):
                await system.write(node, group)
        except OSError:
            writes.append(FinishedWrite(group, begun, time.monotonic(), is_acknowledged=False))
        else:
            writes.append(FinishedWrite(group, begun, time.monotonic(), is_acknowledged=True))

    async def pace() -> None:
        async with asyncio.TaskGroup() as tasks:
            for turn in itertools.count():
                for group in range(system.groups):
                    tasks.create_task(write(nodes[(turn + group) % len(nodes)], group))
                await asyncio.sleep(every_s)

    pacing = asyncio.create_task(pace())
    try:
        yield writes
    finally:
        pacing.cancel()
        await asyncio.wait([pacing])
        if not pacing.cancelled():
            pacing.result()


def all_written_at(writes: Sequence[FinishedWrite], groups: int) -> float | None:
    """When the last group acknowledged its first write; None if one has not."""
    first: dict[int, float] = {}
    for write in writes:
        if write.is_acknowledged:
            first.setdefault(write.group, write.ended)
    return max(first.values()) if len(first) == groups else None
