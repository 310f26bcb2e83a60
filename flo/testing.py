"""Test helpers that run functions in memory, or check code against stored runs. See
docs/functions/testing.md."""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from time import time_ns
from typing import Any, TypeAlias, cast

from flo._validation.names import encode_key
from flo.client import FloClient
from flo.exceptions import RunFailedError, ValidationError
from flo.functions._runtime.determinism.checking import ReplayCheck
from flo.functions._runtime.testing.given_events import recorded, start_by
from flo.functions._runtime.testing.in_memory import InMemoryGateway, InMemoryRun
from flo.functions._sourcing.log import public
from flo.functions._store import event_records
from flo.functions._store.event_records import data_of
from flo.functions._store.gateway import verify_input
from flo.functions._store.output import decode_chunk
from flo.functions._store.step_ids import UNDO
from flo.functions._store.tags import tags_of, with_tags
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import App, Function, In
from flo.functions.check_types import CheckedRun, CheckReport
from flo.functions.event_types import Event
from flo.functions.record_types import Record, RecordedStep
from flo.functions.run import message_of
from flo.functions.worker import check_app
from flo.wire.messages.run import Step
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import RunState, StepKind, StepStatus

__all__ = [
    "CheckReport",
    "CheckedRun",
    "Record",
    "RecordedStep",
    "check",
    "new_event",
    "record",
    "run",
]

_Events: TypeAlias = Mapping[str, object] | Iterable[tuple[str, object] | Event]
_Messages: TypeAlias = Mapping[str, object] | Iterable[tuple[str, object] | tuple[str, object, str]]
_UNLISTED = (StepKind.TRY, StepKind.VALUE, StepKind.POST)


def run(
    function: Function[In, Any],
    value: In | None = None,
    *,
    steps: Mapping[Any, object] | None = None,
    calls: Mapping[Any, object] | None = None,
    messages: _Messages = (),
    event: Event | None = None,
    events: _Events = (),
    outbox: list[Any] | None = None,
    version: int | None = None,
    secrets: Mapping[str, str] | None = None,
    tags: Iterable[str] = (),
    state: object = None,
    replay: bool = False,
) -> Any:
    """Executes a function in memory, skipping all waiting time. In an event loop, await it.

    Args:
        function: The function under test.
        value: The run's input.
        steps: Mocks for steps, compensations and called functions, keyed by callable or name. Each
            is a result, an exception to raise, or a function. Anything without a mock executes.
        calls: Mocks for functions only, including those that the run starts.
        messages: Messages for `ctx.receive`: a dict by name, or (name, value) pairs to repeat a
            name. A third item is an idempotency key, as in `run.send`.
        event: The event that starts the run, in place of `value`; see `new_event`.
        events: Events for `ctx.wait_for`: a dict of data by name, or a list of such pairs and of
            `Event`s. Each is delivered once.
        outbox: A list that collects the requests of `ctx.outbox`, `ctx.start`, `ctx.send` and
            `ctx.emit`.
        version: The value of `ctx.version`, to simulate a run that an earlier version began.
        secrets: Secret values by name. Each function receives those that it declares.
        tags: The run's tags, which the runs that it starts inherit.
        state: The value of `current_run().state`. Default: the app's lifespan is executed.
        replay: With edition 2, finally replay the code up to its last step with arguments, as after
            a crash. Arguments that differ between replays cause a `RuntimeWarning`.

    Returns:
        The function's result.

    Raises:
        RunFailedError: The run failed.
        ValidationError: The run would wait forever.

    Example:
        import flo.testing

        @App(edition=2).function
        async def ask(ctx: Context) -> bool:
            return await ctx.receive("approval", bool, timeout="3d", default=False)

        print(flo.testing.run(ask, messages={"approval": True}))  # True
    """
    in_memory = _in_memory(steps, calls, events, outbox, secrets)
    in_memory.state, in_memory.replays_again = state, replay
    main = _first_run(in_memory, function, value, messages, version, event=event, tags=tags)

    async def play() -> object:
        await in_memory.play(main)
        if main.state is not RunState.COMPLETED:
            cause = None if main.attempt is None else main.attempt.error
            run_id = format_id(main.start.run)
            raise RunFailedError(run_id, "failed", text_of(main.output)) from cause
        return function._result.decode(main.output, "the result of the run")

    return play() if _is_in_loop() else asyncio.run(play())


