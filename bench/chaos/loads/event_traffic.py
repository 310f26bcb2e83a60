"""Customers who emit events, start workflows and append records, and the ledger that they watch."""

import asyncio
import json
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from bench.chaos.histories.events import END, LANE_PLACES, Line, lane_of
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.event_app import ARRIVALS, LEDGER, ShopApps
from bench.chaos.loads.run_calls import Call, RetryingCaller, StreamTail
from flo import BadRequestError, ConflictError, FloClient, RunFailedError
from flo.functions.app import Function
from flo.functions.run_types import Emitted, RunInfo
from flo.workflow_types import WorkflowStartOptions

_POLL_S = 0.1
_LANES = 3
_GIVES_UP = 0.5
"""How often an emit without a response is not repeated."""


class PostedLedgerLines:
    """The lines that runs have posted, as far as they were read."""

    def __init__(self) -> None:
        self._tail = StreamTail(LEDGER)
        self.lines: list[Line] = []
        self.books: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.written_at: dict[str, float] = {}
        """When the last line of each book was read."""

    async def follow(self, caller: LoadClient) -> None:
        """Until it is cancelled."""
        while True:
            ended = await caller.ended(self._tail.page(caller.client, block_ms=1000), waits=True)
            self._add(ended.answer or [])
            await asyncio.sleep(_POLL_S)

    async def read(self, caller: LoadClient) -> None:
        """Reads to the end, when `follow` is over."""
        async for page in self._tail.pages(caller):
            self._add(page)

    async def has(self, books: list[str], entry: str) -> None:
        while not all(entry in self.books[book] for book in books):
            await asyncio.sleep(_POLL_S)

    def _add(self, page: list[str]) -> None:
        for record in page:
            book, entry = record.split()
            self.lines.append((book, entry))
            self.books[book][entry] += 1
            self.written_at[book] = time.monotonic()


class SimulatedCustomers:
    """The five kinds of stories, and what their clients were told."""

    def __init__(self, shop: ShopApps, calls: RetryingCaller, rng: Random) -> None:
        self._shop = shop
        self._calls = calls
        self._rng = rng
        self.ledger = PostedLedgerLines()
        self.stories = (self.place, self.pay, self.withdraw, self.approve, self.arrive)
        self.told: defaultdict[str, list[str]] = defaultdict(list)
        """What was acknowledged, by the name of the event, stream or workflow."""
        self.maybe: defaultdict[str, list[str]] = defaultdict(list)

    async def place(self, key: str) -> None:
        """More events than a lane has places; each starts a function in every partition."""
        lane = self._rng.randrange(_LANES)
        async with asyncio.TaskGroup() as group:
            for number in range(LANE_PLACES + 1):
                group.create_task(self._place(f"{lane}/{key}.{number}"))

    async def _place(self, order: str) -> None:
        def emit(client: FloClient) -> Awaitable[Emitted]:
            return client.emit("order.placed", {"id": order, "lane": lane_of(order)}, key=order)

        if self._rng.random() >= _GIVES_UP:
            first, again = await self._calls.insist(emit), await self._calls.insist(emit)
            if not again.existed or (again.id, again.runs) != (first.id, first.runs):
                raise Violation(
                    f"the idempotency key {order} returned {first} at first, but {again} on a retry"
                )
            self.told["order.placed"].append(order)
        elif not await self._once("order.placed", order, emit):
            return
        await self.ledger.has([*self._shop.reactors, END], order)

    async def pay(self, key: str) -> None:
        """Two runs wait for the same event, which comes between two that they must not get."""
        runs = [await self._start(each, key, key) for each in self._shop.collectors]
        for run in runs:
            while not (await self._calls.insist(partial(_status, run))).waits:
                await asyncio.sleep(_POLL_S)
        for order, payment in ((f"{key}x", "other"), (key, "first"), (key, "second")):
            await self._emit("paid", {"order": order, "payment": payment}, f"{key} {payment}")
        for run in runs:
            _expect(f"the wait of {run}", await self._result(run), "first")

    async def withdraw(self, key: str) -> None:
        """An event cancels one of two runs."""
        hold = self._shop.hold
        meant, other = [await self._start(hold, {"id": each}, each) for each in (key, f"{key}x")]
        await self._emit("withdrawn", {"id": key}, key)
        _expect(f"the end of {meant}", await self._result(meant), "cancelled")
        with suppress(ConflictError):  # An earlier attempt has ended the run.
            await self._calls.insist(lambda it: it.runs.get(other).send("release", "released"))
        _expect(f"the end of {other}", await self._result(other), "released")

    async def approve(self, key: str) -> None:
        """A workflow with two actions and a signal, which may come before its step."""
        data, options = json.dumps({"id": key}), WorkflowStartOptions(idempotency_key=key)
        run, again = [
            await self._calls.insist(lambda client: client.workflow.start("order", data, options))
            for _ in range(2)
        ]
        _expect(f"the second start of order {key}", again, run)
        self.told["order"].append(key)
        await asyncio.sleep(self._rng.uniform(0, 0.3))
        with suppress(BadRequestError):  # An earlier attempt has ended the run.
            await self._calls.insist(lambda client: client.workflow.signal(run, "approval", data))
        output = await self._result(run)
        _expect(f"the output of {run}", output, [f"charged {key}", f"shipped {key}"])

    async def arrive(self, key: str) -> None:
        """A record for the stream trigger."""
        data = json.dumps({"id": key})
        if await self._once(ARRIVALS, key, lambda client: client.stream.append(ARRIVALS, data)):
            await self.ledger.has(["arrived"], key)

    async def _start(self, function: Function[Any, Any], value: object, key: str) -> str:
        return (await self._calls.insist(lambda client: client.start(function, value, key=key))).id

    async def _emit(self, name: str, data: dict[str, str], key: str) -> None:
        await self._calls.insist(lambda client: client.emit(name, data, key=key))
        self.told[name].append(key)

    async def _once(self, name: str, key: str, call: Call[object]) -> bool:
        """Whether it was acknowledged."""
        outcome = await self._calls.once(call)
        if outcome is not OpOutcome.FAILED:
            (self.told if outcome is OpOutcome.OK else self.maybe)[name].append(key)
        return outcome is OpOutcome.OK

    async def _result(self, run: str) -> object:
        """The result, or the state of a run that has none."""
        try:
            return await self._calls.wait(lambda client: client.runs.get(run).result(timeout="3s"))
        except RunFailedError as failure:
            state = (await self._calls.insist(partial(_status, run))).state
            return state if state == "cancelled" else f"{state}: {failure}"


async def _status(run: str, client: FloClient) -> RunInfo:
    return await client.runs.get(run).status()


def _expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Violation(f"{what} is {found!r}, expected {wanted!r}")
