"""Compares the priorities of runs, which their tasks do not carry."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

from flo.exceptions import FloError
from flo.wire.messages.run import RunDetails

_Read: TypeAlias = Callable[[bytes], Awaitable[RunDetails]]
_READ_S = 2.0


async def outranked(read: _Read, runs: Sequence[bytes], rival: bytes) -> set[bytes]:
    """Those of `runs` whose priority is known to be lower than that of `rival`. `runs` are in the
    order of a take, so the last has the lowest."""
    least, last = await asyncio.gather(_priority(read, rival), _priority(read, runs[-1]))
    if least is None or last is None or last >= least:
        return set()
    found = [*await asyncio.gather(*(_priority(read, run) for run in runs[:-1])), last]
    return {run for run, own in zip(runs, found, strict=True) if own is not None and own < least}


async def _priority(read: _Read, run: bytes) -> int | None:
    try:
        async with asyncio.timeout(_READ_S):
            found = await read(run)
    except (FloError, TimeoutError):
        return None
    return None if found.summary is None else found.summary.priority
