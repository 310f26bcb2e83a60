"""Checks and stores schedules; `cluster.engine.schedules` serves them.

The schedule of a function is a system key, and one run of the engine's function `@schedule/<name>`.
Each change of the key restarts that run in the same commit, so no task acts on an older schedule.
A named schedule is another key, and another run of that function; see `named_schedules`.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from flo._util.durations import amount_of
from flo._validation.checks import within
from flo._validation.cron_lines import plain_rules, split_seconds, warn_of_long_steps
from flo.argument_types import Duration
from flo.exceptions import ConflictError, NotFoundError, ValidationError
from flo.functions._store import system_keys as _system
from flo.functions._store.arguments import span_ms
from flo.wire.limits import TTL_MS_MAX, U32_MAX
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange
from flo.wire.messages.engine_terms import SCHEDULE, system_key
from flo.wire.messages.run import (
    FunctionList,
    Post,
    RunControl,
    RunDetails,
    RunGet,
    RunList,
    RunStart,
)
from flo.wire.messages.run_ids import derived_id, slot_of_id
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.messages.run_tags import RunSearch
from flo.wire.run_terms import NAME_BYTES_MAX, FunctionDefineMode, RunControlAction, RunState

if TYPE_CHECKING:
    from flo.functions._store.cron import Cron, FixedIntervalSchedule
    from flo.functions._store.gateway import Gateway

INTERVAL_MS_MIN = 100
INPUT_BYTES_MAX = 256 << 10
FUNCTION_BYTES_MAX = NAME_BYTES_MAX - len(SCHEDULE)
NAMED = b"with/"
"""Precedes the name in the key of a named schedule, which so follows that of the function's own."""
RUN_KEY = b"schedule "
"""Precedes the name in the idempotency key of its run."""

_SETTINGS = FunctionRunSettings(
    attempts=U32_MAX, lease_ms=10_000, backoff_max_ms=10_000, keep_ms=1000
)
_PRIORITY = 200
"""A slot does not wait behind a backlog of workflow steps."""
_LATER_FIELDS = ("overlap", "coalesce", "seconds", "tags", "inputs")
"""Stored only if they are set, so a worker of 0.12.0 finds its schedule unchanged."""


class Schedule(NamedTuple):
    """When a function is started: by `cron` in `timezone`, or every `interval_ms`.
    `cron` has one rule, or several that are separated by `;`."""

    cron: str = ""
    interval_ms: int = 0
    timezone: str = "UTC"
    input: bytes = b"null"
    max_concurrent: int = 0
    """A slot is skipped while the function has so many unfinished runs; 0 for no limit."""
    paused: bool = False
    overlap: bool = True
    """If false, a slot is skipped while the run of the previous one has not ended."""
    coalesce: bool = False
    """A slot is skipped while no worker has begun the run of the previous one."""
    seconds: str = ""
    """The field of seconds for each rule, with `;` between. It is kept apart, since engines up to
    0.12.0 refuse a rule of six fields. They start a run at second 0 instead."""
    tags: tuple[str, ...] = ()
    """Of the runs that it starts."""
    inputs: tuple[str, ...] = ()
    """If the rules differ in their inputs: that of each. A slot starts a run for each input."""

    @property
    def rules(self) -> str:
        """`cron`, with the seconds in front of each rule that has some."""
        if not self.seconds:
            return self.cron
        pairs = zip(self.seconds.split(";"), self.cron.split(";"), strict=True)
        return ";".join([rule if at == "0" else f"{at} {rule}" for at, rule in pairs])

    def ruled(self, overlap: bool, coalesce: bool) -> "Schedule":
        """Engines up to 0.12.0 know only `max_concurrent`, which also counts other runs."""
        return self._replace(overlap=overlap, coalesce=coalesce, max_concurrent=int(not overlap))


