"""The clients that a load calls through, and what became of each call."""

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Generic, NamedTuple, TypeVar

from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.histories.deliveries import NEVER_ANSWERED
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.meter import ThroughputMeter
from bench.chaos.waiting import EXPECTED, PATIENCE_S
from flo import FloClient

PATIENT_MS, CALL_MS, HASTY_MS = 30_000, 5_000, 200
"""Time-outs: the first outlasts every fault, the last is often left without a response."""

_AGAIN_S = 0.05

_T = TypeVar("_T")


class CallOutcome(NamedTuple, Generic[_T]):
    """What became of a call."""

    start: float
    end: float
    outcome: OpOutcome
    answer: _T | None


def _as_asked(start: float) -> float:
    return start


class LoadClient(NamedTuple):
    """One client."""

    client: FloClient
    earliest: Callable[[float], float] = _as_asked
    """The earliest moment at which a call may have reached a node: from its start, at its end."""
    meter: ThroughputMeter | None = None
    load: str = ""
    """The name under which the meter counts its calls."""

    async def ended(self, call: Awaitable[_T], *, waits: bool = False) -> CallOutcome[_T]:
        """Waits for a call, and tells the meter; that of a call which `waits` is no latency.

        One that may still take effect later never ends. Raises what no fault explains.
        """
        start = time.monotonic()
        try:
            answer = await call
        except EXPECTED as error:
            self.note(start, is_ok=False)
            start = self.earliest(start)
            if error.outcome == "unknown":
                return CallOutcome(start, NEVER_ANSWERED, OpOutcome.UNKNOWN, None)
            return CallOutcome(start, time.monotonic(), OpOutcome.FAILED, None)
        self.note(None if waits else start)
        return CallOutcome(self.earliest(start), time.monotonic(), OpOutcome.OK, answer)

    async def insist(self, call: Callable[[FloClient], Awaitable[_T]]) -> _T:
        """Repeats a call until it is answered. Raises its last error after a minute."""
        return await _insist(partial(call, self.client))

    def note(self, start: float | None, *, is_ok: bool = True) -> None:
        """Tells the meter of a call that has not gone through `ended`."""
        if self.meter is not None:
            self.meter.note(self.load, start, is_ok=is_ok)


@asynccontextmanager
async def open_callers(
    subject: ClusterUnderTest, meter: ThroughputMeter | None = None, load: str = ""
) -> AsyncGenerator[list[LoadClient]]:
    """A patient one, a hasty one, and one for each entrance, which reaches that one alone."""
    reach = subject.reach
    callers = [
        LoadClient(reach.client(ms), _as_asked, meter, load) for ms in (PATIENT_MS, HASTY_MS)
    ]
    for node, entrance in enumerate(reach.entrances, 1):
        client = reach.client(CALL_MS, only=entrance)
        callers.append(LoadClient(client, partial(_earliest, subject, node), meter, load))
    async with AsyncExitStack() as stack:
        for caller in callers:
            # A loaded machine may take longer to connect than the hasty one waits.
            await _insist(partial(stack.enter_async_context, caller.client))
        yield callers


def _earliest(subject: ClusterUnderTest, node: int, start: float) -> float:
    """The entrance of a node that was removed leads to another."""
    return subject.earliest(node, start) if node in subject.nodes else start


async def _insist(call: Callable[[], Awaitable[_T]]) -> _T:
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return await call()
        except EXPECTED:
            if time.monotonic() > until:
                raise
        await asyncio.sleep(_AGAIN_S)
