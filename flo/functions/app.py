"""An app: the functions and projections that a worker serves, with their rules."""

import inspect
import json
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import cached_property, partial, update_wrapper, wraps
from types import MappingProxyType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypeVar,
    cast,
    overload,
)

from flo._util.annotations import signature_of
from flo._validation.checks import within
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.functions._editions import WorkerPolicy, edition_of
from flo.functions._options import (
    CACHED_RUNS_MAX,
    Cancellers,
    Debounce,
    check_cache,
    check_paths,
    check_rules,
    checked_lifespan,
    checked_middleware,
    patterns_of,
    per_second_of,
    rules_of,
    settings_of,
)
from flo.functions._options import LEASE_MS_MIN as LEASE_MS_MIN
from flo.functions._store.arguments import name_of, span_ms
from flo.functions._store.schedules import Schedule, check_name, schedule_of
from flo.functions._store.secrets import declared
from flo.functions._store.trigger_filters import checked_filter
from flo.functions._store.values import Codec, annotated, annotation_of, codec_of
from flo.functions.job_types import Failure
from flo.functions.projection import Projection, State
from flo.functions.upcasters import Upcasters, checked_upcasters
from flo.wire.limits import U32_MAX
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.phrases import INPUT_OF

if TYPE_CHECKING:
    from flo.functions.blocking import Context as BlockingContext
    from flo.functions.context import Context
    from flo.functions.current import Middleware

_NO_RULES = RunSchedulingRules()
_FIRST_POLICY = WorkerPolicy()

In = TypeVar("In")
Out = TypeVar("Out")
_Lifespan: TypeAlias = Callable[
    [], AbstractAsyncContextManager[object] | AbstractContextManager[object]
]


class Function(Generic[In, Out]):
    """A function registered with `@app.function`, generic in its input and result types.

    Pass it to `client.start` to create a run. Calling it directly executes its code locally.

    Example:
        @App(edition=2).function
        async def double(number: int) -> int:
            return 2 * number

        print(double.name, await double(4))  # double 8
    """

    def __init__(
        self,
        code: Callable[..., Any],
        name: str,
        settings: FunctionRunSettings,
        *,
        app: str,
        version: int,
        spread: bool,
        rules: RunSchedulingRules = _NO_RULES,
        throttle_per_s: int = 0,
        on: tuple[str, ...] = (),
        on_filter: str = "",
        schedule: Schedule | None = None,
        secrets: tuple[str, ...] = (),
        policy: WorkerPolicy = _FIRST_POLICY,
        run_options: tuple[str, ...] = (),
        middleware: "Sequence[Middleware]" = (),
        lifespan: _Lifespan | None = None,
        upcasters: Upcasters | None = None,
    ) -> None:
        update_wrapper(self, code, updated=())
        self.name = name
        self.version = version
        self._code = code
        self._encoded_name = name_of("function name", name)
        self._settings = settings
        self._spread = spread
        self._has_context, self._parameter = _parameters_of(code, name)
        # A job has this option in `about`, which every level accepts.
        self._rules = rules if self._has_context else rules._replace(release_waiting=False)
        self._on = on
        self._filter = on_filter
        self._schedule = schedule and schedule.ruled(policy.overlap, policy.coalesce)
        self._secrets = secrets
        self._policy = policy
        self._middleware = middleware
        """The list of its app, which may still grow."""
        self._lifespan = lifespan
        self._upcasters = checked_upcasters(upcasters)
        self._on_failure: Function[Failure, Any] | None = None
        self._is_strict = policy.is_strict
        self._run_options = run_options
        """The options with other values than their defaults that only a run obeys."""
        about: dict[str, object] = {"app": app, "version": version, "spread": spread}
        causes = {"on": on, "every": schedule and (schedule.cron or schedule.interval_ms / 1000)}
        causes["filter"] = on_filter
        about |= _read_by_cluster(policy, rules, throttle_per_s, is_job=not self._has_context)
        self._about = json.dumps(about | {k: v for k, v in causes.items() if v}).encode()
        # Below a decorator, the code that uses the context decides which kind it gets.
        layers = (code, inspect.unwrap(code)) if self._has_context else (code,)
        self._is_async = any(map(inspect.iscoroutinefunction, layers))
        if secrets and not self._has_context:
            raise ValidationError(
                f"{name} declares secrets: add a `ctx: Context` parameter to read them"
            )
        check_cache(name, policy.cached_runs, is_job=not self._has_context, is_async=self._is_async)
        check_rules(name, rules, spread=spread)
        if schedule is not None:
            check_name(self._encoded_name)
            if self._needs_input:
                raise ValidationError(
                    f"{name} needs an input, but scheduled runs (every=) get none: add a default "
                    "to its parameter"
                )

    def __call__(self, *args: object, **keywords: object) -> Any:
        return self._code(*args, **keywords)

    def __repr__(self) -> str:
        return f"<Function {self.name!r}, version {self.version}>"

    # Annotations are compiled at their first use, when the module has defined all its names.
    @cached_property
    def _input(self) -> Codec[In]:
        parameter = self._parameter
        codec = codec_of(None) if parameter is None else annotated(self._code, parameter.name)
        if self._rules.key or self._rules.cancel_on:
            kind = None if parameter is None else annotation_of(self._code, parameter.name)
            check_paths(self.name, self._rules, kind)
        return codec

    @cached_property
    def _result(self) -> Codec[Out]:
        return annotated(self._code, "return")

    @property
    def _needs_input(self) -> bool:
        return self._parameter is not None and self._parameter.default is self._parameter.empty

    def _encode_input(self, value: object) -> bytes:
        if value is None and not self._needs_input:
            return b"null"
        return self._input.encode(value, f"the input of {self.name}")

    def _arguments(self, data: bytes, *, of_workflow: bool = False) -> tuple[object, ...]:
        if data in (b"", b"null") and not self._needs_input:
            return ()
        if (self._on or of_workflow) and self._parameter is None:
            return ()  # An event or a step passes its data unasked.
        value = self._input.decode(data, f"{INPUT_OF} {self.name}")
        return () if self._parameter is None else (value,)


