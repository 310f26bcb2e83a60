"""The context of a durable function that is written with `def`.

The function runs in a thread, and its branch in the event loop carries out what it asks for.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from datetime import datetime
from inspect import iscoroutine
from random import Random
from threading import Lock
from time import sleep
from typing import Any, NoReturn, ParamSpec, TypeVar, cast, overload

from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.functions._runtime.durable import saga, steps
from flo.functions._runtime.durable.replay import Replay
from flo.functions._store.gateway import UNSET_PRIORITY
from flo.functions.app import Function, In, Out
from flo.functions.context import Context as AsyncContext
from flo.functions.event_types import Event
from flo.functions.outbox import Outbox

_P = ParamSpec("_P")
_T = TypeVar("_T")

_bridge: ContextVar["_ThreadToLoopBridge"] = ContextVar("flo bridge")


class _ThreadToLoopBridge:
    """Carries the requests of one thread to its branch."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._lock = Lock()
        self._is_closed = False
        self.requests: asyncio.Queue[Callable[[], object] | None] = asyncio.Queue()
        self.answer: Future[object] = Future()

    def ask(self, request: Callable[[], object]) -> object:
        with self._lock:
            if self._is_closed:
                raise asyncio.CancelledError
            self.answer = Future()
            self._loop.call_soon_threadsafe(self.requests.put_nowait, request)
        try:
            return self.answer.result()
        except BaseException:
            self.answer = Future()  # The error's traceback holds this object.
            raise

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            if not self.answer.done():
                self.answer.set_exception(asyncio.CancelledError())


async def in_thread(replay: Replay, code: Callable[[], _T]) -> _T:
    """Runs code that uses a blocking context."""
    branch, bridge = replay.branch(), _ThreadToLoopBridge()
    _bridge.set(bridge)
    thread = replay.host.in_thread(code)
    thread.add_done_callback(lambda _: bridge.requests.put_nowait(None))
    try:
        while True:
            branch.in_thread = True
            request = await bridge.requests.get()
            branch.in_thread = False
            replay.wake()
            if request is None:
                return cast(_T, thread.result())
            try:
                result = request()
                bridge.answer.set_result(await result if iscoroutine(result) else result)
            except (Exception, asyncio.CancelledError) as error:  # The thread raises it.
                replay.check_open()
                bridge.answer.set_exception(error)
    finally:
        if not thread.cancel():
            thread.exception()
        bridge.close()
        del thread  # Its error's traceback holds this frame, and the code's local values.


