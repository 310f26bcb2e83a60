"""Real state machines and real worker tasks in one event loop, with virtual time and threads."""

import asyncio
import logging
from contextlib import ExitStack, suppress
from contextvars import Context
from functools import wraps
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from cluster.gate.refusals import refusal_of
from cluster.levels import NEWEST
from cluster.partition.replica import Replica
from cluster.primitives.runs import layouts, posts
from cluster.primitives.table import REQUESTS, new_machine
from cluster.primitives.view import ReadView
from cluster.state.commands import EMPTY
from flo._util.thread_pool import ThreadPool
from flo.exceptions import ConflictError, FloError, NotConnectedError, NotFoundError, ServerError
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.loop import WorkerLoop
from flo.functions._store.gateway import Gateway
from flo.functions._store.leases import RunLeaseRenewer
from flo.functions.run import Run
from flo.wire.messages import run as wire
from flo.wire.routing import partition_of_slot
from flo.wire.rules import checked
from flo.wire.run_terms import ORDERS_MESSAGES, READS_LARGE, FunctionDefineMode
from flo.wire.status import Reason
from tests.property.flow_partition import Partition
from tests.simulation.sockets import SimLoop
from tests.unit.state.helpers import NO_SESSION, START_MS

PARTITIONS = 2
_ERRORS = {Reason.NOT_FOUND: NotFoundError, Reason.CONDITION_FAILED: ConflictError}
_CLOCKS = (
    "task.attempt.monotonic",
    "durable.steps.perf_counter",
    "worker.stalls.perf_counter",
    "interruption.time_limits.monotonic",
    "interruption.timed_out.monotonic",
    "interruption.stopped_code.monotonic",
)


def simulate(main, rng):
    """Runs a coroutine in virtual time."""
    loop = SimLoop(SimpleNamespace(now=1.0))
    with ExitStack() as stack:
        for name in _CLOCKS:
            stack.enter_context(patch(f"flo.functions._runtime.{name}", loop.time))
        # A step's detector of stalls would tick 40 times in each virtual second.
        stack.enter_context(patch("flo.functions._runtime.worker.stalls.STALL_S", 1e6))
        stack.enter_context(patch("flo.functions._runtime.worker.stalls._TICK_S", 1e5))
        stack.enter_context(patch("flo.functions._store.gateway.urandom", rng.randbytes))
        return stack.enter_context(asyncio.Runner(loop_factory=lambda: loop)).run(main)


class _Partition(Partition):
    def __init__(self, number, level):
        self.number, self.timer, self.is_delivering = number, None, False
        super().__init__(level)

    def rise(self, level):
        machine = new_machine(partition=self.number, partition_count=PARTITIONS)
        self.replica = Replica(self.store, machine)
        super().rise(level)

    def _query(self, read, args):
        now_ms = START_MS + round(asyncio.get_running_loop().time() * 1000)
        with self.read() as txn:
            return read(ReadView(txn, now_ms, None, level=self.replica.level), args)


class World:
    """`seconds_of` returns how long the next blocking step or job takes."""

    labels = (READS_LARGE, ORDERS_MESSAGES)
    """Those of the next worker."""

    def __init__(self, rng, app, seconds_of, level=NEWEST):
        self.rng, self.app, self.seconds_of = rng, app, seconds_of
        self.loop = asyncio.get_running_loop()
        self.partitions = [_Partition(number, level) for number in range(PARTITIONS)]
        self.news = asyncio.Event()
        self.client = _Gateway(self)
        self.reports = 0
        self.crashes = set()
        """Twice the number of a report for a crash before it is stored, and one more for after."""
        self.errors = []
        self.worker = _Worker(self)

    async def start(self, function, value=None):
        for each in self.app.functions.values():
            for slot in range(PARTITIONS):
                await self.client.define(each, FunctionDefineMode.IF_ABSENT, slot)
        body = self.client.new_start(function, value)
        await self.client.start(function, body)
        return Run(self.client, body.run, function._result, existed=False)

    async def end_of(self, run):
        async with asyncio.timeout(2000):
            await self.client.ask(wire.RunAwait(self.client.namespace, run._run), run._slot)
        return await run.status()

    def crash(self):
        self.worker.kill()
        self.worker = Context().run(_Worker, self)

    def move(self, room=1 << 20):
        """Replaces the partitions by imports of their exports."""
        for number, old in enumerate(self.partitions):
            new = _Partition(number, old.replica.level)
            new.jump(round(self.loop.time() * 1000))
            self.partitions[number] = old.imported(new, room)
            self.enter(new)

    def enter(self, partition, *commands):
        partition.now_ms = round(self.loop.time() * 1000)
        results = partition.enter(*commands)
        if partition.timer is not None:
            partition.timer.cancel()
        at = partition.due_ms / 1000
        partition.timer = self.loop.call_at(at, self.enter, partition, context=Context())
        with partition.read() as txn:
            if posts.read_count(txn) and not partition.is_delivering:
                partition.is_delivering = True
                self.loop.call_later(self.rng.choice((0.002, 0.3)), self._deliver, partition)
        self.news.set()
        self.news.clear()
        return results

    def _deliver(self, source):
        target, source.is_delivering = self.partitions[1 - source.number], False
        with source.read() as txn:
            numbers, batch = posts.read_batch(txn, target.number, 0, 1 << 20)
        self.enter(target, (layouts.DELIVER, *NO_SESSION, source.number, numbers, batch))
        self.enter(source, (layouts.DELIVERED, *NO_SESSION, target.number, numbers[-1]))


