"""Runs a function in a test, without a server; docs/testing.md has the other ways."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

from flo.exceptions import RunFailedError, ValidationError
from flo.functions._event_records import new_event
from flo.functions._rehearsal import Rehearsal
from flo.functions._values import text_of
from flo.functions.app import Function, In
from flo.functions.run import message_of
from flo.wire.run_ids import format_id
from flo.wire.run_terms import RunState

__all__ = ["run"]


def run(
    function: Function[In, Any],
    value: In | None = None,
    *,
    steps: Mapping[Any, object] | None = None,
    messages: Mapping[str, object] | Iterable[tuple[str, object]] = (),
    events: Mapping[str, object] | Iterable[tuple[str, object]] = (),
    outbox: list[Any] | None = None,
    version: int | None = None,
    secrets: Mapping[str, str] | None = None,
) -> Any:
    """Returns the result of a run whose waits take no time. In an event loop, await it.

    steps: what replaces steps and called functions, by their code or name: a result, an exception
        to raise, or a function. The others really run.
    messages: what was sent to the run, by name; pairs may repeat a name.
    events: the data of events, in the same forms. Each comes once, when a `wait_for` matches it.
    outbox: a list that gets the requests of `ctx.outbox`, `ctx.start`, `ctx.send` and `ctx.emit`.
    version: `ctx.version`, for a run that an earlier version began.
    secrets: values by name. Each function gets those that it declares.

    Raises RunFailedError, and ValidationError if the run would wait for ever.

    Example:
        import flo.testing

        @App().function
        async def ask(ctx: Context) -> bool:
            return await ctx.receive("approval", bool, timeout="3d", default=False)

        print(flo.testing.run(ask, messages={"approval": True}))  # True
    """
    if not isinstance(function, Function):
        raise ValidationError(f"{function!r} is no function of an app: use @app.function")
    replaced = {_name_of(key): given for key, given in (steps or {}).items()}
    rehearsal = Rehearsal(replaced, [] if outbox is None else outbox)
    rehearsal.secrets.update(secrets or {})
    start = rehearsal.new_start(function, value)
    main = rehearsal.add(function, start._replace(version=version or start.version))
    for name, data in messages.items() if isinstance(messages, Mapping) else messages:
        message = message_of(rehearsal, start.run, name, data)
        main.messages[message.name].append(message.data)
    for name, data in events.items() if isinstance(events, Mapping) else events:
        rehearsal.coming.append(new_event(name, data, rehearsal.now_ms()))

    async def play() -> object:
        await rehearsal.play(main)
        if main.state is not RunState.COMPLETED:
            cause = None if main.attempt is None else main.attempt.error
            raise RunFailedError(format_id(start.run), "failed", text_of(main.output)) from cause
        return function._result.decode(main.output, "the result of the run")

    return play() if _is_in_loop() else asyncio.run(play())


def _name_of(key: object) -> str:
    return key.name if isinstance(key, Function) else str(getattr(key, "__name__", key))


def _is_in_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
