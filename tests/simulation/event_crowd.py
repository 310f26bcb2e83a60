"""All programs of a plan with events, and the end of such a plan."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING
from unittest.mock import patch

from bench.chaos.loads.run_audit import audit, keys_of
from cluster.engine import followers_events
from cluster.engine.workflows import deploy
from cluster.primitives.runs import reads, rows
from cluster.primitives.runs.record import read_run
from cluster.state.store import Table
from flo.functions._store import schedules as _schedules
from flo.functions._store.event_records import decode_event
from flo.functions._store.followers import id_after, position_of
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamRead
from flo.wire.run_terms import RunState
from tests.simulation import event_ledger as names
from tests.simulation import event_programs as mains
from tests.simulation.caller import NAMESPACE
from tests.simulation.event_judge import Found, Stored, judge_events
from tests.simulation.event_ledger import NEVER, EventLedger
from tests.simulation.faults import set_clocks_right
from tests.simulation.programs import Program

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from random import Random

    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction
    from tests.simulation.programs import Main
    from tests.simulation.run_crowd import Until
    from tests.simulation.world import World

_IDLE_S = 1.2
"""Longer than any wait of a follower that has something to do."""


class EventCrowd:
    """0 and 1 announce the same functions, 2 to 4 emit, 5 and 6 are other users, 7 and 8 workers.
    9 and 10 are engines, which both serve and follow all partitions."""

    def __init__(self, world: World, rng_of: Callable[[int], Random], edition: int) -> None:
        self._world = world
        self._rng = rng_of(-1)
        self.ledger = ledger = EventLedger(edition, lane_limit=self._rng.choice((1, 2)))
        self._posts_max = self._rng.choice((2, 6, 20))
        self._healed = NEVER
        partitions = range(world.founding.partition_count)
        set_up = [partial(mains.announce, ledger, name) for name in (*ledger.functions, names.FLOW)]
        users = (
            [mains.start_guarded, mains.feed, mains.switch_schedule],
            [mains.signal_workflows],
        )
        workers = [partial(mains.work, ledger, each) for each in partitions] * 2
        engines: list[Main] = [partial(mains.serve, ledger, each) for each in partitions] * 2
        engines += [partial(mains.follow, ledger, each, b"") for each in partitions]
        engines += [partial(mains.time_out_waits, ledger, each) for each in partitions]
        home = mains.home_of(Program(world, self._rng, 1, []).gateway, names.FED)
        engines.append(partial(mains.follow, ledger, home, names.FED))
        parts = [
            *[set_up] * 2,
            *[[partial(mains.emit, ledger)]] * 3,
            *[[partial(main, ledger) for main in each] for each in users],
            *[workers] * 2,
            *[engines] * 2,
        ]
        nodes = world.node_ids
        self.everybody = [
            Program(world, rng_of(at), nodes[at % len(nodes)], each, serves=at >= 7)
            for at, each in enumerate(parts)
        ]
        self.everybody[-1].ahead_ms = self._rng.choice((0, 3000, 4000))

    @contextmanager
    def small_limits(self) -> Iterator[None]:
        """Followers often have to cut a batch or a record's starts, and a dead engine does not
        keep its runs for most of the plan. At the end it cancels all programs."""
        of_schedules = _schedules._SETTINGS._replace(lease_ms=1000, keep_ms=100)
        with (
            patch.object(followers_events, "POSTS_MAX", self._posts_max),
            patch.object(_schedules, "_SETTINGS", of_schedules),
            patch.object(deploy, "SETTINGS", deploy.SETTINGS._replace(lease_ms=1000)),
        ):
            try:
                yield
            finally:
                for program in self.everybody:
                    for fiber in program.fibers:
                        fiber.cancel()

    def end_faults(self) -> None:
        set_clocks_right(self._world)
        self._healed = self.ledger.tick()
        for program in self.everybody:
            program.has_faults = False

    def judge(self, until: Until) -> None:
        """Raises AssertionError."""
        until(self._schedule_goes_on, "the schedule does not serve slot after slot")
        self._run(mains.remove_schedules, until)
        until(self._is_at_rest, "engines, runs and posts do not come to rest")
        found = Found([], {})
        self._run(partial(_read_events, found), until)
        for txn in self._states():
            assert not keys_of(txn, Table.POSTS), "posts are left"
            for run in audit(txn):
                found.runs[run.id] = _stored(txn, run)
        judge_events(self.ledger, found)

    def _run(self, main: Main, until: Until) -> None:
        program = Program(self._world, self._rng, 1, [main])

        def has_ended() -> bool:
            program.finish()
            return not program.is_busy

        until(has_ended, "a client is not served after the faults stopped")

    def _schedule_goes_on(self) -> bool:
        slots = {
            each.now_ms // names.SLOT_MS
            for each in self.ledger.servings
            if each.function == names.TICK and self._healed < each.span.began
            if each.span.answered != NEVER
        }
        return any({slot + 1, slot + 2} <= slots for slot in slots)

    def _is_at_rest(self) -> bool:
        fibers = (fiber for each in self.everybody if each.serves for fiber in each.fibers)
        if not all(fiber.is_blocked_for(_IDLE_S) for fiber in fibers):
            return False
        for txn in self._states():
            runs = (read_run(txn, key) for key in keys_of(txn, Table.RUNS))
            if keys_of(txn, Table.POSTS) or not all(map(_may_rest, runs)):
                return False
        return True

    def _states(self) -> Iterator[ReadTransaction]:
        for node in self._world.nodes.values():
            for replica in node.replicas.values():
                with replica.view() as (txn, _):
                    yield txn


def _may_rest(run: Run) -> bool:
    if run.state == RunState.READY or run.queue:  # Only a take moves the queue of a lane.
        return run.function not in names.SERVED and not run.by_engine
    return run.has_ended or (run.state == RunState.WAITING and not run.wake_ms)


async def _read_events(found: Found, program: Program) -> None:
    gateway, body = program.gateway, StreamRead(NAMESPACE, EVENTS, limit=READ_LIMIT_MAX)
    while records := (await gateway.ask(body, gateway.home(EVENTS))).records:
        found.events.extend(decode_event(each.payload)[0] for each in records)
        body = StreamRead(NAMESPACE, EVENTS, id_after(position_of(records[-1].id)))


def _stored(txn: ReadTransaction, run: Run) -> Stored:
    data, _, _, parent = rows.need(txn, run, rows.BIRTH)[:4]
    steps = [wire.Step(*row) for row in reads.read_steps(txn, run, 0, 1 << 30)[0]]
    notes = [wire.RunHistoryEntry(*row) for _, row in rows.scan(txn, run, rows.NOTE)]
    return Stored(wire.RunSummary(*reads.summary_of(run)), data, parent, steps, notes)
