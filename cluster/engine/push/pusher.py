"""Takes the runs of the functions that have endpoints, as far as there is capacity for their
calls."""

import asyncio
import importlib
import logging
from collections import Counter
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, TypeAlias

from flo._rpc.retry_loop import PAUSES
from flo.exceptions import FloError
from flo.functions._store.endpoints import FLO, HttpEndpointConfig, endpoint_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.leases import give_back, lease_of
from flo.functions._store.push import WORKER
from flo.wire.messages.run import LeasedTasks, RunTaskPoll, ServedFunction, Task
from flo.wire.messages.run_pushes import TAKER
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import ORDERS_MESSAGES, READS_LARGE, TAKE_MAX

if TYPE_CHECKING:
    from cluster.engine.push.call import EndpointCall
    from cluster.engine.push.http_client import EndpointClient

FUNCTION_CALLS_MAX = 64
CALLS_MAX = 256
CALLS_ASSURED = 2
"""A function may have so many calls also beyond `CALLS_MAX`: endpoints that hang stop no other."""
_WAIT_S = 5.0
"""All takes end at a multiple of this, so that those of one partition become one again."""
_GATHER_S = 0.02

_Name: TypeAlias = tuple[bytes, bytes]

_logger = logging.getLogger("flo.engine")


class _PushTarget:
    """A function with the endpoint that it has now."""

    def __init__(self, gateway: Gateway, function: bytes, endpoint: HttpEndpointConfig) -> None:
        self.gateway = gateway
        self.function = function
        self.endpoint = endpoint
        self.name = gateway.namespace, function
        total = gateway.partition_count
        home = partition_of_slot(gateway.home(function), total)
        self.unasked = set(range(total)) if endpoint.spread else {home}
        """Its partitions without a take in progress."""