def record(
    function: Function[In, Any],
    value: In | None = None,
    *,
    steps: Mapping[Any, object] | None = None,
    calls: Mapping[Any, object] | None = None,
    messages: _Messages = (),
    event: Event | None = None,
    events: _Events = (),
    outbox: list[Any] | None = None,
    version: int | None = None,
    secrets: Mapping[str, str] | None = None,
    tags: Iterable[str] = (),
    state: object = None,
    replay: bool = False,
) -> Any:
    """Executes a function in memory like `run`, and records it. In an event loop, await it.

    Args:
        function: The function under test.
        value: The run's input.
        steps: Mocks for steps, compensations and called functions, keyed by callable or name. Each
            is a result, an exception to raise, or a function. Anything without a mock executes.
        calls: Mocks for functions only, including those that the run starts.
        messages: Messages for `ctx.receive`: a dict by name, or (name, value) pairs to repeat a
            name. A third item is an idempotency key, as in `run.send`.
        event: The event that starts the run, in place of `value`; see `new_event`.
        events: Events for `ctx.wait_for`: a dict of data by name, or a list of such pairs and of
            `Event`s. Each is delivered once.
        outbox: A list that collects the requests of `ctx.outbox`, `ctx.start`, `ctx.send` and
            `ctx.emit`.
        version: The value of `ctx.version`, to simulate a run that an earlier version began.
        secrets: Secret values by name. Each function receives those that it declares.
        tags: The run's tags, which the runs that it starts inherit.
        state: The value of `current_run().state`. Default: the app's lifespan is executed.
        replay: With edition 2, finally replay the code up to its last step with arguments, as after
            a crash. Arguments that differ between replays cause a `RuntimeWarning`.

    Returns:
        A `Record` of the outcome and the steps, even if the run failed.

    Raises:
        ValidationError: The run would wait forever.

    Example:
        import flo.testing

        @App(edition=2).function
        async def trip(ctx: Context) -> None:
            ctx.compensate(print, "cancel the flight")
            await ctx.call("book car")

        record = flo.testing.record(trip, steps={print: None}, calls={"book car": OSError()})
        print(record.status, record.compensations)  # failed ['print']
    """
    in_memory = _in_memory(steps, calls, events, outbox, secrets)
    in_memory.state, in_memory.replays_again = state, replay
    main = _first_run(in_memory, function, value, messages, version, event=event, tags=tags)

    async def play() -> Record:
        await in_memory.play(main)
        done = [_recorded(step) for step in main.steps if step.kind not in _UNLISTED]
        chunks = [decode_chunk(f"0-{at}", each) for at, each in enumerate(main.chunks, 1)]
        if main.state is not RunState.COMPLETED:
            return Record("failed", None, text_of(main.output), done, chunks)
        output = function._result.decode(main.output, "the result of the run")
        return Record("completed", output, None, done, chunks)

    return play() if _is_in_loop() else asyncio.run(play())


def new_event(
    name: str,
    data: object = None,
    *,
    schema_version: int = 1,
    metadata: Mapping[str, Any] | None = None,
) -> Event:
    """Returns an event as `emit` would make it, for `run`, `record` or a projection's code.

    Args:
        name: The event's name.
        data: The event's data.
        schema_version: The version of the data's schema, from 1 (default).
        metadata: Additional data.

    Raises:
        ValidationError: An argument is invalid.

    Example:
        import flo.testing

        @App(edition=2).function(on="order.*")
        async def audit(ctx: Context, order: dict) -> str:
            return ctx.event.name

        print(flo.testing.run(audit, event=flo.testing.new_event("order.paid", {})))  # order.paid
    """
    made = event_records.new_event(
        name, data, time_ns() // 1_000_000, schema_version=schema_version, metadata=metadata
    )
    return public(made, json.loads(made.data))


