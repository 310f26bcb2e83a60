"""Customers with the clients of Ironflow's SDK. Each call goes to any node."""

import asyncio
import json
import time
from base64 import b64decode
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from random import Random
from typing import Any

from ironflow import AsyncIronflowRPC, IronflowClient, IronflowError, PreconditionFailedError
from ironflow.rpc import v1

from bench.chaos.histories.explain import Violation
from tests.chaos.ironflow_app import PAID, PLACED, TOPIC, WAITS
from tests.chaos.ironflow_ledger import Ledger
from tests.histories.ironflow import MODES, Order, Run, Swap
from tests.ironflow.kit import ENDS, plain, request
from tests.support import waiting

PATIENCE_S = 240.0
"""Twice the longest lease, which a job gets from an engine that has not seen two heartbeats."""
_CALL_S = 10
_PAUSE_S = 0.2
_NAME = "counter"
_OUTAGES = ("unavailable", "deadline_exceeded", "canceled", "resource_exhausted", "NETWORK_ERROR")


async def until(what: str, condition: Callable[[], object]) -> None:
    await waiting.until(condition, what, timeout_s=PATIENCE_S, pause_s=0.05)


def raise_if_cancelled() -> None:
    """The SDK turns a cancellation into an error. On Python 3.11, its `asyncio.wait_for` drops one
    that comes together with the response."""
    if (task := asyncio.current_task()) and task.cancelling():
        raise asyncio.CancelledError


class Calls:
    """The clients of all nodes."""

    def __init__(self, urls: Sequence[str], rng: Random) -> None:
        self.rpcs = [AsyncIronflowRPC(url, timeout=_CALL_S) for url in urls]
        self.clients = [IronflowClient(url, timeout=_CALL_S, max_attempts=1) for url in urls]
        self.rng = rng
        self.failed: Counter[str] = Counter()

    async def aclose(self) -> None:
        for each in self.rpcs:
            await each.aclose()

    async def insist(self, call: Callable[[], Awaitable[Any]]) -> Any:
        """Repeats until there is a response. Raises an error that no outage explains."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                response = await call()
                raise_if_cancelled()
                return response
            except IronflowError as error:
                self.excuse(error)
                if time.monotonic() > deadline:
                    raise
            await asyncio.sleep(_PAUSE_S)

    def excuse(self, error: IronflowError) -> None:
        raise_if_cancelled()
        if (error.code or error.status_code) and error.code not in _OUTAGES:
            raise error
        self.failed[error.code or "no connection"] += 1

    async def rpc(self, call: Callable[[AsyncIronflowRPC], Awaitable[Any]]) -> Any:
        return await self.insist(lambda: call(self.rng.choice(self.rpcs)))

    async def once(self, call: Callable[[IronflowClient], Any]) -> Any:
        return await asyncio.to_thread(call, self.rng.choice(self.clients))

    async def rest(self, call: Callable[[IronflowClient], Any]) -> Any:
        return await self.insist(lambda: self.once(call))


class Tally:
    """A count for each writer in one value of a bucket, raised by compare-and-swap, and watched."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        self.swaps: list[Swap] = []
        self.watches: list[list[tuple[int, int]]] = []
        self.is_closing = False

    def create(self, client: IronflowClient) -> None:
        """May be repeated, and an earlier attempt may take effect late."""
        try:
            client.kv_buckets({"name": _NAME})
        except IronflowError as error:
            if error.status_code != 409:
                raise
        with suppress(PreconditionFailedError):
            client.kv_update_buckets_keys(_NAME, _NAME, {}, if_none_match="*")

    def read(self, client: IronflowClient) -> tuple[dict[str, int], int]:
        entry = client.kv_get_buckets_keys(_NAME, _NAME)
        return json.loads(b64decode(entry["value"])), entry["revision"]

    def swap(self, client: IronflowClient, counts: dict, change: dict, revision: int) -> int:
        value = counts | change
        return client.kv_update_buckets_keys(_NAME, _NAME, value, if_match=str(revision))[
            "revision"
        ]

    async def changes(self, client: IronflowClient) -> AsyncIterator[tuple[dict[str, int], int]]:
        async with aclosing(client.watch_kv(_NAME)) as watch:
            async for each in watch:
                yield json.loads(each.value), each.revision

    async def write(self, writer: str) -> None:
        count = 0
        while not self.is_closing:
            self.swaps.append(await self._raise_from(writer, count))
            count += 1
            await asyncio.sleep(self._calls.rng.uniform(0, 2 * _PAUSE_S))

    async def _raise_from(self, writer: str, count: int) -> Swap:
        """Each attempt names the revision that it has read, so at most one takes effect."""
        is_open = False
        while True:
            counts, revision = await self._calls.rest(self.read)
            if is_open and counts.get(writer) == count + 1:
                return Swap(writer, counts[f"@{writer}"], None)
            if counts.get(writer, 0) != count:
                raise Violation(f"{writer} has made {count} swaps, and reads {counts}")
            total = total_of(counts) + 1
            change = {writer: count + 1, f"@{writer}": total}
            try:
                client = self._calls.rng.choice(self._calls.clients)
                made = await asyncio.to_thread(self.swap, client, counts, change, revision)
                return Swap(writer, total, made)
            except PreconditionFailedError:
                continue
            except IronflowError as error:
                self._calls.excuse(error)
                is_open = True

    async def watch(self, client: IronflowClient) -> None:
        while True:
            seen: list[tuple[int, int]] = []
            try:
                async with aclosing(self.changes(client)) as changes:
                    async for counts, revision in changes:
                        if not seen:
                            self.watches.append(seen)
                        seen.append((total_of(counts), revision))
            except IronflowError as error:
                self._calls.excuse(error)
            await asyncio.sleep(_PAUSE_S)

    def is_seen_by(self, watchers: int) -> bool:
        return sum(seen[-1][0] == len(self.swaps) for seen in self.watches) >= watchers


