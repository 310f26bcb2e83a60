"""The context of a durable function.

The methods return coroutines, so that an operation gets its id where it is called.
"""

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from datetime import UTC, datetime
from functools import partial
from inspect import isawaitable, iscoroutine
from itertools import islice
from math import ceil
from random import Random
from typing import Any, NoReturn, ParamSpec, TypeAlias, TypeVar, overload

from flo._validation.checks import within
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.functions._runtime.determinism.fingerprints import mark_of_call, mark_of_values
from flo.functions._runtime.durable import refusals, saga, steps
from flo.functions._runtime.durable.effects import Effect, track
from flo.functions._runtime.durable.replay import Replay
from flo.functions._store import topics
from flo.functions._store.arguments import backoff_ms, id_of, name_of, span_ms
from flo.functions._store.event_records import event_name, listen_of, new_event
from flo.functions._store.gateway import UNSET_PRIORITY, name_of_target, result_codec, verify_input
from flo.functions._store.step_fingerprints import StepFingerprint
from flo.functions._store.value_limits import HIGHER_LIMITS
from flo.functions._store.values import UNKNOWN, annotated, codec_of
from flo.functions.app import Function, In, Out
from flo.functions.event_types import Event
from flo.functions.outbox import Outbox, UnsentMessage, unsent_of
from flo.functions.run import Run, message_of
from flo.wire.limits import U32_MAX
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import LARGE_STEPS_MAX, WAITS_MAX, StepKind

_P = ParamSpec("_P")
_T = TypeVar("_T")
_Later: TypeAlias = Coroutine[Any, Any, _T]
_UNDO_MISTAKE = "pass a function: ctx.options(undo=f), not ctx.options(undo=f(x))"
_STARTED = ("value", "key")
"""The compared arguments of a call or a start. An outbox write has only the first."""