class StoredSchedule(NamedTuple):
    """The value of a schedule's key."""

    schedule: Schedule
    since_ms: int
    """Only later slots count."""
    owed_ms: int = 0
    """The last slot of the rule before this one, which the engine may not have seen yet."""
    held: bool = False
    """An operator has paused it."""
    resumed: bool = False
    """An operator has lifted the pause that the schedule itself asks for."""

    @property
    def paused(self) -> bool:
        return self.held or (self.schedule.paused and not self.resumed)

    def resume(self, now_ms: int) -> "StoredSchedule":
        if not self.paused:
            return self
        return StoredSchedule(self.schedule, now_ms, resumed=self.schedule.paused)

    def encode(self) -> bytes:
        fields = self.schedule._asdict()
        for name in _LATER_FIELDS:
            if fields[name] == Schedule._field_defaults[name]:
                del fields[name]
        head = {**self._asdict(), "schedule": fields}
        return json.dumps(head, default=lambda _: None).encode() + b"\n" + self.schedule.input

    @classmethod
    def decode(cls, value: bytes) -> "StoredSchedule":
        head, _, data = value.partition(b"\n")
        fields = json.loads(head)
        given = Schedule._field_defaults | fields["schedule"]
        schedule = Schedule(*[given[name] for name in Schedule._fields])
        schedule = schedule._replace(
            input=data, tags=tuple(schedule.tags), inputs=tuple(schedule.inputs)
        )
        return cls(schedule, *[fields[name] for name in cls._fields[1:]])


class ScheduleState(NamedTuple):
    """What the run of a schedule keeps from task to task."""

    since_ms: int = 0
    """That of the `StoredSchedule` which it has last seen."""
    floor_ms: int = 0
    """`since_ms`, or the engine's time if that was earlier: the writer's clock may be wrong."""
    last_ms: int = 0
    """The slot that has last started a run."""
    skipped: int = 0
    """Slots left out because earlier runs had not begun or ended."""
    done: tuple[tuple[int, int], ...] = ()
    """The first and last slot of each unbroken series that was served, in order."""

    def has(self, slot_ms: int) -> bool:
        return any(first <= slot_ms <= last for first, last in self.done)

    def next_slot(self, slots: "Cron | FixedIntervalSchedule", now_ms: int) -> int | None:
        """The first slot after `now_ms` that was not served before the clock went back."""
        slot_ms = slots.after(now_ms)
        for first, last in self.done:
            if slot_ms is not None and first <= slot_ms <= last:
                slot_ms = slots.after(last)
        return slot_ms

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, memo: bytes) -> "ScheduleState":
        if memo in (b"", b"null"):
            return cls()
        fields = json.loads(memo)
        fields["done"] = tuple([(first, last) for first, last in fields["done"]])
        return cls(*[fields[name] for name in cls._fields])


def slots_of(schedule: Schedule) -> "Cron | FixedIntervalSchedule":
    from flo.functions._store.cron import Cron, FixedIntervalSchedule

    if schedule.cron:
        return Cron(schedule.cron, schedule.timezone, schedule.seconds)
    return FixedIntervalSchedule(schedule.interval_ms)


def check_schedule(schedule: Schedule) -> None:
    """Raises ValidationError."""
    if bool(schedule.cron) == bool(schedule.interval_ms):
        raise ValidationError("a schedule needs either a cron rule or an interval")
    within("max_concurrent", schedule.max_concurrent, 0, U32_MAX)
    if len(schedule.input) > INPUT_BYTES_MAX:
        raise ValidationError(
            f"a schedule's input of {len(schedule.input)} bytes: at most {INPUT_BYTES_MAX} allowed"
        )
    if not schedule.cron:
        within("interval in milliseconds", schedule.interval_ms, INTERVAL_MS_MIN, TTL_MS_MAX)
        if schedule.timezone != "UTC":
            raise ValidationError("an interval has no timezone: leave it out, or pass a cron rule")
        return
    from flo.functions._store.cron import Cron

    for rule in Cron(schedule.cron, schedule.timezone, schedule.seconds).rules:
        # Any date will do, since the calendar repeats. This one is in 2026.
        if rule.after(1_770_000_000_000) is None:
            raise ValidationError(
                f"cron rule {rule.text!r} never fires: no date has its day, month and day of week"
            )


def cron_schedule(
    lines: str, timezone: str | None = None, *, with_seconds: bool = False
) -> Schedule:
    """The schedule of cron lines as a user gives them. Raises ValidationError."""
    rules, zone = plain_rules(lines, timezone)
    rules, seconds = split_seconds(rules) if with_seconds else (rules, "")
    schedule = Schedule(cron=rules, timezone=zone, seconds=seconds)
    check_schedule(schedule)
    warn_of_long_steps(rules)
    return schedule


