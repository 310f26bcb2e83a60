"""The coroutines of a plan with events. They choose and record; the real code does the work."""

import json
from contextlib import suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from cluster.engine import followers, schedules
from cluster.engine.followers_events import EventTriggerConsumer
from cluster.engine.followers_streams import StreamTriggerConsumer
from cluster.engine.followers_timeouts import OverdueWaits
from cluster.engine.work import TaskContext
from cluster.engine.workflows import deploy
from cluster.engine.workflows.definition import parse
from cluster.engine.workflows.interpreter import Interpreter
from flo.exceptions import ConflictError, ServerError
from flo.functions._runtime.definitions import registration as _announcing
from flo.functions._runtime.task.journal import Journal, TaskOutcome
from flo.functions._store.event_records import Event, listen_of
from flo.functions._store.followers import TriggerRegistryEntry, stream_slot
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import Schedule, ScheduleState, set_schedule
from flo.functions._store.triggers import StreamTrigger, set_stream_trigger
from flo.wire.messages import run as wire
from flo.wire.messages.engine import EngineTaskPoll, SystemKeysRead
from flo.wire.messages.engine_terms import ENGINE, SCHEDULE, WORKFLOW, encode_listen
from flo.wire.messages.run_ids import format_id, new_id, slot_of_id
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus
from tests.simulation import event_ledger as names
from tests.simulation.caller import NAMESPACE
from tests.simulation.event_ledger import Emit, EventLedger, Serving, Span, Wait
from tests.simulation.programs import LostError, Program

if TYPE_CHECKING:
    from flo.functions._runtime.worker.host import WorkerRuntime

_EVENTS = (*[names.OPEN, names.WORK] * 2, *[names.PAID] * 3, names.STOP)
_PARSED = parse(names.DEFINITION)
_OPEN = StepStatus.OPEN.value


def home_of(gateway: Gateway, name: bytes) -> int:
    return partition_of_slot(gateway.home(name), gateway.partition_count)


async def _is_set_up(ledger: EventLedger, program: Program, *wanted: bytes) -> bool:
    """Waits for the announcers; false once the faults have ended."""
    while program.has_faults and not all(each in ledger.announced for each in wanted):
        await program.pause(0.05, 0.1)
    return program.has_faults


def _data(ledger: EventLedger, program: Program) -> dict[str, int]:
    return {"id": program.rng.randrange(names.IDS), "token": ledger.tick()}


# --- users ---


async def announce(ledger: EventLedger, name: bytes, program: Program) -> None:
    """Sets up one function, as a worker that starts, or a deployment."""
    gateway = program.gateway
    while name not in ledger.announced:
        with suppress(LostError):
            if name == names.FLOW:
                await deploy._StoredWorkflow(gateway, name).create(names.DEFINITION, *_PARSED[:2])
            else:
                function, home = ledger.functions[name], home_of(gateway, name)
                await _announcing._define(gateway, function, home)
                await _announcing.announce(gateway, [function], home)
            if name == names.FED:
                trigger = StreamTrigger(names.FEED, batch_size=3, batch_timeout_ms=400)
                await set_stream_trigger(gateway, name, trigger)
            ledger.announced.setdefault(name, ledger.tick())


async def emit(ledger: EventLedger, program: Program) -> None:
    """Half of the events have a key, which is often that of a recent one. Some cancel the
    run of the one before at once."""
    rng, fields, is_cancel = program.rng, {}, False
    while await _is_set_up(ledger, program, names.BRIEF):
        name, key = rng.choice(_EVENTS), rng.choice((None, str(ledger.tick())))
        fields = {**fields, "token": ledger.tick()} if is_cancel else _data(ledger, program)
        if is_cancel:
            name = names.STOP
        elif ledger.emits and rng.random() < 0.3:
            recent = rng.choice(ledger.emits[-3:]).event
            name, key = recent.name, recent.key
        now_ms, data = program.wall_ms(), json.dumps(fields, separators=(",", ":"))
        event_id = "e" + format_id(new_id(0, now_ms, rng.getrandbits(64)))[1:]
        call = Emit(ledger.tick(), event=Event(event_id, name, now_ms, data.encode(), key=key))
        ledger.emits.append(call)
        with suppress(LostError):
            call.said = await program.gateway.events.emit(call.event)
            call.answered = ledger.tick()
        is_cancel = name == names.OPEN and rng.random() < 0.4
        if not is_cancel:
            await program.pause(0, 1.3)


