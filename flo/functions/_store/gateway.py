"""Sends the requests about the functions and runs of one namespace."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import cached_property, lru_cache
from math import inf
from os import urandom
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar, cast

from flo._rpc.retry_loop import persist
from flo._validation.checks import within
from flo._validation.names import encode_key
from flo.argument_types import Duration
from flo.exceptions import FloError, NotFoundError, ServerError, ValidationError
from flo.functions._store.arguments import headers_of, labels_of, name_of, span_ms
from flo.functions._store.events import EventLog
from flo.functions._store.tags import tags_of, with_tags
from flo.functions._store.value_limits import needs_higher_limits
from flo.functions._store.values import UNKNOWN, Codec
from flo.wire.limits import U8_MAX, cut_text
from flo.wire.messages import run as wire
from flo.wire.messages.core import Body
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.engine_terms import AFTER_MARK, mark
from flo.wire.messages.run_ids import derived_id, new_id, slot_of_id
from flo.wire.messages.run_messages import RunSendOrStart
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.messages.run_tags import RunSearch, tags_in
from flo.wire.routing import SLOT_COUNT, partition_of_slot, slot_of
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    DEFAULT_PRIORITY,
    ITEMS_MAX,
    LABELS_MAX,
    SHORT_ERROR_BYTES_MAX,
    FunctionDefineMode,
    RunState,
)
from flo.wire.status import Ran, Reason

if TYPE_CHECKING:
    from flo._rpc.caller import RpcCaller
    from flo._rpc.tracing import CallTracer

BLOCK_MS = 30_000
"""How long one blocking request waits before it is repeated."""
_READS_AT_ONCE = 16
_LARGE_WRITE_MS = 45_000
"""A timeout would send the value again, and so make a slow link slower."""
_TOO_NEW = (Reason.UNKNOWN_OP, Reason.FIELD_TOO_LONG, Reason.MALFORMED)
"""How the asked node or the leader refuses a large input below level 20."""

Out = TypeVar("Out")

_logger = logging.getLogger("flo")


class _SentinelInt(int):
    """A default that can be told from the same number as an argument."""


UNSET_PRIORITY: int = _SentinelInt(DEFAULT_PRIORITY)


class FunctionLike(Protocol):
    """What the requests need of a `flo.Function`."""

    version: int
    _encoded_name: bytes
    _settings: FunctionRunSettings
    _rules: RunSchedulingRules
    _about: bytes
    _spread: bool

    @property
    def _result(self) -> Codec[Any]: ...

    @property
    def _input(self) -> Codec[Any]: ...

    @property
    def _is_strict(self) -> bool: ...

    def _encode_input(self, value: object) -> bytes: ...


Target: TypeAlias = FunctionLike | str

_home = lru_cache(maxsize=4096)(slot_of)


def short_error(run: wire.RunDetails) -> bytes:
    """The error as a listing has it."""
    is_completed = run.summary is not None and run.summary.state == RunState.COMPLETED
    return b"" if is_completed else cut_text(run.error, SHORT_ERROR_BYTES_MAX)


class Gateway:
    """The way to the cluster; `flo.testing` has one without a server."""

    def __init__(self, caller: Callable[[], "RpcCaller"], namespace: bytes) -> None:
        self._caller = caller
        self.namespace = namespace
        self._defined: set[tuple[bytes, int]] = set()
        self._has_checked_tags = False

    @property
    def partition_count(self) -> int:
        return self._caller().partition_count

    @property
    def tracer(self) -> "CallTracer | None":
        return self._caller().tracer

    @cached_property
    def events(self) -> EventLog:
        return EventLog(self)

    def now_ms(self) -> int:
        return self._caller().wall_ms()

    def ask(self, body: Body, slot: int, wait_ms: int = 0) -> Awaitable[Any]:
        """Sends a read or a blocking request, which share no session."""
        caller = self._caller()
        partition = partition_of_slot(slot, caller.partition_count)
        return caller.call(body, partition=partition, wait_ms=wait_ms)

    def write(self, body: Body, slot: int) -> Awaitable[Any]:
        caller = self._caller()
        partition = partition_of_slot(slot, caller.partition_count)
        timeout_ms = max(_LARGE_WRITE_MS, caller.timeout_ms) if _has_large_value(body) else None
        return caller.call(body, partition=partition, is_write=True, timeout_ms=timeout_ms)

    def persist(self, call: Callable[[], Awaitable[Out]], until: float = inf) -> Awaitable[Out]:
        return persist(self._caller, call, until)

    def home(self, name: bytes) -> int:
        return _home(self.namespace, name, self.partition_count)

    def partitions_of(self, function: FunctionLike) -> list[int]:
        if function._spread:
            return list(range(self.partition_count))
        return [partition_of_slot(self.home(function._encoded_name), self.partition_count)]

    def new_start(
        self,
        target: Target,
        value: object,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        tags: Iterable[str] | None = None,
        parent: wire.Headers = (),
    ) -> wire.RunStart:
        """Checks the arguments, and gives the run its id. Without `tags`, it gets those in
        `parent`, the headers of the run that starts it."""
        name = name_of_target(target)
        data = encode_input(target, value)
        version, spread = (
            (0, False) if isinstance(target, str) else (target.version, target._spread)
        )
        given = b"" if key is None else encode_key(self.namespace, key)
        if key is None:
            chance = int.from_bytes(urandom(8))
            run = new_id(chance % SLOT_COUNT if spread else self.home(name), self.now_ms(), chance)
        else:
            # Always at home: callers must agree on the id, also those who know only the name.
            run = derived_id(self.home(name), self.namespace, name, given)
        return wire.RunStart(
            self.namespace,
            run,
            name,
            data,
            0 if delay == 0 else span_ms("delay", delay),
            int(within("priority", priority, 0, U8_MAX)),
            labels_of(labels, LABELS_MAX - _has_cancel_on(target)),
            version,
            given,
            with_tags(
                self._trace_headers() if headers is None else headers_of(headers),
                tags_in(parent) if tags is None else tags_of(tags),
            ),
        )

    def _trace_headers(self) -> wire.Headers:
        if (tracer := self.tracer) is None:
            return ()
        found = tracer.headers()
        try:
            return headers_of(found)
        except ValidationError:  # Large baggage must not fail the start.
            return headers_of({name: found[name] for name in found.keys() & {"traceparent"}})

    async def start(self, target: Target, body: wire.RunStart) -> wire.RunStarted:
        slot = slot_of_id(body.run)
        if self.may_listen(target):
            body = listening(body, await self.events.end())
        try:
            return cast(wire.RunStarted, await self.write(body, slot))
        except NotFoundError:
            if isinstance(target, str):
                raise self.undefined(target) from None
        except ServerError as error:
            if len(body.input) > DATA_BYTES_MAX and error.reason in _TOO_NEW:
                what = f"the input of {body.function.decode()}"
                raise needs_higher_limits(what, body.input) from None
            raise
        await self.define(target, FunctionDefineMode.IF_ABSENT, slot)
        return cast(wire.RunStarted, await self.write(body, slot))

    async def send_or_start(self, target: Target, body: RunSendOrStart) -> wire.RunStarted:
        try:
            return await self.start(target, cast(wire.RunStart, body))  # It has all those fields.
        except ServerError as error:
            if error.reason is Reason.UNKNOWN_OP:
                remedy = "send_or_start needs a cluster at level 21: finish the upgrade to 0.19.0"
                error.args = (remedy, *error.args[1:])
            raise

    async def warn_of_unindexed_tags(self, started: wire.RunStart) -> None:
        """Asks after the first start with tags. The run exists, so no error is raised."""
        if self._has_checked_tags or not tags_in(started.headers):
            return
        self._has_checked_tags = True
        listing = wire.RunList(self.namespace, slot_of_id(started.run), started.function, states=0)
        try:
            await self.ask(RunSearch._make((*listing, (b"-",))), listing.slot)
        except FloError as error:
            if isinstance(error, ServerError) and error.reason is Reason.UNKNOWN_OP:
                _logger.warning(
                    "the cluster is below level 20, so no search by tags will find the runs that "
                    "are started now: finish the upgrade to 0.18.0"
                )

    def may_listen(self, target: Target | None) -> bool:
        """Whether a start should say where the events end. A name does not tell whether it has
        `cancel_on`, so there only a client that emits pays for the request."""
        if target is None or isinstance(target, str):
            return self.events.has_emitted
        return _has_cancel_on(target)

    async def define(
        self, function: FunctionLike, mode: FunctionDefineMode, slot: int
    ) -> wire.FunctionPage:
        name, rules = function._encoded_name, function._rules
        fields = (self.namespace, slot, name, mode.value, function._settings, function._about)
        if rules.cancel_on:
            await self.events.follow(slot)
        body = (
            wire.FunctionDefine(*fields)
            if rules == RunSchedulingRules()
            else FunctionDefineWithRules(*fields, rules)
        )
        return cast(wire.FunctionPage, await self.write(body, slot))

    async def ensure(self, target: Target, start: wire.RunStart) -> None:
        """Makes sure that a posted start will find its function, since a post has no response."""
        name, slot = start.function, slot_of_id(start.run)
        place = name, partition_of_slot(slot, self.partition_count)
        if place in self._defined:
            return
        await self.need_function(target, slot)
        self._defined.add(place)

    async def need_function(self, target: Target, slot: int) -> None:
        """Defines it if it is absent. Raises NotFoundError if only its name is known then."""
        name = name_of_target(target)
        page = await self.ask(wire.FunctionList(self.namespace, slot, name, limit=1), slot)
        if not any(each.name == name and not each.deleted for each in page.functions):
            if isinstance(target, str):
                raise self.undefined(target)
            await self.define(target, FunctionDefineMode.IF_ABSENT, slot)

    async def functions(self, partition: int, prefix: bytes = b"") -> list[wire.FunctionInfo]:
        found: list[wire.FunctionInfo] = []
        while True:
            after = found[-1].name if found else b""
            body = wire.FunctionList(self.namespace, partition, prefix, after, ITEMS_MAX)
            page = await self.ask(body, partition)
            found += page.functions
            if not page.more:
                return found

    async def page_of_runs(self, body: wire.RunList) -> wire.RunPage:
        """One page, which may be empty before the end. Below level 16 the filter is applied here,
        with a read of each run for labels and errors, and no run has a key."""
        page = cast(wire.RunPage, await self.ask(body, body.slot))
        if page.is_filtered:
            return page
        runs = [it for it in page.runs if body.since_ms <= it.created_ms < (body.until_ms or inf)]
        found: list[wire.RunSummary] = []
        for at in range(0, len(runs), _READS_AT_ONCE):
            reads = (self._filtered(body, each) for each in runs[at : at + _READS_AT_ONCE])
            found += filter(None, await asyncio.gather(*reads))
        return page._replace(runs=tuple(found))

    async def search(self, body: RunSearch, what: str = "a search by tags") -> wire.RunPage:
        """One page, which may be empty before the end. Below level 20 it raises ServerError, which
        says that `what` needs that level."""
        try:
            return cast(wire.RunPage, await self.ask(body, body.slot))
        except ServerError as error:
            if error.reason is Reason.UNKNOWN_OP:
                text = f"{what} needs a cluster at level 20: finish the upgrade to 0.18.0"
                error.args = (text, *error.args[1:])
            raise

    async def _filtered(self, body: wire.RunList, run: wire.RunSummary) -> wire.RunSummary | None:
        has_error = run.state > RunState.COMPLETED or run.failures > 0
        if not body.labels and not (body.detailed and has_error):
            return run
        try:
            details = await self.ask(wire.RunGet(self.namespace, run.run, whole=True), body.slot)
        except NotFoundError:
            return None
        if not set(body.labels).issubset(details.labels):
            return None
        return run._replace(error=short_error(details)) if body.detailed else run

    async def steps(self, run: bytes, first: tuple[wire.Step, ...], count: int) -> list[wire.Step]:
        """Reads the pages after `first`, up to `count` steps in all."""
        found = list(first)
        while len(found) < count:
            page = await self.ask(wire.RunGet(self.namespace, run, len(found)), slot_of_id(run))
            if not page.steps:
                break  # The run was removed, and its key has started another.
            found += page.steps
        return found[:count]

    def undefined(self, name: str) -> NotFoundError:
        return NotFoundError(
            f"the function {name!r} is not defined in namespace {self.namespace.decode()!r}: check"
            " the name, or start a worker that has it",
            reason=Reason.NOT_FOUND,
            ran=Ran.NO,
        )


def listening(start: wire.RunStart, after: bytes) -> wire.RunStart:
    """The start of a run that no event up to this position cancels."""
    if len(start.labels) == LABELS_MAX:
        return start
    return start._replace(labels=(*start.labels, mark(AFTER_MARK, after.decode())))


def _has_large_value(body: object) -> bool:
    """Such a value has a report of its own."""
    if type(body) is wire.RunStart:
        return len(body.input) > DATA_BYTES_MAX
    if type(body) is not wire.RunTaskReport:
        return False
    if len(body.steps) != 1:
        return len(body.output) > DATA_BYTES_MAX
    return len(body.steps[0].output) > DATA_BYTES_MAX or any(map(_has_large_value, body.posts))


def _has_cancel_on(target: Target) -> bool:
    return not isinstance(target, str) and bool(target._rules.cancel_on)


def name_of_target(target: Target) -> bytes:
    if isinstance(target, str):
        return name_of("function name", target)
    name = getattr(target, "_encoded_name", None)
    if not isinstance(name, bytes):
        raise ValidationError(
            f"{getattr(target, '__name__', target)!r} is not a function of an app: decorate it "
            "with @app.function, or pass a function's name"
        )
    return name


def is_strict(target: Target | None) -> bool:
    """Whether values for it are verified. A name does not tell the edition of its app."""
    return target is not None and not isinstance(target, str) and target._is_strict


def encode_input(target: Target, value: object) -> bytes:
    if isinstance(target, str):
        return UNKNOWN.encode(value, f"the input of {target}")
    return target._encode_input(value)


def verify_input(target: Target, value: object, data: bytes) -> None:
    """Raises ValidationError if the function would get another value."""
    if value is not None:
        codec = UNKNOWN if isinstance(target, str) else target._input
        codec.verify(value, data, f"the input of {name_of_target(target).decode()}")


def result_codec(target: Target) -> Codec[Any]:
    return UNKNOWN if isinstance(target, str) else target._result