def schedule_of(every: Duration, timezone: str | None = None) -> Schedule:
    """The schedule of a cron rule, or of a duration of at least a second."""
    zone = "UTC" if timezone is None else timezone
    if not isinstance(zone, str):
        raise ValidationError(
            f"invalid timezone {zone!r}: expected a name, such as 'Europe/Berlin'"
        )
    if amount_of(every) is not None and not isinstance(every, bool):
        schedule = Schedule(interval_ms=span_ms("every", every, 1000), timezone=zone)
    elif isinstance(every, str) and (len(every.split()) > 2 or "@" in every):
        return cron_schedule(every, timezone)
    else:
        raise ValidationError(
            f"invalid every {every!r:.80}: expected a duration such as '5m', or a cron rule such "
            "as '0 9 * * 1-5'"
        )
    check_schedule(schedule)
    return schedule


def check_name(function: bytes) -> None:
    """Raises ValidationError if the name leaves no space for that of its schedule."""
    if len(function) > FUNCTION_BYTES_MAX:
        raise ValidationError(
            f"function name of {len(function)} bytes: at most {FUNCTION_BYTES_MAX} are allowed "
            "for a function with a schedule"
        )


class FunctionScheduleStore:
    """Where the schedule of a function is kept: its own, or the one with this name."""

    def __init__(self, gateway: "Gateway", function: bytes, name: bytes = b"") -> None:
        self._gateway = gateway
        self._name = SCHEDULE + function
        self.key = system_key(self._name, NAMED + name if name else b"schedule")
        self._run_key = name and RUN_KEY + name
        self._slot = gateway.home(self._name)
        self.run = derived_id(self._slot, gateway.namespace, self._name, self._run_key)

    async def need_level_20(self, what: str) -> None:
        """Raises ServerError while the cluster may have an earlier engine, which would not serve
        `what` as it is meant. A search that matches nothing tells the level."""
        listing = RunList(self._gateway.namespace, self._slot, self._name, states=0)
        with suppress(NotFoundError):
            await self._gateway.search(RunSearch._make((*listing, (b"-",))), what)

    async def read(self) -> tuple[StoredSchedule | None, int]:
        """The schedule, and the version of its key."""
        if len(self._name) > NAME_BYTES_MAX:
            return None, 0
        row = await _system.get(self._gateway, self._slot, self.key)
        return (None, 0) if row is None else (StoredSchedule.decode(row.value), row.version)

    async def living_run(self) -> RunDetails | None:
        """None if the run was cancelled or paused from outside, which stops the schedule."""
        try:
            body = RunGet(self._gateway.namespace, self.run, whole=True)
            run: RunDetails = await self._gateway.ask(body, self._slot)
        except NotFoundError:
            return None
        summary = run.summary
        return (
            run if summary and summary.state < RunState.COMPLETED and not summary.paused else None
        )

    async def change(
        self, decide: Callable[[StoredSchedule | None], StoredSchedule | None]
    ) -> bool:
        """Replaces the schedule by what `decide` makes of it, and starts a stopped one again.
        Returns false if there was nothing to do."""
        while True:
            old, version = await self.read()
            new = decide(old)
            if old is not None and new is not None and await self.living_run() is None:
                new = new._replace(since_ms=self._gateway.now_ms(), owed_ms=0)
            elif new == old:
                return False
            write = SystemKeyChange(self.key, None if new is None else new.encode())
            expected, posts = {self.key: version}, self.posts(exists=new is not None)
            try:
                await _system.commit(self._gateway, self._slot, expected, (write,), posts)
            except ConflictError:
                continue
            return True

    def posts(self, *, exists: bool, memo: bytes = b"") -> tuple[Post, ...]:
        """What makes the run look at the schedule again, or ends it. A new run begins with
        `memo`, which is its input."""
        namespace = self._gateway.namespace
        rule = self.definition(exists=exists)
        if not exists:
            reason = b"the schedule was removed"
            return RunControl(
                namespace, self.run, RunControlAction.CANCEL.value, None, reason
            ), rule
        # The orders do nothing unless the run exists, and the start nothing if it does.
        start = RunStart(
            namespace,
            self.run,
            self._name,
            memo or b"null",
            priority=_PRIORITY,
            idempotency_key=self._run_key,
        )
        return rule, *restart(namespace, self.run, b"the schedule was changed"), start

    def definition(self, *, exists: bool) -> FunctionDefineWithRules:
        """A deleted function stays while it has runs, so the function's other schedules go on."""
        mode = FunctionDefineMode.REPLACE if exists else FunctionDefineMode.DELETE
        return FunctionDefineWithRules(
            self._gateway.namespace,
            self._slot,
            self._name,
            mode.value,
            _SETTINGS,
            b"{}",
            RunSchedulingRules(engine=True),
        )