async def start_guarded(ledger: EventLedger, program: Program) -> None:
    gateway, function = program.gateway, ledger.functions[names.GUARDED]
    while await _is_set_up(ledger, program, names.GUARDED):
        body = gateway.new_start(function, _data(ledger, program), key=str(ledger.tick()))
        span = ledger.starts[body.run] = Span(ledger.tick())
        with suppress(LostError):
            await gateway.start(function, body)
            span.answered = ledger.tick()
        await program.pause(0, 2)


async def signal_workflows(ledger: EventLedger, program: Program) -> None:
    """Starts a run, and aims its signal at the time-out."""
    gateway, function = program.gateway, WORKFLOW + names.FLOW
    slot = gateway.home(function)
    while await _is_set_up(ledger, program, names.FLOW, names.JOB):
        run = new_id(slot, program.wall_ms(), ledger.tick())
        start = ledger.starts[run] = Span(ledger.tick())
        with suppress(LostError, ServerError):
            await gateway.write(wire.RunStart(NAMESPACE, run, function, b"{}"), slot)
            start.answered = ledger.tick()
            await program.pause(names.SIGNAL_MS / 1000, names.SIGNAL_MS / 300)
            signal = ledger.signals[run] = Span(ledger.tick())
            await gateway.write(wire.RunSendSignal(NAMESPACE, run, names.SIGNAL, b"true"), slot)
            signal.answered = ledger.tick()


async def feed(ledger: EventLedger, program: Program) -> None:
    slot = stream_slot(program.gateway, NAMESPACE, names.FEED)
    while await _is_set_up(ledger, program, names.FED):
        token = ledger.tick()
        span = ledger.appends[token] = Span(token)
        with suppress(LostError):
            body = StreamAppend(NAMESPACE, names.FEED, (StreamItem(b"%d" % token),))
            await program.gateway.write(body, slot)
            span.answered = ledger.tick()
        await program.pause(0, 1)


async def switch_schedule(ledger: EventLedger, program: Program) -> None:
    """Sets and removes the schedule of `TOCK`, which then forgets the slots that it has served."""
    while await _is_set_up(ledger, program, names.TOCK):
        for schedule, most_s in ((Schedule(interval_ms=names.SLOT_MS), 2.5), (None, 0.4)):
            with suppress(LostError):
                await set_schedule(program.gateway, names.TOCK, schedule)
            await program.pause(most_s / 2, most_s)


async def remove_schedules(program: Program) -> None:
    for name in (names.TICK, names.TOCK):
        while True:
            with suppress(LostError):
                await set_schedule(program.gateway, name, None)
                break


# --- workers ---


async def work(ledger: EventLedger, partition: int, program: Program) -> None:
    """It has its own gateway, since waiting for the lock of a shared event index needs a loop."""
    gateway = program.gateway_of(NAMESPACE)
    served = tuple(wire.ServedFunction(each) for each in names.SERVED)
    while True:
        take = wire.RunTaskPoll(NAMESPACE, partition, served, b"worker", wait_ms=program.wait_ms)
        with suppress(LostError, ServerError):
            for task in (await gateway.ask(take, partition)).tasks:
                await _work_on(ledger, program, gateway, task)


async def _work_on(
    ledger: EventLedger, program: Program, gateway: Gateway, task: wire.Task
) -> None:
    ledger.births[task.run].add(task.created_ms)
    ledger.shown[task.run].update(each for each in enumerate(task.steps) if each[1].order)
    host = SimpleNamespace(gateway=gateway, worker=b"worker", uses_markers=False)
    function, rng = ledger.functions[task.function], program.rng
    journal = Journal(cast("WorkerRuntime", host), task, function._policy, function._rules)
    journal.load(task.steps)
    step_id = b"%d" % ledger.tick()
    if task.function == names.WAITER and _replay_waits(journal):
        await journal.report(TaskOutcome(NextRunAction.WAIT))
    elif task.function == names.WAITER and len(journal.stored) < names.WAITS:
        wanted, ms = rng.choice((None, *range(names.IDS))), rng.choice((None, None, 500, 2000))
        wait = ledger.waits[step_id] = Wait(ledger.tick(), id=wanted, ms=ms)
        listen = encode_listen(listen_of(None if wanted is None else {"id": wanted}))
        step = wire.NewStep(step_id, names.PAID.encode(), StepKind.EVENT.value, _OPEN, listen, ms)
        if function._policy.early_events:
            journal.use_early_events()
        journal.early.unsearched[journal.add(step)] = None
        await journal.report(TaskOutcome(NextRunAction.WAIT))
        wait.answered = ledger.tick()
    elif task.function == names.NARROW and not task.step_count:
        ms = rng.randrange(100, 1500 if program.has_faults else 200)
        journal.add(wire.NewStep(step_id, b"sleep", StepKind.SLEEP.value, _OPEN, ms=ms))
        await journal.report(TaskOutcome(NextRunAction.WAIT))
    else:
        await journal.report(TaskOutcome(NextRunAction.COMPLETE, b"null"))
        ledger.completed[task.run] = ledger.tick()


