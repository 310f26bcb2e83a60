"""A plan's faults on programs that run the client's own `kv.transact`."""

from collections import Counter
from contextlib import suppress
from dataclasses import replace
from itertools import count
from random import Random

from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.serializable import applied_of, check_serializable
from bench.chaos.loads.transact_traffic import KeyGroup
from flo import FloError, RequestTimeoutError
from flo.kv import KVOperations
from flo.wire.routing import partition_of
from tests.simulation.caller import NAMESPACE
from tests.simulation.node import WITH_RUNS
from tests.simulation.programs import LostError, Program
from tests.simulation.run import Run

_PROGRAMS = 4
_FAULTS_KEPT = 4
"""One of so many faults of a plan is injected: a transaction needs several calls in a row."""


class _NoQueue:
    """Stands for `KeyContention`, its turns and `MergedReads`, which need an event loop. So all
    calls collide."""

    must_wait = False

    def __init__(self, program):
        self._program = program

    def new_turn(self, _namespace):
        return self

    def now(self):
        return self._program.world.clock.now

    async def wait(self, _left_s):
        await self._program.pause(0, 0.05)
        return True

    async def read(self, *_):
        return None

    def enter_if_contended(self, *_):
        pass

    note_conflict = note_commit = leave = enter_if_contended


class _TransactProgram(Program):
    timeout_ms = 20_000

    def __init__(self, world, rng, main):
        super().__init__(world, rng, rng.choice(world.node_ids), [main, main])
        self.contention = self.merged_reads = _NoQueue(self)
        self.transact = KVOperations(lambda: self, NAMESPACE).transact

    def partition_of(self, namespace, key):
        return partition_of(namespace, key, self.partition_count)

    async def call(self, body, *, partition, is_write=False, timeout_ms=None):
        try:
            return await super().call(body, partition=partition, is_write=is_write)
        except LostError:
            raise RequestTimeoutError(outcome="unknown" if is_write else "not_applied") from None


class TransactRun(Run):
    def __init__(self, plan):
        super().__init__(replace(plan, workers=(), events=plan.events[::_FAULTS_KEPT]), WITH_RUNS)
        tag, partitions = "{t}", self.world.founding.partition_count
        far = (self._partition_of(tag) + 1) % partitions
        posted_key = next(key for key in map(str, count()) if self._partition_of(key) == far)
        self.group = KeyGroup(tag, posted_key, count(1).__next__)
        self._programs = [self._program(number, self._call) for number in range(_PROGRAMS)]
        self.workers += self._programs

    def _program(self, number, main):
        return _TransactProgram(self.world, Random(f"{self.plan.seed} transact {number}"), main)

    async def _call(self, program):
        while program.has_faults:
            with suppress(FloError):
                await self.group.call_any(program.transact, program.rng)
            await program.pause(0, 0.2)

    async def _close(self, program):
        is_written = is_complete = False
        while not is_complete:
            with suppress(FloError):
                if not is_written:
                    await self.group.write_all(program.transact)
                    is_written = True
                is_complete = await self.group.read_posted(program.transact)

    def _step(self):
        super()._step()
        for program in self._programs:
            program.act()

    def _end_faults(self):
        super()._end_faults()
        for program in self._programs:
            program.has_faults = False

    def _judge(self):
        check_serializable("transact", self.group.attempts, None)
        last = self._program(_PROGRAMS, self._close)
        del last.fibers[1:]
        self.workers.append(last)
        self._until(lambda: not last.is_busy, "the outboxes of transactions do not arrive")
        check_serializable("transact", self.group.attempts, self.group.posted)
        super()._judge()

    @property
    def met(self):
        applied = applied_of(self.group.attempts)
        met = Counter(repeated=self.group.repeated)
        for each in self.group.attempts:
            if each.outcome is OpOutcome.OK:
                met["committed" if each.writes else "only read"] += 1
            elif each.outcome is OpOutcome.UNKNOWN:
                met["unknown, applied" if each.number in applied else "unknown, not applied"] += 1
        return met