class _Gateway(Gateway):
    partition_count, tracer = PARTITIONS, None

    def __init__(self, world):
        super().__init__(None, b"shop")
        self.world, self.is_dead = world, False

    def now_ms(self):
        return START_MS + round(self.world.loop.time() * 1000)

    async def ask(self, body, slot, wait_ms=0):
        partition, operation, args = await self._send(body, slot)
        is_limited = wait_ms and isinstance(body, wire.RunGet)
        until_s = self.world.loop.time() + wait_ms / 1000 if is_limited else None
        while (result := partition._query(operation.run, args))[0] == EMPTY:
            try:
                async with asyncio.timeout_at(until_s):
                    await self.world.news.wait()
            except TimeoutError:
                return await self.ask(wire.RunGet(*body[:4]), slot)
        return self._answer(partition, operation, result)

    async def write(self, body, slot):
        partition, operation, args = await self._send(body, slot)
        world, is_report = self.world, isinstance(body, wire.RunTaskReport)
        world.reports += is_report
        self._check(crashes=is_report and 2 * world.reports in world.crashes)
        (result,) = world.enter(partition, (operation.code, *NO_SESSION, *args))
        self._check(crashes=is_report and 2 * world.reports + 1 in world.crashes)
        answer = None if result[0] == EMPTY else self._answer(partition, operation, result)
        await asyncio.sleep(0.001)
        return answer

    async def _send(self, body, slot):
        await asyncio.sleep(self.world.rng.choice((0.001, 0.002, 0.02)))
        self._check(crashes=False)
        operation = REQUESTS[type(body)]
        partition = self.world.partitions[partition_of_slot(slot, PARTITIONS)]
        return partition, operation, operation.arguments(checked(body, 1 << 20))

    def _check(self, *, crashes):
        if crashes:
            self.world.crash()
        if self.is_dead:
            raise NotConnectedError("the worker has crashed")

    def _answer(self, partition, operation, result):
        if result[0]:
            reason, ran, text, _ = refusal_of(result)
            raise _ERRORS.get(reason, ServerError)(text, reason=reason, ran=ran)
        with partition.read() as txn:
            expand = getattr(operation, "expand", None)
            return operation.answer(expand(txn, result) if expand else result)


class _Threads(ThreadPool):
    """A call executes at the end of its time, whatever has become of its caller or its worker."""

    def __init__(self, world):
        super().__init__(0)
        self._world = world

    def submit(self, call):
        self._calls.add(call)
        self._world.loop.call_later(self._world.seconds_of(), self._end, call)

    def _end(self, call):
        self._calls.remove(call)
        try:
            call._deliver(call._work(), None)
        except Exception as error:
            call._deliver(None, error)


class _Worker(WorkerLoop):
    """Without the registration, which needs a node."""

    def __init__(self, world):
        host = WorkerRuntime(_Gateway(world), b"w%d" % world.reports, 50)
        host._threads = _Threads(world)
        super().__init__(host, world.app, world.labels, None)
        self._world = world
        for slot in range(PARTITIONS):
            self._leases[slot] = RunLeaseRenewer(
                host.gateway, slot, host.worker, logging.getLogger("flo"), on_loss=self._note_loss
            )
            self._spawn(self._keepers, self._leases[slot].run())
            self._spawn(self._keepers, self._poll(slot))

    async def _poll(self, slot):
        served = tuple(map(wire.ServedFunction, self._functions))
        take = wire.RunTaskPoll(b"shop", slot, served, self._host.worker, 10, self._labels)
        operation = REQUESTS[type(take)]
        args = operation.arguments(take)
        with suppress(FloError):
            while True:
                with self._world.partitions[slot].read() as txn:
                    finds = operation.finds(args, txn)
                if not finds:
                    await self._world.news.wait()
                elif found := await self._gateway.write(take, slot):
                    for task in found.tasks:
                        self._begin(slot, task, None).add_done_callback(self._ended)

    def _ended(self, task):
        if not task.cancelled() and task.exception() and not self._gateway.is_dead:
            self._world.errors.append(task.exception())

    def kill(self):
        self._gateway.is_dead = True
        for task in (*self._keepers, *self._working):
            task.cancel()


def simulated(test):
    @wraps(test)
    def run(**fixtures):
        simulate(test(**fixtures), Random(0))

    return run


async def start(app, function, *, seconds=3):
    world = World(Random(0), app, lambda: seconds)
    return world, await world.start(function)