class Context:
    """The first parameter of a durable `def` function: `flo.Context` with methods that block.

    When the run is suspended, they raise `asyncio.CancelledError`, which must not be suppressed.

    Example:
        def welcome(ctx: Context) -> None:
            ctx.sleep("1d")
            ctx.step(print, "How was your first day?")
    """

    def __init__(self, wrapped: AsyncContext) -> None:
        self._wrapped = wrapped

    @property
    def outbox(self) -> Outbox:
        """The `Outbox` for writes that execute exactly once, when the run next saves its
        progress.
        """
        replay = self._wrapped._replay
        return Outbox(
            replay.host.gateway,
            lambda unsent: self._ask(lambda: self._wrapped._post(unsent)),
            replay.task.headers,
        )

    def start(
        self,
        function: Function[In, Any] | str,
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> str:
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
            The new run's id.

        Example:
            def welcome(ctx: Context) -> str:
                return ctx.start(greet, "Ada", delay="1h")
        """
        return self.outbox.start(
            function, value, key=key, delay=delay, priority=priority, labels=labels, tags=tags
        )

    def send(self, run: str, name: str, value: object = None) -> None:
        """Sends a message to a run, exactly once. It is dropped if that run has ended.

        Args:
            run: The receiving run's id.
            name: The message name that the receiver passes to `ctx.receive`.
            value: The message's data.

        Example:
            def approve(ctx: Context) -> None:
                ctx.send(ctx.start(greet, "Ada"), "approval", True)
        """
        self._wait(lambda: self._wrapped.send(run, name, value))

    def first(self, *rivals: Callable[[], _T]) -> _T:
        """Calls several functions, each in its own thread, until one finishes.

        Args:
            rivals: One or more functions without parameters.

        Returns:
            The winner's result. If the winner raised an exception, that propagates.

        Example:
            def ask(ctx: Context) -> str | None:
                return ctx.first(lambda: ctx.receive("answer", str), lambda: ctx.sleep("1h"))
        """
        if not rivals or not all(map(callable, rivals)):
            raise ValidationError(
                "ctx.first needs functions, for example ctx.first(lambda: ctx.sleep(1), other)"
            )
        replay = self._wrapped._replay
        return self._wait(lambda: self._wrapped.first(*(in_thread(replay, one) for one in rivals)))

    def _ask(self, request: Callable[[], _T]) -> _T:
        replay = self._wrapped._replay
        branch = replay.branch()
        saga.foresee(replay)
        if replay.tree.is_closed and (pause_s := replay.late_pause_s()):
            sleep(pause_s)
        branch.thread_frame, branch.is_unwinding = sys._getframe(1), sys.exception() is not None
        try:
            return cast(_T, _bridge.get().ask(request))
        finally:
            branch.thread_frame = None

    def _wait(self, request: Callable[[], Awaitable[_T]]) -> _T:
        return cast(_T, self._ask(request))

    # `make generate` writes the rest of this file from context.py: do not edit below.

    @property
    def run_id(self) -> str:
        """The id of the run."""
        return self._wrapped.run_id

    @property
    def version(self) -> int:
        """The version that the function had when the run began."""
        return self._wrapped.version

    @property
    def event(self) -> Event | None:
        """The event that has started the run through `on=`; None if something else has.

        After `continue_as_new` its `data` is None.
        """
        return self._wrapped.event

    @property
    def random(self) -> Random:
        """A random generator whose numbers repeat in each replay, per branch. Not for secrets."""
        return self._wrapped.random

    @property
    def secrets(self) -> Mapping[str, str]:
        """The values of the secrets that the function declares with `secrets=`.

        They are read each time a worker picks up the run, and are not stored with it. An undeclared
        or unset name raises KeyError.
        """
        return self._wrapped.secrets

    def now(self) -> datetime:
        """Returns the current time in UTC and stores it, so that replays return the same time.

        Example:
            def stamp(ctx: Context) -> str:
                return ctx.now().isoformat()
        """
        return self._ask(self._wrapped.now)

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
            def careful(ctx: Context) -> None:
                ctx.options(attempts=2, timeout="30s").step(print, "hello")
        """
        return Context(
            self._wrapped.options(
                attempts=attempts,
                backoff=backoff,
                timeout=timeout,
                name=name,
                compare_arguments=compare_arguments,
                undo=undo,
            )
        )

    @overload
    def step(
        self, code: Callable[_P, Awaitable[_T]], /, *args: _P.args, **keywords: _P.kwargs
    ) -> _T: ...
    @overload
    def step(self, code: Callable[_P, _T], /, *args: _P.args, **keywords: _P.kwargs) -> _T: ...
    def step(self, code: Callable[..., Any], /, *args: Any, **keywords: Any) -> Any:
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
            def total(ctx: Context) -> int:
                return ctx.step(sum, [1, 2, 3])
        """
        return self._wait(lambda: self._wrapped.step(code, *args, **keywords))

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
            def book(ctx: Context) -> None:
                ctx.step(print, "book a room")
                ctx.compensate(print, "cancel the room")
        """
        self._ask(lambda: self._wrapped.compensate(undo, *args, **keywords))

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
    ) -> Out: ...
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
    ) -> Any: ...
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
    ) -> Any:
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
            def welcome(ctx: Context) -> str:
                return ctx.call(greet, "Ada")
        """
        return self._wait(
            lambda: self._wrapped.call(
                function, value, key=key, delay=delay, priority=priority, labels=labels, tags=tags
            )
        )

    @overload
    def map(
        self, function: Function[In, Out], values: Iterable[In], *, limit: int = 100
    ) -> list[Out]: ...
    @overload
    def map(self, function: str, values: Iterable[object], *, limit: int = 100) -> list[Any]: ...
    def map(
        self, function: Function[Any, Any] | str, values: Iterable[object], *, limit: int = 100
    ) -> list[Any]:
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
            def welcome(ctx: Context) -> list[str]:
                return ctx.map(greet, ["Ada", "Alan"])
        """
        return self._wait(lambda: self._wrapped.map(function, values, limit=limit))

    def emit(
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
            def ship(ctx: Context) -> None:
                ctx.emit("order.shipped", {"id": 7})
        """
        return self._wait(
            lambda: self._wrapped.emit(name, data, schema_version=schema_version, metadata=metadata)
        )

    def publish(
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
            def pack(ctx: Context) -> None:
                ctx.publish("orders.progress", {"id": 7, "state": "packed"})
        """
        return self._wait(
            lambda: self._wrapped.publish(
                topic, data, schema_version=schema_version, metadata=metadata
            )
        )

    def sleep(self, duration: Duration) -> None:
        """Suspends the run for a duration, without occupying a worker or a thread.

        Args:
            duration: Seconds, a `timedelta`, or text such as "3d".

        Example:
            def later(ctx: Context) -> None:
                ctx.sleep("365d")
        """
        self._wait(lambda: self._wrapped.sleep(duration))

    def sleep_until(self, when: datetime) -> None:
        """Suspends the run until a point in time, without occupying a worker or a thread.

        Args:
            when: A datetime with a time zone.

        Raises:
            ValidationError: `when` has no time zone.

        Example:
            def tonight(ctx: Context) -> None:
                ctx.sleep_until(ctx.now().replace(hour=23, minute=59))
        """
        self._wait(lambda: self._wrapped.sleep_until(when))

    @overload
    def receive(self, name: str, kind: type[_T], *, timeout: Duration | None = None) -> _T: ...
    @overload
    def receive(
        self, name: str, kind: type[_T], *, timeout: Duration | None = None, default: Out
    ) -> _T | Out: ...
    @overload
    def receive(
        self,
        name: str,
        kind: object = ...,
        *,
        timeout: Duration | None = None,
        default: object = ...,
    ) -> Any: ...
    def receive(
        self,
        name: str,
        kind: object = Any,
        *,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> Any:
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
            def ask(ctx: Context) -> bool:
                return ctx.receive("approval", bool, timeout="3d", default=False)
        """
        return self._wait(
            lambda: self._wrapped.receive(name, kind, timeout=timeout, default=default)
        )

    @overload
    def wait_for(
        self,
        event: str,
        kind: type[_T],
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> _T: ...
    @overload
    def wait_for(
        self,
        event: str,
        kind: type[_T],
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: Out,
    ) -> _T | Out: ...
    @overload
    def wait_for(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = ...,
    ) -> Any: ...
    def wait_for(
        self,
        event: str,
        kind: object = Any,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> Any:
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
            def paid(ctx: Context, order: int) -> int:
                payment = ctx.wait_for("paid", dict, match={"order": order}, timeout="3d")
                return payment["amount"]
        """
        return self._wait(
            lambda: self._wrapped.wait_for(
                event, kind, match=match, timeout=timeout, default=default
            )
        )

    @overload
    def wait_for_event(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Event: ...
    @overload
    def wait_for_event(
        self,
        event: str,
        kind: object = ...,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: Out,
    ) -> Event | Out: ...
    def wait_for_event(
        self,
        event: str,
        kind: object = Any,
        *,
        match: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
        default: object = steps.NO_DEFAULT,
    ) -> Any:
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
            def decided(ctx: Context, order: int) -> bool:
                answer = ctx.wait_for_event("review.*", match={"order": order})
                return answer.name == "review.approved"
        """
        return self._wait(
            lambda: self._wrapped.wait_for_event(
                event, kind, match=match, timeout=timeout, default=default
            )
        )

    def checkpoint(self) -> None:
        """Returns when the cluster has stored all earlier steps, so that no crash repeats them.

        Example:
            def careful(ctx: Context) -> None:
                ctx.step(print, "expensive")
                ctx.checkpoint()
        """
        self._wait(self._wrapped.checkpoint)

    def continue_as_new(self, value: object = None) -> NoReturn:
        """Restarts the run with a new input, discarding its steps and compensations.

        The run keeps its id, key, callers, deadline and unread messages, and with `early_events`
        its unread events. The call does not return.

        Args:
            value: The new input.

        Example:
            def count(ctx: Context, total: int) -> None:
                total += ctx.receive("add", int)
                ctx.continue_as_new(total)
        """
        self._ask(lambda: self._wrapped.continue_as_new(value))

    def set_outcome(self, outcome: str) -> None:
        """Sets the named outcome with which the run completes. A workflow can branch on it.

        Args:
            outcome: The name to use instead of "success".

        Example:
            def review(ctx: Context, amount: int) -> None:
                ctx.set_outcome("approved" if amount < 100 else "rejected")
        """
        self._wrapped.set_outcome(outcome)
