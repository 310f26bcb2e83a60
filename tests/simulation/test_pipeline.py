"""A plan's faults on a pipeline from a queue through a stream to counters. Its programs die, hang
and outlast their leases. They commit as `ctx.outbox` does, or with `txn.ack`."""

from collections import Counter
from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.loads.pipeline_accounts import GROUP, Pipeline
from cluster.primitives.transaction.conditions import CONDITIONS
from flo import FloError, LeaseLostError
from flo._delivery_outbox import Committer, _Part
from flo._rpc.held_leases import LeaseHolderRegistry
from flo.functions.outbox import UnsentMessages
from flo.kv import KVOperations
from flo.queue import QueueOperations
from flo.streams import StreamOperations
from flo.wire.messages.outcomes import ACK_MESSAGE, ACK_RECORD
from tests.simulation.caller import NAMESPACE
from tests.simulation.node import WITH_RUNS
from tests.simulation.plan import SIZES, plan_of
from tests.simulation.run import Run
from tests.simulation.transact_run import _TransactProgram

LEASE = "700ms"


class Stage(_TransactProgram):
    def __init__(self, run, name, main, *, serves=False):
        super().__init__(run.world, Random(f"{run.plan.seed} {name}"), main)
        self.serves = serves
        self.kept = LeaseHolderRegistry()
        self.kv, self.queue, self.stream = (
            kind(lambda: self, NAMESPACE)
            for kind in (KVOperations, QueueOperations, StreamOperations)
        )

    def call(self, body, *, partition, is_write=False, **_):
        return super().call(body, partition=partition, is_write=is_write)


class PipelineRun(Run):
    def __init__(self, plan):
        super().__init__(replace(plan, workers=(), events=plan.events[::4]), WITH_RUNS)
        self.pipeline = Pipeline("orders", "invoices")
        self.met = Counter()
        self._is_over = self._is_configured = False
        self._programs = [Stage(self, "producer", self._produce)]
        self._programs += [Stage(self, number, self._work, serves=True) for number in range(3)]
        self.workers += self._programs

    async def _produce(self, program):
        queue, stream = self.pipeline.queue, self.pipeline.stream
        while not self._is_configured:
            with suppress(FloError):
                await program.queue.configure(queue, visibility=LEASE, max_attempts=255)
                await program.stream.group_create(stream, GROUP, ack_timeout=LEASE, max_deliver=255)
                self._is_configured = True
        while program.has_faults:
            with suppress(FloError):
                self.pipeline.enqueued.append(await program.queue.enqueue(queue, b"job"))
            await program.pause(0, 1)

    async def _work(self, program):
        while not self._is_over:
            await program.pause(0, 0.1)
            for stage in (self._forward, self._count) if self._is_configured else ():
                try:
                    await stage(program)
                except LeaseLostError:
                    self.met[f"stale in {stage.__name__}"] += 1
                except FloError as error:
                    self.met[error.outcome] += 1

    async def _forward(self, program):
        def write(outbox, message):
            outbox.stream.append(self.pipeline.stream, int(message.seq))

        found = (await program.queue.dequeue(self.pipeline.queue, 3)).messages
        source = program.queue._acknowledger(self.pipeline.queue, None)
        await self._commit(program, source, {each.seq: each for each in found}, write)

    async def _count(self, program):
        def write(outbox, record):
            outbox.kv.incr(self.pipeline.counter_of(record.into(int)), record.into(int))

        place = (self.pipeline.stream, GROUP, f"c{self._programs.index(program)}")
        found = (await program.stream.group_read(*place, count=3)).records
        source = program.stream._group_acknowledger(*place, None)
        await self._commit(program, source, {each.id: each for each in found}, write)

    async def _commit(self, program, source, items, write):
        async def function(txn):
            for item in items.values():
                write(txn.outbox, item)
                await txn.ack(item)

        if items and program.rng.random() < 0.5:
            await program.transact(source.home, function)
            self.met["txn.ack"] += 1
        elif items:
            parts = []
            for key, item in items.items():
                unsent = UnsentMessages(program.gateway, lambda: None)
                write(unsent.outbox, item)
                parts.append(_Part(key, await unsent.posts(), 0))
            await Committer(source).send(parts)
            self.met["ctx.outbox"] += 1

    async def _close(self, program):
        while self._programs[0].is_busy:
            await program.pause(0, 0.1)
        while not self._is_over:
            with suppress(FloError):
                self._is_over = await self.pipeline.read(program.kv, program.stream)

    def _step(self):
        super()._step()
        for program in self._programs:
            program.act()

    def _end_faults(self):
        super()._end_faults()
        for program in self._programs:
            program.has_faults = program.serves = False
        last = Stage(self, "reader", self._close)
        del last.fibers[1:]
        self.workers.append(last)

    def _judge(self):
        self.pipeline.check()
        super()._judge()


def run(seed, size):
    simulation = PipelineRun(plan_of(seed, size))
    simulation.execute()
    return simulation.met + simulation.world.faults


def test_fixed_seeds_meet_every_case():
    met = sum((run(seed, 3) for seed in range(4)), Counter())
    cases = ("txn.ack", "ctx.outbox", "stale in _forward", "stale in _count", "unknown")
    assert not [name for name in (*cases, "program died", "program hung") if not met[name]]


@pytest.mark.nightly
@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size, fresh_or_named_seed):
    run(fresh_or_named_seed, size)


@pytest.mark.nightly
@pytest.mark.parametrize(("kind", "what"), [(ACK_MESSAGE, "messages"), (ACK_RECORD, "records")])
def test_the_condition_on_the_delivery_is_missed(kind, what, monkeypatch):
    monkeypatch.setitem(CONDITIONS, kind, CONDITIONS[kind]._replace(refuse=lambda *_: None))
    with pytest.raises(Violation, match=f"{what} were processed twice"):
        list(map(run, range(10), [3] * 10))