class ConfigTally(Tally):
    """The same in a config document. A patch has only the fields of its writer."""

    def create(self, client: IronflowClient) -> None:
        with suppress(PreconditionFailedError):
            client.config_create(_NAME, {"nobody": 0}, if_none_match="*")

    def read(self, client: IronflowClient) -> tuple[dict[str, int], int]:
        found = client.config_get(_NAME)
        return found["data"], found["revision"]

    def swap(self, client: IronflowClient, counts: dict, change: dict, revision: int) -> int:
        return client.config_patch(_NAME, change, if_match=str(revision))["revision"]

    async def changes(self, client: IronflowClient) -> AsyncIterator[tuple[dict[str, int], int]]:
        async with aclosing(client.watch_config(_NAME)) as watch:
            async for each in watch:
                yield each.data, each.revision


def counts_in(value: dict[str, int]) -> dict[str, int]:
    """Beside its count each writer leaves the total that it has made, under `@` and its name."""
    return {name: count for name, count in value.items() if not name.startswith("@")}


def total_of(value: dict[str, int]) -> int:
    return sum(counts_in(value).values())


class Clerk:
    """Emits events, and reads runs."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls

    async def _emit(self, event: str, key: str, data: dict[str, str]) -> Any:
        given = request(v1.TriggerRequest, event=event, data=data, idempotency_key=key)
        return await self._calls.rpc(lambda rpc: rpc.events.emit(given))

    async def _run(self, run: str) -> dict[str, Any]:
        """A run arrives in its partition after its event; an outage may come between."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                return plain(await self._calls.rpc(lambda c: c.runs.get(v1.GetRunRequest(id=run))))
            except IronflowError as error:
                if error.code != "not_found" or time.monotonic() > deadline:
                    raise
                self._calls.failed["not there yet"] += 1

    async def _steps(self, run: str) -> list[dict[str, Any]]:
        given = v1.GetRunStepsRequest(run_id=run)
        return plain(await self._calls.rpc(lambda c: c.runs.get_steps(given))).get("steps", [])

    async def _waits(self, run: str, name: str) -> None:
        deadline = time.monotonic() + 2 * PATIENCE_S
        while True:
            steps = await self._steps(run)
            if found := [each for each in steps if each["stepId"] == f"{run}:{name}:0"]:
                if found[0]["status"] != "waiting":
                    raise Violation(f"a wait has ended before its event: {found}")
                return
            assert time.monotonic() < deadline, (
                f"no wait for {name}: {await self._run(run)} {steps}"
            )
            await asyncio.sleep(2 * _PAUSE_S)

    async def _listed(self, **fields: object) -> list[dict[str, Any]]:
        found, cursor = [], ""
        while True:
            given = request(v1.ListRunsRequest, limit=100, cursor=cursor, **fields)
            page = plain(await self._calls.rpc(lambda rpc, given=given: rpc.runs.list(given)))
            found += page.get("runs", [])
            if not (cursor := page.get("nextCursor")):
                return found

    async def ended_runs(self, has_posts: Callable[[], Awaitable[bool]]) -> list[Run]:
        """All runs, when none is left to start or to end."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            is_quiet, runs = not await has_posts(), await self._listed()
            left = [each for each in runs if each["status"] not in ENDS]
            if is_quiet and not left and not await has_posts() and runs == await self._listed():
                return [await self._whole(each) for each in runs]
            assert time.monotonic() < deadline, f"these runs do not end: {left}"
            await asyncio.sleep(1)

    async def _whole(self, run: dict[str, Any]) -> Run:
        steps = [
            (each["stepId"].partition(":")[2], each.get("output"))
            for each in await self._steps(run["id"])
            if each["status"] == "completed"
        ]
        outcome = run["error"]["message"] if "error" in run else run.get("output")
        return Run(run["id"], run["functionId"], run["input"], run["status"], outcome, steps)


class Customers(Clerk):
    """Place orders, and pay twice for each."""

    def __init__(self, calls: Calls, ledger: Ledger) -> None:
        super().__init__(calls)
        self._ledger = ledger
        self.tallies = {"bucket": Tally(calls), "config": ConfigTally(calls)}
        self.orders: dict[str, Order] = {}
        self.open: set[str] = set()
        self.is_closing = False
        self._placed = 0

    async def more(self) -> None:
        swaps = {each: len(each.swaps) for each in self.tallies.values()}
        await until("swaps go on", lambda: all(len(t.swaps) > n + 1 for t, n in swaps.items()))
        known = len(self._ledger.read())
        await until(
            "steps go on", lambda: any(each.kind == "body" for each in self._ledger.read()[known:])
        )

    async def keep_ordering(self, group: asyncio.TaskGroup, open_max: int, pause_s: float) -> None:
        """Orders that wait for a lease to end hold up no others."""
        while not self.is_closing:
            if len(self.open) < open_max:
                group.create_task(self.order(self.new_key()))
            await asyncio.sleep(pause_s)

    def new_key(self) -> str:
        self._placed += 1
        self.open.add(key := f"order-{self._placed}")
        return key

    async def order(self, key: str, **data: str) -> None:
        placed = await self._emit(PLACED, key, {"key": key, **data})
        payments: list[str] = []
        self.orders[key] = Order(placed.run_ids, payments)
        if len(placed.run_ids) != 2 * len(MODES):
            raise Violation(f"{key} has started {placed.run_ids}")
        runs = [await self._run(each) for each in placed.run_ids]
        for name in WAITS:
            for run in runs:
                if run["functionId"].endswith("order"):
                    await self._waits(run["id"], name)
            # The earlier payments come again, and must not end this wait.
            keys = [f"{key}/{each}" for each in WAITS[: len(payments) + 1]]
            *again, new = [(await self._emit(PAID, each, {"key": key})).event_id for each in keys]
            if again != payments:
                raise Violation(f"the keys of the events {payments} have made {again}")
            payments.append(new)
        if (repeated := await self._emit(PLACED, key, {"key": key})) != placed:
            raise Violation(f"the key of {placed} has made {repeated}")
        self.open.remove(key)

    async def mark(self, name: str) -> int:
        """Publishes a message of no run, and returns its place in the topic."""
        given = request(v1.PublishRequest, topic=TOPIC, data={"mark": name}, idempotency_key=name)
        return (await self._calls.rpc(lambda rpc: rpc.pubsub.publish(given))).sequence

    async def messages(self, after: int, before: int) -> list[tuple[str, str]]:
        options = v1.SubscribeOptions(start_after_sequence=after)
        given = v1.SubscribeRequest(pattern=f"topic:{TOPIC}", options=options)

        async def read(rpc: AsyncIronflowRPC) -> list[tuple[str, str]]:
            found = []
            async with aclosing(rpc.pubsub.subscribe(given)) as messages:
                async for each in messages:
                    if each.sequence >= before:
                        return found
                    found.append((each.data.to_python()["parent"], each.event_id))
            raise IronflowError("the subscription has ended early")

        async with asyncio.timeout(PATIENCE_S):
            return await self._calls.rpc(read)
