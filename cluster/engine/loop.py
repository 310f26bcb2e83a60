"""Takes the engine's runs of one partition, and keeps their leases."""

import asyncio
import logging
from functools import partial

from cluster.engine.handlers import HandlerRegistry
from cluster.engine.task import TaskExecution
from cluster.engine.work import GatewayOf, TaskContext
from flo.functions._store.leases import RunLeaseRenewer, give_back
from flo.wire.messages.engine import EngineTask, EngineTaskPoll, EngineTasks
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.run import Lease
from flo.wire.run_terms import CrashedRunFilter

HELD_MAX = 256
HELD_BYTES_MAX = 16 << 20
"""Both for each partition, so that one without a majority holds up no other."""
_TAKE_MAX = 64
"""Less than `HELD_MAX`, so that the next take is in progress while a batch is decided."""
_WAIT_MS = 5000
"""Short, since the take of an engine that is blocked meanwhile still gets runs."""
_REPORT_S = 5.0

_logger = logging.getLogger("flo.engine")


class WorkerLoop:
    """It has no timer while it holds no run."""

    def __init__(
        self, partition: int, gateway_of: GatewayOf, handlers: HandlerRegistry, worker: bytes
    ) -> None:
        self._partition = partition
        self._gateway_of = gateway_of
        self._gateway = gateway_of(ENGINE)
        self._handlers = handlers
        self._worker = worker
        self._loop = asyncio.get_running_loop()
        self._bytes = 0
        self._freed = asyncio.Event()
        self.renewer = RunLeaseRenewer(self._gateway, partition, worker, _logger)
        self._renewing: asyncio.Task[None] | None = None
        self.held: dict[TaskExecution, asyncio.Task[None]] = {}

    async def take(self) -> None:
        """Waits for capacity and for runs, and begins their tasks. Raises FloError."""
        while len(self.held) >= HELD_MAX or self._bytes >= HELD_BYTES_MAX:
            self._freed.clear()
            await self._freed.wait()
        limit = min(_TAKE_MAX, HELD_MAX - len(self.held))
        for each in await self._ask(limit, CrashedRunFilter.NONE, _WAIT_MS):
            self._begin(each)

    async def serve_suspect(self) -> bool:
        """Serves one suspect to the end of its task; false if there is none. Raises FloError."""
        # A take that may wait writes nothing to the log if it finds nothing.
        found = await self._ask(1, CrashedRunFilter.ONLY, 1)
        if not found:
            return False
        turn = self._begin(found[0])
        # A report that waits for a majority shall not hold up the suspects of other partitions.
        while turn in self.held and not turn.is_reporting:
            await asyncio.wait([self.held[turn]], timeout=_REPORT_S)
        return True

    def interrupt(self) -> list[asyncio.Task[None]]:
        """Cancels its asyncio tasks, and returns them."""
        tasks = [*self.held.values(), *([self._renewing] if self._renewing else [])]
        for task in tasks:
            task.cancel()
        return tasks

    async def release(self, leases: list[Lease]) -> None:
        """Makes their runs ready again without counting an attempt."""
        await give_back(self._gateway, self._worker, leases)

    async def _ask(
        self, limit: int, suspects: CrashedRunFilter, wait_ms: int
    ) -> tuple[EngineTask, ...]:
        body = EngineTaskPoll(ENGINE, self._partition, self._worker, limit, suspects.value, wait_ms)
        found: EngineTasks = await self._gateway.ask(body, self._partition, wait_ms)
        return found.tasks

    def _begin(self, taken: EngineTask) -> TaskExecution:
        work = TaskContext(self._gateway_of(taken.namespace), taken.task, self._worker)
        turn = TaskExecution(work)
        size = turn.size
        self._bytes += size
        task = self.held[turn] = self._loop.create_task(turn.run(self._handlers), name="flo engine")
        self.renewer.hold(taken.task, turn, task)
        task.add_done_callback(partial(self._forget, turn, size))
        if self._renewing is None or self._renewing.done():
            self._renewing = self._loop.create_task(self.renewer.run(), name="flo engine leases")
        return turn

    def _forget(self, turn: TaskExecution, size: int, _task: object) -> None:
        del self.held[turn]
        self.renewer.forget(turn.work.task)
        self._bytes -= size
        self._freed.set()