class PushDispatcher:
    """One for each engine. Takes and calls outlast `serve`: a cancelled take may have runs, and a
    call that is cut off repeats steps."""

    def __init__(self, worker: bytes) -> None:
        self._worker = worker
        self._loop = asyncio.get_running_loop()
        self._targets: dict[_Name, _PushTarget] = {}
        self._unasked: set[_PushTarget] = set()
        self._releases: set[asyncio.Task[None]] = set()
        self._is_planned = self._is_stopping = False
        self._numbers = count(1)
        self._takes: set[asyncio.Task[None]] = set()
        self._calls: dict[EndpointCall, asyncio.Task[None]] = {}
        self._busy: Counter[_Name] = Counter()
        self._poster: EndpointClient | None = None
        self.loading = 0

    async def serve(self, gateway: Gateway, function: bytes) -> None:
        """Serves the function's present endpoint until it is cancelled. Raises FloError."""
        target = None
        if (endpoint := await endpoint_of(gateway, function)) is not None:
            await self._load(endpoint)
            target = _PushTarget(gateway, function, endpoint)
            self._targets[target.name] = target
            self._unasked.add(target)
            self._plan_soon()
        try:
            await self._loop.create_future()
        finally:
            if target is not None and self._is_current(target):
                del self._targets[target.name]

    async def stop(self, finish_s: float) -> None:
        """Calls get so long to finish, and the release of the others as long again."""
        self._is_stopping = True
        takes = list(self._takes)
        for each in takes:
            each.cancel()
        try:
            if self._calls:
                await asyncio.wait(self._calls.values(), timeout=finish_s)
        finally:
            left = dict(self._calls)
            for each in left.values():
                each.cancel()
            if self._poster is not None:
                await self._poster.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(finish_s):
                await asyncio.gather(*takes, *left.values(), return_exceptions=True)
                await asyncio.gather(*[call.abandon() for call in left], *self._releases)

    async def _load(self, endpoint: HttpEndpointConfig) -> None:
        """In a thread: the loop may be that of a node, and this can outlast an election timeout."""
        self.loading += 1
        try:
            await asyncio.to_thread(importlib.import_module, "cluster.engine.push.call")
            if endpoint.dialect != FLO:
                await asyncio.to_thread(importlib.import_module, "cluster.engine.push.ironflow")
        finally:
            self.loading -= 1

    def _is_current(self, target: _PushTarget) -> bool:
        return self._targets.get(target.name) is target and not self._is_stopping

    def _room(self, target: _PushTarget) -> int:
        busy = self._busy[target.name]
        shared = min(FUNCTION_CALLS_MAX - busy, CALLS_MAX - len(self._calls))
        return max(shared, CALLS_ASSURED - busy, 0)

    def _plan_soon(self) -> None:
        if self._unasked and not self._is_planned:
            self._is_planned = True
            self._loop.call_soon(self._plan)

    def _plan(self) -> None:
        """Sends takes for the functions that have capacity and none in progress."""
        self._is_planned = False
        self._unasked = set(filter(self._is_current, self._unasked))
        groups: dict[tuple[bytes, tuple[bool, bool], int], list[_PushTarget]] = {}
        for target in list(filter(self._room, self._unasked)):
            self._unasked.remove(target)
            while target.unasked:
                knows = target.endpoint.reads_large, target.endpoint.orders_messages
                group = target.name[0], knows, target.unasked.pop()
                groups.setdefault(group, []).append(target)
        for (_, _, partition), targets in groups.items():
            for at in range(0, len(targets), TAKE_MAX):
                self._spawn(self._take(partition, targets[at : at + TAKE_MAX]))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work, name="flo pusher")
        self._takes.add(task)
        task.add_done_callback(self._takes.discard)

    async def _take(self, partition: int, targets: list[_PushTarget]) -> None:
        gateway, named = targets[0].gateway, {each.function: each for each in targets}
        served = tuple([ServedFunction(each.function, each.endpoint.version) for each in targets])
        # A name for each take: `EndpointCall` reports by it where it does not know the report's
        # number.
        worker = b"%b%b%d" % (self._worker, TAKER, next(self._numbers))
        wait_ms = 1 + int(1000 * (_WAIT_S - self._loop.time() % _WAIT_S))
        limit = max(1, min(map(self._room, targets)))
        known = (READS_LARGE, ORDERS_MESSAGES)[: 1 + targets[0].endpoint.orders_messages]
        labels = known if targets[0].endpoint.reads_large else ()
        body = RunTaskPoll(gateway.namespace, partition, served, worker, limit, labels, 0, wait_ms)
        try:
            found: LeasedTasks = await gateway.ask(body, partition, wait_ms)
            for task in found.tasks:
                self._begin(named[task.function], task, worker)
            if not found.tasks:
                await asyncio.sleep(_GATHER_S - self._loop.time() % _GATHER_S)
        except FloError as error:
            # The node's own log tells of an outage.
            level = logging.DEBUG if error.retryable else logging.WARNING
            _logger.log(
                level,
                "cannot fetch runs for push endpoints from partition %d: %s",
                partition,
                error,
            )
            await asyncio.sleep(PAUSES.pause_s(3 if error.retryable else 10))
        finally:
            for each in targets:
                each.unasked.add(partition)
            self._unasked.update(targets)
            self._plan_soon()

    def _begin(self, target: _PushTarget, task: Task, worker: bytes) -> None:
        from cluster.engine.push.call import EndpointCall
        from cluster.engine.push.http_client import EndpointClient

        if not (self._is_current(target) and self._room(target)):
            back = self._loop.create_task(give_back(target.gateway, WORKER, [lease_of(task)]))
            self._releases.add(back)
            back.add_done_callback(self._releases.discard)
            return
        self._poster = self._poster or EndpointClient()
        call = EndpointCall(self._poster, target.gateway, target.endpoint, task, worker)
        self._busy[target.name] += 1
        self._calls[call] = self._loop.create_task(call.run(), name="flo pusher")
        self._calls[call].add_done_callback(partial(self._forget, target.name, call))

    def _forget(self, name: _Name, call: "EndpointCall", _task: object) -> None:
        del self._calls[call]
        self._busy[name] -= 1
        if not self._busy[name]:
            del self._busy[name]
        self._plan_soon()