def run_of_slot(gateway: "Gateway", function: bytes, slot_ms: int, name: bytes = b"") -> bytes:
    # A caller's idempotency key has no NUL, so it never names the run of a slot.
    key = b"\0slot %d" % slot_ms + (name and b" " + name)
    return derived_id(gateway.home(function), gateway.namespace, function, key)


async def is_skipped(
    gateway: "Gateway", function: bytes, name: bytes, schedule: Schedule, last_ms: int
) -> bool:
    most = schedule.max_concurrent
    if schedule.overlap and most and await _unfinished(gateway, function) >= most:
        return True
    if not last_ms or (schedule.overlap and not schedule.coalesce):
        return False
    run = run_of_slot(gateway, function, last_ms, name)
    try:
        last = (await gateway.ask(RunGet(gateway.namespace, run), slot_of_id(run))).summary
    except NotFoundError:
        return False
    has_begun = bool(last.attempt or last.step_count)
    return last.state < RunState.COMPLETED and not (schedule.overlap and has_begun)


async def _unfinished(gateway: "Gateway", function: bytes) -> int:
    home = gateway.home(function)
    page = await gateway.ask(FunctionList(gateway.namespace, home, function, limit=1), home)
    found = [each for each in page.functions if each.name == function]
    return sum(found[0].counts[: RunState.COMPLETED]) if found else 0


async def awaited_run(
    gateway: "Gateway", function: bytes, name: bytes, last_ms: int
) -> bytes | None:
    """The run for which a schedule would skip a slot now. Empty if any run may be the cause."""
    stored, _ = await FunctionScheduleStore(gateway, function, name).read()
    if stored is None or stored.paused:
        return None
    if not await is_skipped(gateway, function, name, stored.schedule, last_ms):
        return None
    counts_all = stored.schedule.overlap and stored.schedule.max_concurrent
    return b"" if counts_all else run_of_slot(gateway, function, last_ms, name)


async def is_held_up(gateway: "Gateway", function: bytes, blocked: int, places: int) -> bool:
    """Whether blocked runs keep the function's schedule from getting another run done. `blocked`
    is their number, and `places` a limit of concurrency that all runs share, or 0."""
    store = FunctionScheduleStore(gateway, function)
    stored, _ = await store.read()
    if stored is None or stored.paused or (timer := await store.living_run()) is None:
        return False
    schedule = stored.schedule
    if 0 < places <= blocked:
        return True
    if schedule.overlap:
        return 0 < schedule.max_concurrent <= blocked
    last = run_of_slot(gateway, function, ScheduleState.decode(timer.memo or timer.input).last_ms)
    try:
        found = await gateway.ask(RunGet(gateway.namespace, last), gateway.home(function))
    except NotFoundError:
        return False
    return bool(found.summary.blocked)


def restart(namespace: bytes, run: bytes, reason: bytes) -> tuple[Post, ...]:
    """Posts that make a run ready in any state. It keeps its memo, and forgets its failures."""
    return (
        RunControl(namespace, run, RunControlAction.CANCEL.value, None, reason),
        RunControl(namespace, run, RunControlAction.RETRY.value),
    )


def changed(old: StoredSchedule | None, schedule: Schedule, now_ms: int) -> StoredSchedule:
    """What is stored when the code or definition of a function asks for `schedule`."""
    if old is None:
        return StoredSchedule(schedule, now_ms)
    before = old.schedule
    new = old._replace(schedule=schedule, resumed=old.resumed and schedule.paused)
    if old.paused != new.paused or (old.paused and before != schedule):
        return new._replace(since_ms=now_ms, owed_ms=0)
    if before[:3] == schedule[:3] and before.seconds == schedule.seconds:
        return new
    last_ms = slots_of(before).latest(now_ms) or 0
    return new._replace(since_ms=now_ms, owed_ms=last_ms if last_ms > old.since_ms else old.owed_ms)


async def set_schedule(gateway: "Gateway", function: bytes, schedule: Schedule | None) -> None:
    """Sets or removes the schedule of a function. An operator's pause stays."""
    if schedule is None:
        await FunctionScheduleStore(gateway, function).change(lambda _: None)
        return
    check_name(function)
    check_schedule(schedule)
    store = FunctionScheduleStore(gateway, function)
    if schedule.inputs:
        await store.need_level_20("a function whose cron rules have different events")
    await store.change(lambda old: changed(old, schedule, gateway.now_ms()))