def _read_by_cluster(
    policy: WorkerPolicy, rules: RunSchedulingRules, throttle_per_s: int, *, is_job: bool
) -> dict[str, int]:
    keeps_place = int(policy.waits_for_timed_out and rules.concurrency > 0)
    options = {"keep_failed_ms": policy.keep_failed_ms, "keeps_place": keeps_place}
    options["throttle_per_s"] = throttle_per_s
    releases = rules.concurrency > 1 if policy.release_waiting is None else rules.release_waiting
    options["release_backoff"] = int(is_job and releases)
    return {name: value for name, value in options.items() if value}


def _parameters_of(code: Callable[..., object], name: str) -> tuple[bool, inspect.Parameter | None]:
    """Whether the code takes a context, and the parameter of its input."""
    if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
        raise ValidationError(f"{name} is a generator: a function returns one result")
    found = [
        each
        for each in signature_of(code).parameters.values()
        if each.kind is not each.KEYWORD_ONLY or each.default is each.empty
    ]
    has_context = bool(found) and _is_context(found[0])
    inputs = found[has_context:]
    if len(inputs) > 1 or any(each.kind > each.POSITIONAL_OR_KEYWORD for each in found):
        raise ValidationError(
            f"{name} takes ({', '.join(each.name for each in found)}): a function takes at most"
            " `ctx: Context` and then one input. Put several values into a dataclass"
        )
    return has_context, inputs[0] if inputs else None


def _is_context(parameter: inspect.Parameter) -> bool:
    given = getattr(parameter.annotation, "__forward_arg__", parameter.annotation)
    if given is parameter.empty:
        return parameter.name in ("ctx", "context")
    if isinstance(given, str):
        return parameter.name == "ctx" or given.strip("'\"").rpartition(".")[2] == "Context"
    return getattr(given, "__module__", "") in ("flo.functions.context", "flo.functions.blocking")


