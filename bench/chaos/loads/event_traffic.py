"""Customers who emit events, start workflows and append records, and the ledger that they watch."""

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random
from typing import Any, TypeVar

from bench.chaos.clocks import Clocks
from bench.chaos.histories.events import END, LANE_PLACES, Line, lane_of
from bench.chaos.histories.explain import Violation
from bench.chaos.loads.event_app import (
    ARRIVALS,
    INTERVAL_MS,
    LEDGER,
    REACTORS,
    SCHEDULED,
    collect,
    hold,
)
from bench.chaos.waiting import EXPECTED, eventually
from flo import (
    BadRequestError,
    ConflictError,
    FloClient,
    RunFailedError,
    StreamID,
    StreamReadOptions,
)
from flo.functions._schedules import run_of_slot
from flo.wire.run_ids import format_id
from flo.workflow_types import WorkflowStartOptions

_POLL_S = 0.05
_LANES = 3
_GIVES_UP = 0.5
"""How often an emit without an answer is not repeated."""

T = TypeVar("T")


class Ledger:
    """The lines that runs have posted, as far as they were read."""

    def __init__(self, client: FloClient) -> None:
        self._client = client
        self._next = StreamID()
        self.lines: list[Line] = []
        self.books: defaultdict[str, Counter[str]] = defaultdict(Counter)

    async def read(self, block_ms: int | None = None) -> bool:
        """Whether there were further lines."""
        options = StreamReadOptions(start=self._next, count=1000, block_ms=block_ms)
        records = (await self._client.stream.read(LEDGER, options)).records
        for record in records:
            book, entry = record.payload.decode().split()
            self.lines.append((book, entry))
            self.books[book][entry] += 1
            self._next = record.id.next()
        return bool(records)

    async def follow(self) -> None:
        while True:
            with suppress(*EXPECTED):
                await self.read(block_ms=500)
            await asyncio.sleep(_POLL_S)

    async def has(self, books: list[str], entry: str) -> None:
        while not all(entry in self.books[book] for book in books):
            await asyncio.sleep(_POLL_S)

    def slots(self, function: str, from_ms: int, to_ms: int) -> dict[str, int]:
        """The slots of a schedule after a time, by the ids that their runs have."""
        gateway, first_ms = self._client.runs._gateway, (from_ms // INTERVAL_MS + 1) * INTERVAL_MS
        return {
            format_id(run_of_slot(gateway, function.encode(), slot_ms)): slot_ms
            for slot_ms in range(first_ms, to_ms + 1, INTERVAL_MS)
        }


class Customers:
    """Each goes through one kind of story again and again. A story ends only when all that it has
    caused has happened, so something that is lost stops its customer."""

    def __init__(self, clients: list[FloClient], clocks: Clocks, rng: Random) -> None:
        self._clients = clients
        self._clocks = clocks
        self._rng = rng
        self._numbers = count()
        self.ledger = Ledger(clients[0])
        self.stories = (self.place, self.pay, self.withdraw, self.approve, self.arrive)
        self.ended: Counter[str] = Counter()
        self.open: set[str] = set()
        self.told: defaultdict[str, list[str]] = defaultdict(list)
        """What was acknowledged, by the name of the event, stream or workflow."""
        self.maybe: defaultdict[str, list[str]] = defaultdict(list)
        self.unanswered = 0
        self.is_closing = False

    @property
    def total(self) -> int:
        return self.ended.total()

    async def more(self) -> None:
        """Returns when each kind of story has ended again, and each schedule ran a later slot."""
        before, since_ms = self.ended.copy(), self._clocks.now_ms()

        def waited_for() -> list[str]:
            names = [each.__name__ for each in self.stories]
            return [name for name in names if self.ended[name] == before[name]] + [
                name
                for name in SCHEDULED
                if self.ledger.books[name]
                .keys()
                .isdisjoint(self.ledger.slots(name, since_ms, self._clocks.now_ms()))
            ]

        async def has_all() -> bool:
            return not waited_for()

        try:
            await eventually("stories and schedules go on", has_all)
        except AssertionError:
            raise Violation(f"{waited_for()} do not go on; open: {sorted(self.open)}") from None

    async def work(self, story: Callable[[str], Awaitable[None]]) -> None:
        while not self.is_closing:
            key = str(next(self._numbers))
            self.open.add(f"{story.__name__} {key}")
            await story(key)
            self.open.remove(f"{story.__name__} {key}")
            self.ended[story.__name__] += 1
            await asyncio.sleep(self._rng.uniform(0, 0.3))

    async def place(self, key: str) -> None:
        """More events than a lane has places; each starts a function in every partition."""
        lane = self._rng.randrange(_LANES)
        orders = [f"{lane}/{key}.{number}" for number in range(LANE_PLACES + 1)]
        await asyncio.gather(*map(self._place, orders))

    async def _place(self, order: str) -> None:
        def emit(client: FloClient) -> Awaitable[Any]:
            return client.emit("order.placed", {"id": order, "lane": lane_of(order)}, key=order)

        if self._rng.random() >= _GIVES_UP:
            first, again = await self._insist(emit), await self._insist(emit)
            if not again.existed or (again.id, again.runs) != (first.id, first.runs):
                raise Violation(f"the key {order} gave {first}, and then {again}")
            self.told["order.placed"].append(order)
        elif not await self._once("order.placed", order, emit):
            return
        await self.ledger.has([*REACTORS, END], order)

    async def pay(self, key: str) -> None:
        """Two runs wait for the same event, which comes between two that they must not get."""
        runs = [await self._start(collect, key, f"{key}{each}") for each in "ab"]
        for run in runs:
            while not (await self._insist(partial(_status, run))).waits:
                await asyncio.sleep(_POLL_S)
        for order, payment in ((f"{key}x", "other"), (key, "first"), (key, "second")):
            await self._emit("paid", {"order": order, "payment": payment}, f"{key} {payment}")
        for run in runs:
            _expect(f"the wait of {run}", await self._insist(partial(_result, run)), "first")

    async def withdraw(self, key: str) -> None:
        """An event cancels one of two runs."""
        meant, other = [await self._start(hold, {"id": each}, each) for each in (key, f"{key}x")]
        await self._emit("withdrawn", {"id": key}, key)
        _expect(f"the end of {meant}", await self._insist(partial(_result, meant)), "cancelled")
        with suppress(ConflictError):  # An earlier try has ended the run.
            await self._insist(lambda client: client.runs.get(other).send("release", "released"))
        _expect(f"the end of {other}", await self._insist(partial(_result, other)), "released")

    async def approve(self, key: str) -> None:
        """A workflow with two actions and a signal, which may come before its step."""
        data, options = json.dumps({"id": key}), WorkflowStartOptions(idempotency_key=key)
        run, again = [
            await self._insist(lambda client: client.workflow.start("order", data, options))
            for _ in range(2)
        ]
        _expect(f"the second start of order {key}", again, run)
        self.told["order"].append(key)
        await asyncio.sleep(self._rng.uniform(0, 0.3))
        with suppress(BadRequestError):  # An earlier try has ended the run.
            await self._insist(lambda client: client.workflow.signal(run, "approval", data))
        output = await self._insist(partial(_result, run))
        _expect(f"the output of {run}", output, [f"charged {key}", f"shipped {key}"])

    async def arrive(self, key: str) -> None:
        """A record for the stream trigger."""
        data = json.dumps({"id": key})
        if await self._once(ARRIVALS, key, lambda client: client.stream.append(ARRIVALS, data)):
            await self.ledger.has(["arrived"], key)

    async def _start(self, function: Any, value: object, key: str) -> str:
        return (await self._insist(lambda client: client.start(function, value, key=key))).id

    async def _emit(self, name: str, data: dict[str, str], key: str) -> None:
        await self._insist(lambda client: client.emit(name, data, key=key))
        self.told[name].append(key)

    async def _once(self, name: str, key: str, call: Callable[[FloClient], Awaitable[T]]) -> bool:
        """Whether it was acknowledged."""
        try:
            await call(self._rng.choice(self._clients))
        except EXPECTED as error:
            self.unanswered += 1
            if error.outcome == "unknown":
                self.maybe[name].append(key)
            return False
        self.told[name].append(key)
        return True

    async def _insist(self, call: Callable[[FloClient], Awaitable[T]]) -> T:
        while True:
            try:
                return await call(self._rng.choice(self._clients))
            except EXPECTED:
                self.unanswered += 1
            await asyncio.sleep(_POLL_S)


async def _status(run: str, client: FloClient) -> Any:
    return await client.runs.get(run).status()


async def _result(run: str, client: FloClient) -> Any:
    """The result, or the state of a run that has none."""
    try:
        return await client.runs.get(run).result(timeout="3s")
    except RunFailedError as failure:
        state = (await _status(run, client)).state
        return state if state == "cancelled" else f"{state}: {failure}"


def _expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Violation(f"{what} is {found!r}, and not {wanted!r}")