class Context:
    """The first parameter of a durable function. The results of its operations are stored.

    After each wait the function is replayed from the start, and completed operations return their
    stored results. Durations are seconds, a `timedelta`, or text such as "5m".

    An operation that is never awaited does not execute. Unless it was closed, the worker logs that,
    and the completed run has a `warning` in its history. For `start`, `send`, `emit` and `publish`,
    only Python warns.

    Example:
        async def welcome(ctx: Context) -> None:
            await ctx.sleep("1d")
            await ctx.step(print, "How was your first day?")
    """

    def __init__(self, replay: Replay, rules: steps.StepOptions) -> None:
        self._replay = replay
        self._rules = rules

    @property
    def run_id(self) -> str:
        """The id of the run."""
        return format_id(self._replay.task.run)

    @property
    def version(self) -> int:
        """The version that the function had when the run began."""
        return self._replay.task.version

    @property
    def event(self) -> Event | None:
        """The event that has started the run through `on=`; None if something else has.

        After `continue_as_new` its `data` is None.
        """
        trigger = self._replay.trigger
        return None if trigger is None else trigger.event

    @property
    def random(self) -> Random:
        """A random generator whose numbers repeat in each replay, per branch. Not for secrets."""
        branch, task = self._replay.named_branch(), self._replay.task
        if branch.random is None:
            branch.random = Random(b"%b%d/%b" % (task.run, task.created_ms, branch.path))
        return branch.random

    @property
    def secrets(self) -> Mapping[str, str]:
        """The values of the secrets that the function declares with `secrets=`.

        They are read each time a worker picks up the run, and are not stored with it. An undeclared
        or unset name raises KeyError.
        """
        return self._replay.secrets

    @property
    def outbox(self) -> Outbox:
        """The `Outbox` for writes that execute exactly once, when the run next saves its
        progress.

        In edition 2, later steps, calls and checkpoints wait for writes to keys, queues and
        streams. A rejected write becomes a failed step, and the run continues.
        """
        return Outbox(self._replay.host.gateway, self._post, self._replay.task.headers)

    def now(self) -> datetime:
        """Returns the current time in UTC and stores it, so that replays return the same time.

        Example:
            async def stamp(ctx: Context) -> str:
                return ctx.now().isoformat()
        """
        now = b"%d" % self._replay.host.gateway.now_ms()
        kept = steps.remember(self._replay, self._place(StepKind.VALUE, "now"), now)
        return datetime.fromtimestamp(int(kept) / 1000, UTC)

    def options(
        self,
        *,
        attempts: int | None = None,
        backoff: Duration | tuple[Duration, Duration] | None = None,
        timeout: Duration | None = None,
        name: str | None = None,
        compare_arguments: bool | None = None,
        undo: Callable[..., object] | None = None,
    ) -> "Context":
        """Returns a context whose operations use different settings. None keeps a setting.

        Without compared arguments, a step is found by name and occurrence alone, so a loop over a
        changed list gets the results of other items. The option also applies to stored steps, and
        can be removed again.

        Args:
            attempts: Maximum attempts of a step, instead of the function's.
            backoff: A step's first retry delay in seconds, or (initial, maximum).
            timeout: Time limit in seconds for each attempt of a step, and for the wait of `call`,
                `receive` and `wait_for`.
            name: The name under which a step is stored. Default: the name of its code.
            compare_arguments: If False, a replay gets an operation's stored result even if it
                passes other arguments. Default: the function's setting.
            undo: The compensation of each step, call or child of a map. It gets the result, or None
                if there is none, and then the step's arguments or the child's input. It has the
                settings that the context had before this call. It also runs for a child that has
                rolled itself back. Once it begins to undo a keyed child's result, later calls with
                `undo` and that key share a new child; other calls and starts still get the old one.

        Example:
            async def careful(ctx: Context) -> None:
                await ctx.options(attempts=2, timeout="30s").step(print, "hello")
        """
        old = self._rules
        rules = steps.StepOptions(
            old.attempts if attempts is None else within("attempts", attempts, 1, U32_MAX),
            old.backoff_ms if backoff is None else backoff_ms(backoff),
            old.timeout_ms if timeout is None else span_ms("timeout", timeout, 1),
            old.name if name is None else name_of("step name", name).decode(),
            old.compare_arguments if compare_arguments is None else bool(compare_arguments),
            old.undo if undo is None else self._compensation(undo, (), {}, _UNDO_MISTAKE),
        )
        return Context(self._replay, rules)

    @overload
    def step(
        self, code: Callable[_P, Awaitable[_T]], /, *args: _P.args, **keywords: _P.kwargs
    ) -> _Later[_T]: ...
    @overload
    def step(
        self, code: Callable[_P, _T], /, *args: _P.args, **keywords: _P.kwargs
    ) -> _Later[_T]: ...
    def step(self, code: Callable[..., Any], /, *args: Any, **keywords: Any) -> _Later[Any]:
        """Executes a function as a step on this worker, and stores its result for replays.

        The run is suspended during the backoff between attempts. Each newly stored step resets the
        function's own count of attempts.

        Args:
            code: The function to call. A blocking one executes in a thread.
            args: Positional arguments for `code`.
            keywords: Keyword arguments for `code`.

        Returns:
            The result of `code`.

        Raises:
            StepError: The step failed, and has no attempts left.

        Example:
            async def total(ctx: Context) -> int:
                return await ctx.step(sum, [1, 2, 3])
        """
        mistake = "a step needs a function: ctx.step(f, x), not ctx.step(f(x))"
        name, work = _work_of(code, args, keywords, mistake)
        codec = annotated(work.func, "return")
        saga.foresee(self._replay)
        place = self._place(StepKind.STEP, name, self._mark_of(code, work))
        if work.func is not code and (function := _function_in(code)):
            steps.admit(self._replay, place, refusals.verify_options, function, self._rules)
        if not self._is_saga:
            return self._replay.expect_await(
                place.name, steps.step(self._replay, place, work, codec, self._rules)
            )
        step = partial(steps.step, self._replay, place, work, codec, self._rules)
        return self._track(Effect(place, codec, self._rules, work), step)

    def compensate(
        self, undo: Callable[_P, object], /, *args: _P.args, **keywords: _P.kwargs
    ) -> None:
        """Registers a compensation, which undoes earlier work if the run fails permanently.

        Prefer `options(undo=...)` for a step or call. With `compensate_on_cancel`, Flo guesses from
        bytecode which one this call follows, or else precedes: between two steps, it belongs to the
        first unless that has a compensation. If the guess is unambiguous, `undo` gets that one's
        idempotency key. It also executes if that one was cut off, except for a child that has
        rolled itself back. A step without a result is repeated first, for up to 5 minutes or its
        longer `timeout`. After a failed step this call is not reached.

        The rollback is unfinished if a step lacks its result and is ambiguous or has timed out with
        `attempts=1`; if `undo` gets None for a child's missing result; if steps in a `gather` or
        other branches have succeeded and this call was not reached; or if the repeat fails. Patch
        a failed repeat with the step's result to have it undone, or with None if nothing is left.
        The run gets a `warning` if `undo` reads its idempotency key and stands between two steps or
        calls without `undo=`, since it may have needed the key of the second.

        Another run that calls a keyed child which `undo` has undone gets the old result, and a
        `warning` in its history. So does a retry, unless the guess gives `undo` to that call.

        Compensations execute as steps in reverse order, and then the run fails. A cancellation or
        missed deadline executes them only with `compensate_on_cancel`, the default of edition 2.

        A compensation cannot use `ctx`, and its result is ignored. Each is stored before the next
        begins, and each of its attempts gets the function's `timeout`.

        Args:
            undo: The function to call.
            args: Positional arguments for `undo`.
            keywords: Keyword arguments for `undo`.

        Example:
            async def book(ctx: Context) -> None:
                await ctx.step(print, "book a room")
                ctx.compensate(print, "cancel the room")
        """
        mistake = "pass a function: ctx.compensate(f, x), not ctx.compensate(f(x))"
        registered = self._compensation(undo, args, keywords, mistake)
        saga.register(self._replay, registered, self._mark_of(undo, registered.work))

    @overload
    def call(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> _Later[Out]: ...
    @overload
    def call(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> _Later[Any]: ...
    def call(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> _Later[Any]:
        """Starts a child run, and suspends this run until the child ends.

        If the run with this `key` has failed or was cancelled, the call keeps failing until that
        run is retried.

        Args:
            function: The function, or its name.
            value: The new run's input.
            key: An idempotency key. While this function's run with that key is retained, it is
                reused.
            delay: Seconds before the new run may execute (default 0).
            priority: 0 to 255; higher runs first. Default: 10, or this run's with
                `inherit_priority`.
            labels: Only a worker with all of these labels receives the new run.
            tags: Up to 16 strings by which `runs.list` finds the new run. Default: this run's.

        Returns:
            The child's result.

        Raises:
            StepError: The child ended without a result, also if a debounce has replaced it. The
                child's own status says whether its rollback has finished.
            WaitTimeoutError: The timeout set with `options` elapsed.

        Example:
            async def welcome(ctx: Context) -> str:
                return await ctx.call(greet, "Ada")
        """
        with_key = partial(
            self._replay.host.gateway.new_start,
            function,
            value,
            delay=delay,
            priority=priority,
            labels=labels,
            tags=tags,
            parent=self._replay.task.headers,
        )
        start, mark = with_key(key=key), self._mark(_STARTED, value, key)
        place = self._place(StepKind.CALL, start.function.decode(), mark)
        saga.foresee(self._replay)
        ms, inherits = self._rules.timeout_ms, priority is UNSET_PRIORITY
        steps.admit(self._replay, place, verify_input, function, value, start.input)
        call = partial(
            steps.call,
            self._replay,
            place,
            function,
            start,
            ms,
            inherits=inherits,
            with_key=with_key,
        )
        if not self._is_saga:
            return self._replay.expect_await(place.name, call())
        effect = Effect(place, result_codec(function), self._rules, values=(value,))
        effect.is_job = isinstance(function, Function) and not function._has_context
        if key is not None and self._replay.host.uses_markers:
            effect.keyed_function = start.function
        return self._track(effect, call)

    @overload
    def map(
        self, function: Function[In, Out], values: Iterable[In], *, limit: int = 100
    ) -> _Later[list[Out]]: ...
    @overload
    def map(
        self, function: str, values: Iterable[object], *, limit: int = 100
    ) -> _Later[list[Any]]: ...
    def map(
        self, function: Function[Any, Any] | str, values: Iterable[object], *, limit: int = 100
    ) -> _Later[list[Any]]:
        """Starts a child run for each value, and waits for all results.

        All values, and the room for their steps, are checked before the first child starts. Further
        children start whenever half of `limit` have finished.

        Args:
            function: The function, or its name.
            values: The inputs, in a deterministic order. A set is rejected.
            limit: Maximum concurrent child runs, 1 to 1,000 (default 100).

        Returns:
            The results, in the order of `values`.

        Raises:
            StepError: A child failed. The others are cancelled; a retry keeps the completed ones.
            ValidationError: A value is not a valid input. No child was started.

        Example:
            async def welcome(ctx: Context) -> list[str]:
                return await ctx.map(greet, ["Ada", "Alan"])
        """
        within("limit", limit, 1, WAITS_MAX)
        if isinstance(values, set | frozenset):
            raise ValidationError(
                "ctx.map cannot take a set, which has a different order on each worker: pass "
                "sorted(values)"
            )
        found = list(islice(values, LARGE_STEPS_MAX + 1))
        if len(found) > LARGE_STEPS_MAX:
            raise ValidationError(
                f"ctx.map received more than {LARGE_STEPS_MAX} values: group them into batches"
            )
        place = self._place(StepKind.CALL, name_of_target(function).decode())
        saga.foresee(self._replay)
        rules = self._rules
        calls = partial(
            steps.call_each, self._replay, place, function, found, limit=limit, rules=rules
        )
        effect = Effect(place, result_codec(function), rules, values=found, is_map=True)
        if self._is_saga:
            return self._track(effect, calls)
        return self._replay.expect_await(place.name, calls())

    @overload
    async def start(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> Run[Out]: ...
    @overload
    async def start(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> Run[Any]: ...
    async def start(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> Run[Any]:
        """Starts an independent run, exactly once, when this run next saves its progress.

        Args:
            function: The function, or its name.
            value: The new run's input.
            key: An idempotency key. While this function's run with that key is retained, it is
                reused.
            delay: Seconds before the new run may execute (default 0).
            priority: 0 to 255; higher runs first. Default: 10, or this run's with
                `inherit_priority`.
            labels: Only a worker with all of these labels receives the new run.
            tags: Up to 16 strings by which `runs.list` finds the new run. Default: this run's.

        Returns:
            The new run's handle. To wait for a result, use `call` instead.

        Example:
            async def welcome(ctx: Context) -> str:
                return (await ctx.start(greet, "Ada", delay="1h")).id
        """
        self._replay.check_open()
        run_id = self.outbox.start(
            function, value, key=key, delay=delay, priority=priority, labels=labels, tags=tags
        )
        return Run(self._replay.host.gateway, id_of(run_id), result_codec(function))

    async def send(self, run: Run[Any] | str, name: str, value: object = None) -> None:
        """Sends a message to a run, exactly once. If that run has ended or is full, the message
        is dropped, which its history notes.

        Args:
            run: The receiving run, or its id.
            name: The message name that the receiver passes to `ctx.receive`.
            value: The message's data.

        Example:
            async def approve(ctx: Context) -> None:
                run = await ctx.start(greet, "Ada")
                await ctx.send(run, "approval", True)
        """
        self._replay.check_open()
        to = id_of(getattr(run, "id", run))
        message = message_of(self._replay.host.gateway, to, name, value)
        verify = partial(UNKNOWN.verify, value, message.data, f"the message {name!r}")
        self._post(unsent_of(f"send {name}", message).of(to, value)._replace(verify=verify))

    async def emit(
        self,
        name: str,
        data: object = None,
        *,
        schema_version: int = 1,
        metadata: Mapping[str, Any] | None = None,
    ) -> str:
        """Publishes an event, exactly once, when this run next saves its progress.

        Args:
            name: The event's name.
            data: The event's data, up to 512 KiB as JSON.
            schema_version: The version of the data's schema, from 1 (default). See `Upcasters`.
            metadata: Additional data, such as a trace id; up to 8 KiB as JSON.

        Returns:
            The event's id.

        Example:
            async def ship(ctx: Context) -> None:
                await ctx.emit("order.shipped", {"id": 7})
        """
        self._replay.check_open()
        now_ms = self._replay.host.gateway.now_ms()
        event = new_event(name, data, now_ms, schema_version=schema_version, metadata=metadata)
        place = self._place(StepKind.POST, f"emit {name}", self._mark(("data",), data))
        steps.admit(self._replay, place, UNKNOWN.verify, data, event.data, f"the data of {name!r}")
        return await steps.emit(self._replay, place, event)

    async def publish(
        self,
        topic: str,
        data: object = None,
        *,
        schema_version: int = 1,
        metadata: Mapping[str, Any] | None = None,
    ) -> str:
        """Publishes a message to a topic, exactly once, when this run next saves its progress.

        Args:
            topic: The topic, as in `client.publish`.
            data: The message's data, up to 512 KiB as JSON.
            schema_version: The version of the data's schema, from 1 (default).
            metadata: Additional data, such as a trace id; up to 8 KiB as JSON.

        Returns:
            The message's id.

        Example:
            async def pack(ctx: Context) -> None:
                await ctx.publish("orders.progress", {"id": 7, "state": "packed"})
        """
        self._replay.check_open()
        gateway = self._replay.host.gateway
        message = topics.checked_message(topic, data, gateway.now_ms(), schema_version, metadata)
        place = self._place(StepKind.POST, f"publish {topic}", self._mark(("data",), data))
        what = f"the data of {topic!r}"
        steps.admit(self._replay, place, UNKNOWN.verify, data, message.data, what)
        return steps.publish(self._replay, place, message)

    def sleep(self, duration: Duration) -> _Later[None]:
        """Suspends the run for a duration, without occupying a worker or a thread.

        Args:
            duration: Seconds, a `timedelta`, or text such as "3d".

        Example:
            async def later(ctx: Context) -> None:
                await ctx.sleep("365d")
        """
        ms = span_ms("sleep", duration)
        place = self._place(StepKind.SLEEP, "sleep")
        return self._replay.expect_await(place.name, steps.sleep(self._replay, place, ms))

    def sleep_until(self, when: datetime) -> _Later[None]:
        """Suspends the run until a point in time, without occupying a worker or a thread.

        Args:
            when: A datetime with a time zone.

        Raises:
            ValidationError: `when` has no time zone.

        Example:
            async def tonight(ctx: Context) -> None:
                await ctx.sleep_until(ctx.now().replace(hour=23, minute=59))
        """
        given: object = when
        if not isinstance(given, datetime) or when.utcoffset() is None:
            raise ValidationError(
                f"invalid sleep_until {when!r}: expected a datetime with a time zone"
            )
        place = self._place(StepKind.SLEEP, "sleep_until")
        return self._replay.expect_await(
            place.name, steps.sleep_until(self._replay, place, ceil(when.timestamp() * 1000))
        )

    @overload
    def receive(
        self, name: str, kind: type[_T], *, timeout: Duration | None = None
    ) -> _Later[_T]: ...
    @overload
    def receive(
        self, name: str, kind: type[_T], *, timeout: Duration | None = None, default: Out
    ) -> _Later[_T | Out]: ...
    @overload
    def receive(
        self,
        name: str,
        kind: object = ...,
        *,
        timeout: Duration | None = None,
        default: object = ...,
    ) -> _Later[Any]: ...
    def receive(
        self,
        name: str,
        kind: object = Any,
        *,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> _Later[Any]:
        """Suspends the run until it has a message from `Run.send` or `ctx.send`.

        A wait that is cancelled, as by `first`, consumes no message. If the run ends with unread
        messages, its history notes their number.

        Args:
            name: The message's name.
            kind: The type to decode the data as. Default: any.
            timeout: Maximum wait in seconds. Default: the one set with `options`, or no limit.
            default: The value to return on timeout.

        Returns:
            The message's data, or `default`.

        Raises:
            WaitTimeoutError: The wait timed out, and there is no `default`.
            StepError: The data does not match `kind`. Edition 2 skips it unless this is caught.

        Example:
            async def ask(ctx: Context) -> bool:
                return await ctx.receive("approval", bool, timeout="3d", default=False)
        """
        name_of("message name", name)
        ms = self._rules.timeout_ms if timeout is None else span_ms("timeout", timeout)
        place = steps.place_of(self._replay, StepKind.RECEIVE, name)
        return self._replay.expect_await(
            place.name, steps.receive(self._replay, place, codec_of(kind), ms, default)
        )

    @overload
    def wait_for(
        self,
        event: str,
        kind: type[_T],
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> _Later[_T]: ...
    @overload
    def wait_for(
        self,
        event: str,
        kind: type[_T],
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: Out,
    ) -> _Later[_T | Out]: ...
    @overload
    def wait_for(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = ...,
    ) -> _Later[Any]: ...
    def wait_for(
        self,
        event: str,
        kind: object = Any,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> _Later[Any]:
        """Suspends the run until the next matching event.

        With the function's `early_events` option, all events since the run was created can match.

        The value in `match` is a string, number or boolean. A field such as
        `@event.metadata.tenant` matches metadata.

        Args:
            event: The event's name. `*` matches any text.
            kind: The type to decode the data as. Default: any.
            match: One field of the data and its required value, such as `{"id": 7}`.
            timeout: Maximum wait in seconds. Default: the one set with `options`, or no limit.
            default: The value to return on timeout.

        Returns:
            The event's data, or `default`.

        Raises:
            WaitTimeoutError: The wait timed out, and there is no `default`.
            StepError: The data does not match `kind`. Edition 2 skips it unless this is caught.

        Example:
            async def paid(ctx: Context, order: int) -> int:
                payment = await ctx.wait_for("paid", dict, match={"order": order}, timeout="3d")
                return payment["amount"]
        """
        return self._wait_for(event, kind, match, timeout, default=default, is_whole=False)

    @overload
    def wait_for_event(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> _Later[Event]: ...
    @overload
    def wait_for_event(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: Out,
    ) -> _Later[Event | Out]: ...
    def wait_for_event(
        self,
        event: str,
        kind: object = Any,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> _Later[Any]:
        """Like `wait_for`, but returns the whole `Event`, with its name, version and metadata.

        Both store the same step, so code may change from one to the other while runs wait.

        Args:
            event: The event's name. `*` matches any text.
            kind: The type to decode the event's `data` as. Default: any.
            match: One field of the data and its required value, such as `{"id": 7}`.
            timeout: Maximum wait in seconds. Default: the one set with `options`, or no limit.
            default: The value to return on timeout.

        Returns:
            The event, or `default`.

        Raises:
            WaitTimeoutError: The wait timed out, and there is no `default`.
            StepError: The data does not match `kind`. Edition 2 skips it unless this is caught.

        Example:
            async def decided(ctx: Context, order: int) -> bool:
                answer = await ctx.wait_for_event("review.*", match={"order": order})
                return answer.name == "review.approved"
        """
        return self._wait_for(event, kind, match, timeout, default=default, is_whole=True)

    def first(self, *rivals: Awaitable[_T]) -> _Later[_T]:
        """Runs several operations concurrently until one finishes, and cancels the others.

        The winner is stored before the function continues.

        Args:
            rivals: One or more awaitables.

        Returns:
            The winner's result. If the winner raised an exception, that propagates.

        Example:
            async def ask(ctx: Context) -> str | None:
                return await ctx.first(ctx.receive("answer", str), ctx.sleep("1h"))
        """
        if not rivals or not all(map(isawaitable, rivals)):
            raise ValidationError(
                "ctx.first needs awaitables, for example ctx.first(ctx.sleep(1), other())"
            )
        place = self._place(StepKind.VALUE, "first")
        return self._replay.expect_await(place.name, steps.first(self._replay, place, rivals))

    def checkpoint(self) -> _Later[None]:
        """Returns when the cluster has stored all earlier steps, so that no crash repeats them.

        Example:
            async def careful(ctx: Context) -> None:
                await ctx.step(print, "expensive")
                await ctx.checkpoint()
        """
        place = self._place(StepKind.VALUE, "checkpoint")
        return self._replay.expect_await(place.name, steps.checkpoint(self._replay, place))

    def continue_as_new(self, value: object = None) -> NoReturn:
        """Restarts the run with a new input, discarding its steps and compensations.

        The run keeps its id, key, callers, deadline and unread messages, and with `early_events`
        its unread events. The call does not return.

        Args:
            value: The new input.

        Example:
            async def count(ctx: Context, total: int) -> None:
                total += await ctx.receive("add", int)
                ctx.continue_as_new(total)
        """
        self._replay.branch()
        self._replay.continue_as_new(value)

    def set_outcome(self, outcome: str) -> None:
        """Sets the named outcome with which the run completes. A workflow can branch on it.

        Args:
            outcome: The name to use instead of "success".

        Example:
            async def review(ctx: Context, amount: int) -> None:
                ctx.set_outcome("approved" if amount < 100 else "rejected")
        """
        self._replay.journal.outcome = name_of("outcome", outcome)

    def _wait_for(
        self,
        event: str,
        kind: object,
        match: Mapping[str, object] | None,
        timeout: Duration | None,
        *,
        default: object,
        is_whole: bool,
    ) -> _Later[Any]:
        replay, codec, listen = self._replay, codec_of(kind), listen_of(match)
        ms = self._rules.timeout_ms if timeout is None else span_ms("timeout", timeout)
        if "*" in event_name(event, is_pattern=True) and not replay.task.size_class:
            raise ValidationError(f"a wait for the pattern {event!r} needs {HIGHER_LIMITS}")
        place = steps.place_of(replay, StepKind.EVENT, event, self._mark(("match",), match))
        wait = steps.wait_for(
            replay, place, codec, listen, ms=ms, default=default, is_whole=is_whole
        )
        return replay.expect_await(place.name, wait)

    @property
    def _is_saga(self) -> bool:
        journal = self._replay.journal
        return bool(journal.expects_undo or journal.undos or self._rules.undo)

    def _compensation(
        self, undo: object, args: Iterable[object], keywords: Mapping[str, object], mistake: str
    ) -> saga.Compensation:
        name, work = _work_of(undo, args, keywords, mistake)
        return saga.Compensation(self._rules.name or name, work, self._rules, _function_in(undo))

    def _track(self, effect: Effect, operation: "partial[_Later[Any]]") -> _Later[Any]:
        replay, undo = self._replay, self._rules.undo
        if undo is not None and effect.place.id not in replay.journal.undos:
            try:
                refusals.verify_undo(undo, effect.work)
            except ValidationError as error:
                refusals.reject(replay, error)
        return replay.expect_await(effect.place.name, track(replay, effect, operation))

    def _place(
        self, kind: StepKind, name: str, mark: StepFingerprint | None = None
    ) -> steps.StepHeader:
        return steps.place_of(self._replay, kind, self._rules.name or name, mark)

    def _mark(self, names: tuple[str, ...], *values: object) -> StepFingerprint:
        mark = mark_of_values(values, self._replay.secrets, self._replay.matcher.forms, names)
        mark.compares_arguments = self._rules.compare_arguments
        return mark

    def _mark_of(self, code: object, work: "partial[Any]") -> StepFingerprint:
        is_named = self._rules.name is not None or isinstance(code, Function)
        replay = self._replay
        mark = mark_of_call(work, replay.secrets, replay.matcher.forms, is_named=is_named)
        mark.compares_arguments = self._rules.compare_arguments
        return mark

    def _post(self, unsent: UnsentMessage) -> str:
        names = ("run", "value") if unsent.name.startswith("send ") else _STARTED
        place = self._place(StepKind.POST, unsent.name, self._mark(names, *unsent.given))
        if unsent.verify is not None:
            steps.admit(self._replay, place, unsent.verify)
        return steps.remember(self._replay, place, unsent.receipt.encode(), unsent).decode()


def _function_in(code: object) -> Function[Any, Any] | None:
    inner = code.func if type(code) is partial else code
    return inner if isinstance(inner, Function) else None


def _work_of(
    code: object, args: Iterable[object], keywords: Mapping[str, object], mistake: str
) -> tuple[str, "partial[Any]"]:
    """The name of a step's code, and its call."""
    if not callable(code):
        if iscoroutine(code):
            code.close()
        raise ValidationError(mistake)
    if isinstance(code, Function):
        return code.name, partial(code._code, *args, **keywords)
    work = partial(code, *args, **keywords)
    return getattr(work.func, "__name__", None) or type(work.func).__name__, work