if TYPE_CHECKING:
    _P = ParamSpec("_P")
    _Ctx = TypeVar("_Ctx", contravariant=True)
    _Given = TypeVar("_Given", contravariant=True)
    _Returned = TypeVar("_Returned", covariant=True)

    # Code fits both overloads, so a checker learns the type of its input and its whole signature.
    class _Job(Protocol[_Given, _P, _Returned]):
        @overload
        def __call__(self, value: _Given, /) -> _Returned: ...
        @overload
        def __call__(self, *args: _P.args, **keywords: _P.kwargs) -> _Returned: ...

    class _Durable(Protocol[_Ctx, _Given, _P, _Returned]):
        @overload
        def __call__(self, ctx: _Ctx, value: _Given, /) -> _Returned: ...
        @overload
        def __call__(self, *args: _P.args, **keywords: _P.kwargs) -> _Returned: ...

    class _Typed(Function[In, Out], Generic[In, Out, _P, _Returned]):
        """A `Function` whose call has the signature of its code."""

        def __call__(  # type: ignore[override]
            self, *args: _P.args, **keywords: _P.kwargs
        ) -> _Returned: ...


class _FunctionDecorator(Protocol):
    """The types of `App.function`: each form of code, and the options."""

    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, code: "_Durable[Context, In, _P, Awaitable[Out]]"
    ) -> "_Typed[In, Out, _P, Coroutine[object, None, Out]]": ...
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, code: "_Durable[BlockingContext, In, _P, Out]"
    ) -> "_Typed[In, Out, _P, Out]": ...
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, code: "_Job[In, _P, Awaitable[Out]]"
    ) -> "_Typed[In, Out, _P, Coroutine[object, None, Out]]": ...
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, code: "_Job[In, _P, Out]"
    ) -> "_Typed[In, Out, _P, Out]": ...
    @overload
    def __call__(
        self, code: Callable[[], Awaitable[Out]]
    ) -> "_Typed[None, Out, [], Coroutine[object, None, Out]]": ...
    @overload
    def __call__(self, code: Callable[[], Out]) -> "_Typed[None, Out, [], Out]": ...
    @overload
    def __call__(
        self,
        *,
        name: str | None = ...,
        attempts: int = ...,
        backoff: Duration | tuple[Duration, Duration] = ...,
        timeout: Duration | None = ...,
        deadline: Duration | None = ...,
        lease: Duration = ...,
        keep: Duration = ...,
        version: int = ...,
        spread: bool = ...,
        on: str | Iterable[str] | None = ...,
        filter: str | None = ...,
        every: Duration | None = ...,
        timezone: str | None = ...,
        cancel_on: Cancellers | None = ...,
        concurrency: int | None = ...,
        debounce: Debounce | None = ...,
        throttle: tuple[int, Duration] | None = ...,
        key: str | None = ...,
        secrets: str | Iterable[str] = ...,
        keep_failed: Duration | None = ...,
        compensate_on_cancel: bool = ...,
        early_events: bool = ...,
        overlap: bool = ...,
        coalesce: bool = ...,
        inherit_priority: bool = ...,
        compare_arguments: bool = ...,
        on_failure: Callable[..., object] | None = ...,
        cached_runs: int = ...,
        throttle_retries: bool = ...,
        release_waiting: bool | None = ...,
    ) -> "_FunctionDecorator": ...


def _schedule(every: Duration | None, timezone: str | None) -> Schedule | None:
    if every is None and timezone is not None:
        raise ValidationError("timezone= requires a cron rule: pass one as every=")
    return None if every is None else schedule_of(every, timezone)


def _with_defaults_of_edition(method: Callable[..., object]) -> _FunctionDecorator:
    @wraps(method)
    def function(app: "App", *args: object, **options: object) -> object:
        return method(app, *args, **{**app._edition.options, **options})

    return cast(_FunctionDecorator, function)


