"""Checks the options of a function, and converts them to what the cluster stores."""

import inspect
from collections import abc
from collections.abc import Iterable, Mapping
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    NotRequired,
    Required,
    TypeAlias,
    TypeVar,
    Union,
    get_args,
    get_origin,
)

from flo._codec.converters import fields_of
from flo._util.annotations import signature_of
from flo._validation.checks import within, within_if_given
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.functions._store.arguments import backoff_ms, span_ms
from flo.functions._store.event_records import event_name, path_of
from flo.wire.limits import U32_MAX
from flo.wire.messages.run_rules import (
    CancelOnEventRule,
    FunctionRunSettings,
    RunSchedulingRules,
    throttle_per_s,
)
from flo.wire.run_terms import CANCEL_ON_MAX

LEASE_MS_MIN = 5000
"""A shorter lease would not outlast the election of a leader."""
PATTERNS_MAX = 16
"""They stand in the function's `about`, and must fit there."""
CACHED_RUNS_MAX = 100_000
_CACHED_THREADS_MAX = 1000

Cancellers: TypeAlias = str | list[str] | Mapping[str, str | None]
Debounce: TypeAlias = Duration | tuple[Duration, Duration]

_T = TypeVar("_T")
_SEVERAL = (list, tuple, set, frozenset, abc.Sequence)
_WRAPPERS = (Union, UnionType, Annotated, Required, NotRequired)


def checked_middleware(middleware: _T) -> _T:
    if not _takes(middleware, 1) or _is_async_code(middleware):
        raise ValidationError(
            f"invalid middleware {middleware!r:.80}: expected a callable that takes a flo.Call "
            "and returns a context manager for `with`, such as a `def` with "
            "@contextlib.contextmanager"
        )
    return middleware


def checked_lifespan(lifespan: _T) -> _T:
    if lifespan is not None and (not _takes(lifespan, 0) or inspect.iscoroutinefunction(lifespan)):
        raise ValidationError(
            f"invalid lifespan {lifespan!r:.80}: expected a callable without parameters that "
            "returns a context manager, such as a function with @contextlib.asynccontextmanager"
        )
    return lifespan


def _takes(code: Any, count: int) -> bool:
    """Whether it can be called with so many arguments, and is no bare generator."""
    if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
        return False
    try:
        signature_of(code).bind(*range(count))
    except TypeError:
        return False
    except ValueError:  # Some code in C has no signature.
        pass
    return True


def _is_async_code(code: Any) -> bool:
    inner = inspect.unwrap(code)
    return inspect.iscoroutinefunction(inner) or inspect.isasyncgenfunction(inner)


def settings_of(
    attempts: int,
    backoff: Duration | tuple[Duration, Duration],
    timeout: Duration | None,
    deadline: Duration | None,
    *,
    lease: Duration,
    keep: Duration,
) -> FunctionRunSettings:
    return FunctionRunSettings(
        within("attempts", attempts, 1, U32_MAX),
        span_ms("lease", lease, LEASE_MS_MIN),
        *backoff_ms(backoff),
        task_ms=0 if timeout is None else span_ms("timeout", timeout, 1),
        run_ms=0 if deadline is None else span_ms("deadline", deadline, 1),
        keep_ms=span_ms("keep", keep, 1000),
    )


def check_cache(function: str, cached_runs: int, *, is_job: bool, is_async: bool) -> None:
    if cached_runs and is_job:
        raise ValidationError(
            f"{function} is a job, which is never suspended: remove cached_runs, or add a "
            "`ctx: Context` parameter"
        )
    if cached_runs > _CACHED_THREADS_MAX and not is_async:
        raise ValidationError(
            f"cached_runs of {cached_runs}: each cached run of {function} keeps a thread, so at "
            f"most {_CACHED_THREADS_MAX} are allowed. Lower it, or write the function with "
            "`async def`"
        )


def check_rules(function: str, rules: RunSchedulingRules, *, spread: bool) -> None:
    if spread and rules.has_lanes:
        raise ValidationError(
            f"{function} is spread over partitions, so limits across its runs cannot be enforced: "
            "remove either spread, or concurrency, debounce and throttle"
        )


def patterns_of(on: str | Iterable[str] | None) -> tuple[str, ...]:
    if on is None:
        return ()
    names = [on] if isinstance(on, str) or not isinstance(on, Iterable) else list(on)
    if not 1 <= len(names) <= PATTERNS_MAX:
        raise ValidationError(f"on= lists {len(names)} events: 1 to {PATTERNS_MAX} are allowed")
    return tuple(sorted({event_name(each, is_pattern=True) for each in names}))


