"""How the customers of `DurableRunLoad` and `EventLoad` call, read streams, and come to an end."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from itertools import count
from random import Random
from typing import TypeVar, cast

from bench.chaos.histories.operations import OpOutcome
from bench.chaos.loads.callers import LoadClient
from bench.chaos.waiting import EXPECTED, PATIENCE_S
from flo import FloClient, StreamID, StreamReadOptions

AGAIN_S = 0.05
OVERDUE_S = 5 * PATIENCE_S
"""While faults follow each other, a story may have to wait for several leases in turn."""
_PAGE = 1000

T = TypeVar("T")
Call = Callable[[FloClient], Awaitable[T]]
Story = Callable[[str], Awaitable[None]]


class RetryingCaller:
    """Each attempt goes through any of the clients."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self.callers: list[LoadClient] = []
        self.unanswered = 0

    @property
    def patient(self) -> LoadClient:
        """The one that reaches every node."""
        return self.callers[0]

    async def once(self, call: Call[object]) -> OpOutcome:
        caller = self._rng.choice(self.callers)
        outcome = (await caller.ended(call(caller.client))).outcome
        self.unanswered += outcome is not OpOutcome.OK
        return outcome

    async def insist(self, call: Call[T]) -> T:
        """Repeats it until it is answered."""
        while True:
            caller = self._rng.choice(self.callers)
            ended = await caller.ended(call(caller.client))
            if ended.outcome is OpOutcome.OK:
                return cast(T, ended.answer)
            self.unanswered += 1
            await asyncio.sleep(AGAIN_S)

    async def wait(self, call: Call[T]) -> T:
        """The same for a call that waits for a run, whose time-out is no failure."""
        while True:
            caller = self._rng.choice(self.callers)
            with suppress(*EXPECTED):
                answer = await call(caller.client)
                caller.note(None)
                return answer
            await asyncio.sleep(AGAIN_S)


class StreamTail:
    """A stream, as far as it was read."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._next = StreamID()

    async def page(self, client: FloClient, block_ms: int | None = None) -> list[str]:
        """The next records."""
        options = StreamReadOptions(start=self._next, count=_PAGE, block_ms=block_ms)
        records = (await client.stream.read(self._name, options)).records
        if records:
            self._next = records[-1].id.next()
        return [each.payload.decode() for each in records]

    async def pages(self, caller: LoadClient) -> AsyncIterator[list[str]]:
        """All further records."""
        while page := await caller.insist(self.page):
            yield page


class ScenarioRunner:
    """A story ends only when all that it has caused has happened, so a loss stops its customer."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._numbers = count()
        self._open: dict[str, float] = {}
        """Since when, the oldest first."""
        self._closing = asyncio.Event()
        self.ended: Counter[str] = Counter()
        self.longest_s = 0.0

    async def tell(self, story: Story, pause_s: float) -> None:
        """One customer, who rests for about `pause_s` between two stories."""
        while not self._closing.is_set():
            key = str(next(self._numbers))
            name = f"{story.__name__} {key}"
            self._open[name] = time.monotonic()
            await story(key)
            self.longest_s = max(self.longest_s, time.monotonic() - self._open.pop(name))
            self.ended[story.__name__] += 1
            with suppress(TimeoutError):
                await asyncio.wait_for(self._closing.wait(), self._rng.uniform(0, 2 * pause_s))

    def check_going(self) -> None:
        """Raises AssertionError, so that a long run does not continue for an hour after a loss."""
        late = [name for name, since in self._open.items() if time.monotonic() > since + OVERDUE_S]
        assert not late, f"these client scenarios did not finish within {OVERDUE_S:.0f} s: {late}"

    async def close(self) -> None:
        """Begins no further story, and waits for the open ones. Raises AssertionError."""
        self._closing.set()
        until = time.monotonic() + PATIENCE_S
        while self._open:
            assert time.monotonic() < until, (
                f"these client scenarios did not finish: {list(self._open)}"
            )
            await asyncio.sleep(AGAIN_S)
