"""A worker's takes from its partitions, in an order that starves no function and no partition."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import NamedTuple

from flo._rpc.retry_loop import insist
from flo._worker.priorities import outranked
from flo._worker.rotation import FunctionRoundRobin
from flo.exceptions import FloError
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.wire.messages.run import RunDetails, RunGet, RunTaskPoll, Task
from flo.wire.run_terms import CrashedRunFilter

_TURN_S = 1.0
"""How long a partition that does not answer in its turn holds up the others."""


class TaskBatch(NamedTuple):
    """What the tasks of one take share."""

    on_no_slot: Callable[[Task], None]
    outranked: asyncio.Task[set[bytes]] | None = None
    """Of an extra take: finds the runs that must be given back."""


class PollerFairness:
    """All pollers ask when a concurrency slot is free, and the fastest one gets it. One that had to
    give a task back is owed a *turn*, in which it asks alone."""

    def __init__(self, room: Callable[[], Awaitable[int]]) -> None:
        self._room = room
        self._owed: dict[TaskPoller, None] = {}
        self._waiting: set[TaskPoller] = set()
        self._holder: TaskPoller | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._ended = asyncio.Event()

    def owe(self, poller: "TaskPoller") -> None:
        self._owed[poller] = None

    async def wait(self, poller: "TaskPoller") -> tuple[int, bool]:
        """Returns how many tasks it may take, and whether this is its turn."""
        self._waiting.add(poller)
        while True:
            room = await self._room()
            first = self._holder
            if first is None and self._owed:
                first = next((each for each in self._owed if each in self._waiting), None)
            if first is None or first is poller:
                break
            self._ended.clear()
            await self._ended.wait()
        self._waiting.remove(poller)
        if first is poller and self._holder is None:
            self._holder = poller
            self._timer = asyncio.get_running_loop().call_later(_TURN_S, self._let_others_ask)
        return room, first is poller

    def end(self, poller: "TaskPoller") -> None:
        self._owed.pop(poller, None)
        if self._holder is poller:
            self._let_others_ask()

    def _let_others_ask(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._holder = self._timer = None
        self._ended.set()


class TaskPoller:
    """Takes runs of the functions in `take`. Each partition has its own, so that one without a
    majority holds up no other."""

    def __init__(
        self,
        gateway: Gateway,
        take: RunTaskPoll,
        turns: PollerFairness,
        begin: Callable[[Task, TaskBatch], asyncio.Task[None]],
    ) -> None:
        self._gateway = gateway
        self._take = take._replace(suspects=CrashedRunFilter.NONE.value)
        self._turns = turns
        self._begin = begin
        self._rotation = FunctionRoundRobin(each.function for each in take.functions)
        self._backlog_run = b""
        """The last run of the latest usual take. None that it has left has a higher priority."""

    async def run(self) -> None:
        """Until it is cancelled. Raises permanent refusals."""
        usual = TaskBatch(partial(self._note_no_slot, was_extra=False))
        while True:
            limit, is_turn = await self._turns.wait(self)
            if names := self._rotation.extra(monotonic()):
                if not await self._take_extra(names, limit):
                    continue
            else:
                tasks = await self._ask(self._take, limit, 0 if is_turn else BLOCK_MS)
                served = {task.function for task in tasks}
                self._rotation.note_usual(served, is_full=len(tasks) == limit)
                for task in tasks:
                    self._backlog_run = task.run
                    self._begin(task, usual)
            if is_turn:
                self._turns.end(self)

    async def _take_extra(self, names: set[bytes], limit: int) -> bool:
        """Returns whether the worker keeps a task."""
        functions = tuple(each for each in self._take.functions if each.function in names)
        tasks = await self._ask(self._take._replace(functions=functions), limit, 0)
        lower: set[bytes] = set()
        taken_s = monotonic()
        if tasks:
            runs = [task.run for task in tasks]
            finding = asyncio.create_task(outranked(self._read, runs, self._backlog_run))
            batch = TaskBatch(partial(self._note_no_slot, was_extra=True), finding)
            working = {task.run: self._begin(task, batch) for task in tasks}
            if lower := await asyncio.shield(finding):
                # The next take would overtake them on their way back.
                await asyncio.wait([working[run] for run in lower])
        served = {task.function for task in tasks if task.run not in lower}
        self._rotation.note_extra(served, taken_s, monotonic(), is_outranked=bool(lower))
        return bool(served)

    async def _ask(self, take: RunTaskPoll, limit: int, wait_ms: int) -> Sequence[Task]:
        gateway, body = self._gateway, take._replace(limit=limit, wait_ms=wait_ms)
        tasks: Sequence[Task] = ()
        if wait_ms:
            tasks = (await insist(partial(gateway.ask, body, take.slot, wait_ms))).tasks
        else:
            with suppress(FloError):  # The next take that waits tells of it.
                tasks = (await gateway.write(body, take.slot)).tasks
        return tasks

    def _read(self, run: bytes) -> Awaitable[RunDetails]:
        return self._gateway.ask(RunGet(self._take.namespace, run), self._take.slot)

    def _note_no_slot(self, task: Task, *, was_extra: bool) -> None:
        self._rotation.note_given_back(task.function, was_extra=was_extra)
        self._turns.owe(self)