def rules_of(
    cancel_on: Cancellers | None,
    concurrency: int | None,
    debounce: Debounce | None,
    throttle: tuple[int, Duration] | None,
    key: str | None,
    *,
    throttle_retries: bool = False,
    release_waiting: bool = False,
) -> RunSchedulingRules:
    debounce_ms, debounce_max_ms = (0, 0) if debounce is None else _debounce_ms(debounce)
    rules = RunSchedulingRules(
        key=b"" if key is None else path_of("key", key),
        concurrency=within_if_given("concurrency", concurrency, 1, U32_MAX) or 0,
        debounce_ms=debounce_ms,
        debounce_max_ms=debounce_max_ms,
        throttle_ms=0 if throttle is None else _throttle_ms(throttle),
        cancel_on=() if cancel_on is None else _cancellers(cancel_on),
        throttle_retries=bool(throttle_retries),
        release_waiting=bool(release_waiting),
    )
    if rules.throttle_retries and not rules.throttle_ms:
        raise ValidationError('throttle_retries= needs a rate: add one, as in throttle=(10, "1m")')
    if rules.release_waiting and not rules.concurrency:
        raise ValidationError(
            "release_waiting= frees a slot of the function's concurrency limit: set concurrency= "
            "too. A suspended run never occupies a worker"
        )
    return rules


def _debounce_ms(debounce: Debounce) -> tuple[int, int]:
    if not isinstance(debounce, tuple):
        return span_ms("debounce", debounce, 1), 0
    if len(debounce) != 2:
        raise ValidationError(
            f"debounce of {debounce!r}: expected a pair of durations (quiet period, maximum wait)"
        )
    quiet_ms = span_ms("debounce", debounce[0], 1)
    return quiet_ms, span_ms("longest wait of debounce", debounce[1], quiet_ms)


def _throttle_ms(throttle: object) -> int:
    count, period_ms = _rate_of(throttle)
    return -(-period_ms // count)


def per_second_of(throttle: tuple[int, Duration] | None) -> int:
    return 0 if throttle is None else throttle_per_s(*_rate_of(throttle))


def _rate_of(throttle: object) -> tuple[int, int]:
    if not isinstance(throttle, tuple) or len(throttle) != 2:
        raise ValidationError(
            f'throttle of {throttle!r}: expected a number of runs and a period, such as (10, "1m")'
        )
    count = within("runs of throttle", throttle[0], 1, U32_MAX)
    period_ms = span_ms("period of throttle", throttle[1], 1)
    if count > period_ms:
        raise ValidationError(f"throttle of {throttle!r}: at most 1,000 runs a second are allowed")
    return count, period_ms


def _cancellers(given: object) -> tuple[CancelOnEventRule, ...]:
    if isinstance(given, str):
        given = [given]
    if isinstance(given, list):
        given = dict.fromkeys(map(event_name, given))
    # A tuple could be two events, or an event and its field.
    if not isinstance(given, Mapping) or not 1 <= len(given) <= CANCEL_ON_MAX:
        raise ValidationError(
            f"invalid cancel_on {given!r:.80}: expected an event, a list of up to "
            f"{CANCEL_ON_MAX}, or a dict with the field that must match, such as "
            f'{{"order.cancelled": "id"}}'
        )
    return tuple(
        CancelOnEventRule(
            event_name(name).encode(), b"" if path is None else path_of("cancel_on", path)
        )
        for name, path in given.items()
    )


def check_paths(function: str, rules: RunSchedulingRules, annotation: object) -> None:
    """Refuses a field that the type of the input cannot have."""
    paths = [("key", rules.key), *[("cancel_on", each.path) for each in rules.cancel_on]]
    for option, path in paths:
        if path and (lack := _lack(annotation, path.decode().split("."))):
            raise ValidationError(f"{option} of {function} names {path.decode()!r}, but {lack}")


def _lack(annotation: object, names: list[str]) -> str | None:
    """Why no value of this type has text or a number at the path; None if one may."""
    kind: Any = NoneType if annotation is None else get_origin(annotation) or annotation
    if kind in _WRAPPERS:
        members = get_args(annotation)[: 1 if kind is Annotated else None]
        lacks = [_lack(each, names) for each in members]
        return lacks[0] if all(lacks) else None
    if not isinstance(kind, type):
        return None
    try:
        fields = fields_of(kind)[0]
    except TypeError:
        fields = None
    if not names:
        is_value = fields is None and kind not in (*_SEVERAL, dict, abc.Mapping, NoneType)
        return (
            None
            if is_value
            else f"that field is a {kind.__name__}: choose a string or number field"
        )
    if fields is None:
        has_none = kind in (*_SEVERAL, str, int, float, bool, NoneType)
        return f"{kind.__name__} has no fields: use a dataclass or a dict" if has_none else None
    if names[0] not in fields:
        return f"{kind.__name__} has no field {names[0]!r}, only {', '.join(fields)}"
    return _lack(fields[names[0]], names[1:])