def _replay_waits(journal: Journal) -> bool:
    """Returns whether one is still open, because its worker was lost after storing it."""
    for entry in journal.stored.values():
        if entry.step.status == _OPEN:
            journal.early.unsearched[entry] = None
        else:
            wait = entry.step._replace(output=encode_listen(listen_of(None)))
            journal.early.take(entry.step.output, wait)
    return bool(journal.early.unsearched)


# --- engines ---


async def follow(ledger: EventLedger, partition: int, function: bytes, program: Program) -> None:
    """Follows the events, or the trigger of a function, once the registry says so."""
    followed = TriggerRegistryEntry(NAMESPACE, function)
    while True:
        await program.pause(0, 0.3)
        try:
            if followed not in dict(await followers._entries(program.gateway_of, partition)):
                await _await_registry(program, partition, followed)
                continue
            while True:
                follower = (
                    StreamTriggerConsumer(program.gateway, function)
                    if function
                    else EventTriggerConsumer(program.gateway, partition)
                )
                try:
                    while True:
                        await follower.round(program.wait_ms)
                        if program.rng.random() < 0.2:
                            await program.pause(0, 2)
                except ConflictError:
                    ledger.met["follower overtaken"] += 1
        except LostError:
            pass


async def time_out_waits(ledger: EventLedger, partition: int, program: Program) -> None:
    """It catches up with a follower of its own, as fibers cannot wait for each other."""

    async def catch_up(cursor: bytes) -> None:
        ledger.met["wait overdue"] += 1
        follower = EventTriggerConsumer(program.gateway, partition)
        while await follower.round() and follower.cursor < cursor:
            continue

    overdue = OverdueWaits(program.gateway, partition, catch_up)
    while True:
        try:
            await overdue.round(program.wait_ms)
        except (ConflictError, LostError):
            await program.pause(0, 0.3)


async def _await_registry(program: Program, partition: int, followed: TriggerRegistryEntry) -> None:
    gateway, body = program.gateway_of(ENGINE), SystemKeysRead(ENGINE, partition, followed.key)
    page = await gateway.ask(body, partition)
    if not page.rows:
        await gateway.ask(body._replace(seen=page.digest, wait_ms=program.wait_ms), partition)


class _Interpreter(Interpreter):
    """Tasks do not share the read of a program, which needs an event loop."""

    async def _confirmed(self, gateway, key):
        self._unsent[key] = None
        return await self._load(gateway, key)


async def serve(ledger: EventLedger, partition: int, program: Program) -> None:
    """Serves schedules and workflows."""
    gateway, interpreter = program.gateway, _Interpreter()
    interpreter._chance = program.rng
    while True:
        take = EngineTaskPoll(ENGINE, partition, b"engine", wait_ms=program.wait_ms)
        with suppress(LostError, ServerError):
            for _, task in (await gateway.ask(take, partition)).tasks:
                turn = TaskContext(gateway, task, b"engine")
                if task.function.startswith(SCHEDULE):
                    await _serve_schedule(ledger, program, turn)
                else:
                    await gateway.write(await interpreter.serve(turn), slot_of_id(task.run))


async def _serve_schedule(ledger: EventLedger, program: Program, turn: TaskContext) -> None:
    """A gateway of its own records the task's first look at the clock."""
    readings: list[int] = []

    def now_ms() -> int:
        readings.append(program.wall_ms())
        return readings[-1]

    gateway = program.gateway_of(NAMESPACE)
    gateway.now_ms = now_ms
    span = Span(ledger.tick())
    report = await schedules.serve(turn._replace(gateway=gateway))
    if report.memo is not None:
        function, memo = (
            turn.task.function.removeprefix(SCHEDULE),
            ScheduleState.decode(report.memo),
        )
        run = next((each.run for each in report.posts if isinstance(each, wire.RunStart)), None)
        has_skipped = memo.skipped > ScheduleState.decode(turn.task.memo or turn.task.input).skipped
        ledger.servings.append(Serving(function, readings[0], run, memo, span, has_skipped))
    await turn.gateway.write(report, slot_of_id(report.run))
    span.answered = ledger.tick()