class App:
    """A set of functions and projections that a worker serves.

    Example:
        app = App("shop", edition=2)

        @app.function
        async def greet(name: str) -> str:
            return f"Hello, {name}"
    """

    def __init__(
        self,
        name: str = "app",
        *,
        edition: int = 1,
        middleware: "Iterable[Middleware]" = (),
        lifespan: _Lifespan | None = None,
        upcasters: Upcasters | None = None,
    ) -> None:
        """Creates an empty app.

        Args:
            name: The app's name (default "app"). A worker warns if runs wait for a function that
                its code lacks, but that an app with this name has defined.
            edition: Use 2 in new programs: its rules and defaults are safe across deploys and
                outages. The default, 1, keeps those that older programs rely on.
            middleware: Middleware for all functions, outermost first; see `add_middleware`.
            lifespan: Returns a context manager, async or blocking, that a worker enters before its
                first run and exits after its last. Its value is `flo.current_run().state`.
            upcasters: Convert the events that its functions, waits and projections receive.

        Raises:
            ValidationError: An argument is invalid.
        """
        name_of("app name", name)
        self.name = name
        self.edition = edition
        self._edition = edition_of(edition)
        self._functions: dict[str, Function[Any, Any]] = {}
        self._projections: dict[str, Projection[Any]] = {}
        if not isinstance(middleware, Iterable):
            raise ValidationError(f"invalid middleware {middleware!r:.80}: expected a list")
        self._middleware = [checked_middleware(each) for each in middleware]
        self._lifespan = checked_lifespan(lifespan)
        self._upcasters = checked_upcasters(upcasters)

    @property
    def functions(self) -> Mapping[str, Function[Any, Any]]:
        """The app's functions by name, read-only."""
        return MappingProxyType(self._functions)

    @property
    def projections(self) -> Mapping[str, Projection[Any]]:
        """The app's projections by name, read-only."""
        return MappingProxyType(self._projections)

    def add_middleware(self, middleware: "Middleware") -> None:
        """Adds a middleware for all functions, nested inside those added earlier.

        Args:
            middleware: Receives a `Call` for each attempt of a job, step or compensation, and
                returns a context manager. That is entered in the thread that executes the code, and
                cannot suppress an exception.

        Raises:
            ValidationError: `middleware` is async, or is not a callable with one parameter.

        Example:
            from contextlib import contextmanager

            @contextmanager
            def announced(call: Call):
                print("begins", call.kind, call.name)
                yield

            App(edition=2).add_middleware(announced)
        """
        self._middleware.append(checked_middleware(middleware))

    def projection(
        self,
        *,
        on: str | Iterable[str],
        initial: Callable[[], State] | None = None,
        key: str | None = None,
        name: str | None = None,
        version: int = 1,
    ) -> Callable[[Callable[..., object]], Projection[State]]:
        """Returns a decorator that adds a projection: code that processes events in order.

        A projection receives every matching event, starting with the oldest.

        Args:
            on: The event names. `*` in a name matches any text.
            initial: A factory for the initial state. The code then takes (state, event) and returns
                the new state, to which each event is applied exactly once. Without it, the code
                takes (event), and receives each at least once.
            key: Keep one state per value of this data field, such as "customer.id", or per entity
                with "@entity". Default: a single state.
            name: The projection's name. Default: the name of the decorated function.
            version: Increase it to rebuild the states (default 1). Workers with a lower version
                stand by.

        Raises:
            ValidationError: An argument is invalid, or the name is in use.

        Example:
            @App(edition=2).projection(on="order.placed", initial=int, key="customer")
            def spent(total: int, event: Event) -> int:
                return total + event.data["amount"]
        """
        make = partial(
            Projection,
            on=patterns_of(on),
            initial=initial,
            key=key,
            version=within("version", version, 1, U32_MAX >> 1),
            is_strict=self._edition.policy.is_strict,
            upcasters=self._upcasters,
        )

        def add(code: Callable[..., object]) -> Projection[State]:
            made = make(code, getattr(code, "__name__", "") if name is None else name)
            if self._projections.setdefault(made.name, made) is not made:
                raise ValidationError(
                    f"the app has two projections {made.name!r}: rename one with name="
                )
            return made

        return add

    @_with_defaults_of_edition
    def function(
        self,
        code: Callable[..., object] | None = None,
        *,
        name: str | None = None,
        attempts: int = 3,
        backoff: Duration | tuple[Duration, Duration] = 1,
        timeout: Duration | None = None,
        deadline: Duration | None = None,
        lease: Duration = 10,
        keep: Duration = "24h",
        version: int = 1,
        spread: bool = False,
        on: str | Iterable[str] | None = None,
        filter: str | None = None,
        every: Duration | None = None,
        timezone: str | None = None,
        cancel_on: Cancellers | None = None,
        concurrency: int | None = None,
        debounce: Debounce | None = None,
        throttle: tuple[int, Duration] | None = None,
        key: str | None = None,
        secrets: str | Iterable[str] = (),
        keep_failed: Duration | None = None,
        compensate_on_cancel: bool = False,
        early_events: bool = False,
        overlap: bool = True,
        coalesce: bool = False,
        inherit_priority: bool = False,
        compare_arguments: bool = True,
        on_failure: Callable[..., object] | None = None,
        cached_runs: int = 0,
        throttle_retries: bool = False,
        release_waiting: bool | None = False,
    ) -> object:
        """A decorator that adds a function to the app, with or without options.

        Durations are seconds, a `timedelta`, or text such as "5m". The signature shows the defaults
        of edition 1. Edition 2 has attempts=20, backoff=(1, "5m"), keep_failed="14d", overlap=False
        and release_waiting=None, and enables `compensate_on_cancel`, `early_events`, `coalesce` and
        `inherit_priority`.

        A `key` or `cancel_on` field that the input's type lacks raises ValidationError when the
        function is first used. In `cancel_on`, the field None cancels all unfinished runs.

        Args:
            code: The decorated function. It takes an optional `ctx: Context`, and at most one
                input.
            name: The function's name. Default: the name of `code`.
            attempts: Maximum attempts of the function, and of each step.
            backoff: The first retry delay, which doubles up to a minute; or (initial, maximum).
            timeout: Time limit of one attempt, after which it fails. Default: none.
            deadline: Time limit of the whole run, including waits and retries. Default: none.
            lease: Time until a dead worker's runs are reassigned; at least 5 s (default 10).
            keep: How long an ended run is retained, with its result and idempotency key.
            version: The code's version. A worker executes no run with a higher version than its
                own.
            spread: Distribute runs without an idempotency key over all partitions.
            on: Event names that each start a run with the event's data. `*` matches any text.
            filter: A CEL expression over `data` and `event`, such as "data.total > 100". Only the
                events for which it is true start a run. Nodes and workers need the `cel` extra.
            every: A cron expression, or the interval between scheduled runs.
            timezone: The time zone of the cron expression (default UTC).
            cancel_on: Event names that cancel the runs, or a dict from event name to a field that
                must match the run's input.
            concurrency: Maximum runs that have started and not ended. Default: no limit.
            debounce: How long a run waits for a later one to replace it; or (that time, maximum
                wait).
            throttle: Maximum runs that begin per period, evenly spaced, such as (10, "1m").
            key: An input field, such as "customer.id". `concurrency`, `debounce` and `throttle`
                then apply to each of its values separately. Within a priority the values take
                turns, also without those options.
            secrets: The names of up to 64 secrets to provide in `ctx.secrets`.
            keep_failed: How long a failed or timed-out run is retained, if longer than `keep`.
            compensate_on_cancel: Also run compensations when a run is cancelled or times out.
            early_events: Let `ctx.wait_for` match all events since the run was created.
            overlap: Start a scheduled run even if the previous one has not ended.
            coalesce: Skip a scheduled time while no worker has started the previous run.
            inherit_priority: Runs that this function starts default to its run's priority.
            compare_arguments: If False, a replay gets a step's stored result even if it passes
                other arguments, such as an edited prompt.
            on_failure: Called with a `flo.Failure` when a run has permanently failed or timed out.
                It runs as the function "<name>.on_failure".
            cached_runs: How many suspended runs of a durable function each worker process keeps in
                memory, to continue them without a replay; up to 100,000, or 1,000 for a `def`. The
                `finally` blocks of such a run execute when it ends or leaves the cache. Default 0.
            throttle_retries: `throttle` also counts and delays each retry.
            release_waiting: A suspended run, or a job in a backoff, does not count towards
                `concurrency`. When it wakes, it gets the next free slot before runs that have not
                begun. None enables this only for a job with `concurrency` above 1.

        Returns:
            The `Function`, or a decorator if `code` is omitted.

        Raises:
            ValidationError: An option or the signature of `code` is invalid, or the name is in use.

        Example:
            @App(edition=2).function(attempts=5, timeout="30s")
            async def greet(name: str) -> str:
                return f"Hello, {name}"
        """
        given = {
            "attempts": attempts,
            "backoff": backoff,
            "timeout": timeout,
            "deadline": deadline,
            "cancel_on": cancel_on,
            "concurrency": concurrency,
            "debounce": debounce,
            "throttle": throttle,
        }
        defaults = {**inspect.unwrap(App.function).__kwdefaults__, **self._edition.options}
        make = partial(
            Function,
            run_options=tuple(each for each in given if given[each] != defaults[each]),
            settings=settings_of(attempts, backoff, timeout, deadline, lease=lease, keep=keep),
            app=self.name,
            version=within("version", version, 1, U32_MAX),
            spread=bool(spread),
            rules=rules_of(
                cancel_on,
                concurrency,
                debounce,
                throttle,
                key,
                throttle_retries=throttle_retries,
                release_waiting=bool(release_waiting),
            ),
            throttle_per_s=per_second_of(throttle),
            on=(patterns := patterns_of(on)),
            on_filter=checked_filter(filter, patterns),
            schedule=_schedule(every, timezone),
            secrets=declared(secrets),
            middleware=self._middleware,
            lifespan=self._lifespan,
            upcasters=self._upcasters,
            policy=self._edition.policy._replace(
                keep_failed_ms=0
                if keep_failed is None
                else span_ms("keep_failed", keep_failed, 1000),
                compensate_on_cancel=bool(compensate_on_cancel),
                early_events=bool(early_events),
                overlap=bool(overlap),
                coalesce=bool(coalesce),
                inherit_priority=bool(inherit_priority),
                cached_runs=within("cached_runs", cached_runs, 0, CACHED_RUNS_MAX),
                compare_arguments=bool(compare_arguments),
                release_waiting=release_waiting,
            ),
        )
        add = partial(self._add, make, name, on_failure)
        return add if code is None else add(code)

    def _add(
        self,
        make: Callable[..., Function[Any, Any]],
        name: str | None,
        on_failure: Callable[..., object] | None,
        code: Callable[..., object],
    ) -> Function[Any, Any]:
        if not callable(code):
            raise ValidationError(f"{code!r} is not a function: to set a name, pass name={code!r}")
        function = make(code, getattr(code, "__name__", "") if name is None else name)
        if function.name in self._functions:
            raise ValidationError(
                f"the app has two functions {function.name!r}: rename one with name="
            )
        if on_failure is not None:
            function._on_failure = self._add_handler(function, on_failure)
        self._functions[function.name] = function
        return function

    def _add_handler(self, failing: Function[Any, Any], given: object) -> Function[Failure, Any]:
        name, own = f"{failing.name}.on_failure", given if isinstance(given, Function) else None
        code = given if own is None else own._code
        if not callable(code) or _parameters_of(code, name)[1] is None:
            raise ValidationError(
                f"invalid on_failure {given!r:.80}: expected a function that takes a flo.Failure"
            )
        handler = self.function(name=name, secrets=own._secrets if own else ())(code)
        handler._input = codec_of(Failure)
        settings = (own or handler)._settings
        # Its key prevents a second run only while it is kept, so it outlasts the failed run.
        keep_ms = max(settings.keep_ms, failing._settings.keep_ms, failing._policy.keep_failed_ms)
        handler._settings = settings._replace(keep_ms=keep_ms)
        return handler