def check(app: App, client: object, *, progress: Callable[[int, int], object] | None = None) -> Any:
    """Checks that an app's code can replay the unfinished runs in the client's namespace.

    No step executes and nothing is stored, but code outside of steps does execute.

    Args:
        app: The app to check.
        client: A connected `FloClient` (await the call) or `flo.sync.FloClient`.
        progress: Called after each run with the number checked and the total.

    Returns:
        A `CheckReport` that lists the incompatible runs.

    Example:
        import flo.testing

        report = await flo.testing.check(app, client)
        print(report.ok, [(run.id, run.reason) for run in report.problems])  # True []
    """
    check_app(app)
    wrapped = getattr(client, "_wrapped", client)
    if not isinstance(wrapped, FloClient):
        raise ValidationError(f"invalid client {client!r:.80}: expected a FloClient")
    checking = ReplayCheck(wrapped.runs._gateway, app, progress).run()
    return checking if wrapped is client else cast(Any, client)._runner.run(checking)


def _in_memory(
    steps: Mapping[Any, object] | None,
    calls: Mapping[Any, object] | None,
    events: _Events,
    outbox: list[Any] | None,
    secrets: Mapping[str, str] | None,
) -> InMemoryGateway:
    in_memory = InMemoryGateway(_by_name(steps), [] if outbox is None else outbox)
    in_memory.calls = _by_name(calls)
    in_memory.secrets.update(secrets or {})
    for each in events.items() if isinstance(events, Mapping) else events:
        if isinstance(each, Event):
            in_memory.coming.append(recorded(each))
        else:
            name, data = each
            in_memory.coming.append(event_records.new_event(name, data, in_memory.now_ms()))
    return in_memory


def _first_run(
    in_memory: InMemoryGateway,
    function: object,
    value: object,
    messages: _Messages,
    version: int | None,
    *,
    event: Event | None,
    tags: Iterable[str],
) -> InMemoryRun:
    if not isinstance(function, Function):
        raise ValidationError(f"{function!r} is not a function of an app: use @app.function")
    if event is None:
        start = in_memory.new_start(function, value)
        if function._is_strict:
            verify_input(function, value, start.input)
    elif value is None:
        start = start_by(in_memory, function, event)
    else:
        raise ValidationError("pass either value or event=: the event's data is the input")
    start = start._replace(headers=with_tags(start.headers, tags_of(tags)))
    main = in_memory.add(function, start._replace(version=version or start.version))
    seen: set[tuple[bytes, bytes]] = set()
    for name, data, *key in messages.items() if isinstance(messages, Mapping) else messages:
        message = message_of(in_memory, start.run, name, data)
        keyed = {(message.name, encode_key(message.namespace, each)) for each in key}
        if not keyed & seen:
            main.messages.append((message.name, message.data))
        seen |= keyed
    return main


def _recorded(step: Step) -> RecordedStep:
    kind = "undo" if step.id.startswith(UNDO) else StepKind(step.kind).name.lower()
    status = StepStatus(step.status or StepStatus.CUT)
    head = text_of(step.name), kind, status.name.lower()
    if status is StepStatus.FAILED:
        return RecordedStep(*head, error=text_of(step.output))
    if status is not StepStatus.DONE:
        return RecordedStep(*head)
    output = data_of(step.output) if step.kind == StepKind.EVENT else step.output
    return RecordedStep(*head, UNKNOWN.decode(output, "the output"))


def _by_name(given: Mapping[Any, object] | None) -> dict[str, object]:
    return {_name_of(key): stand_in for key, stand_in in (given or {}).items()}


def _name_of(key: object) -> str:
    return key.name if isinstance(key, Function) else str(getattr(key, "__name__", key))


def _is_in_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
