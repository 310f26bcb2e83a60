"""What the definition of a function says about its runs."""

from __future__ import annotations

from typing import Final, NamedTuple

FIRST_RULES: Final = 9
"""The number of fields that `RunSchedulingRules` has below level 11."""
LATER_RULES: Final = 11
"""The same below level 20."""
GROUPED_MS_MAX: Final = 10
"""Up to this `throttle_ms`, runs may begin in groups."""


class FunctionRunSettings(NamedTuple):
    """The rules for the runs of a function. Where a time is a limit, 0 is none."""

    attempts: int = 3
    """Failed tasks and lost leases after which a run ends, counted since its last new step."""
    lease_ms: int = 30_000
    """A holder that renews it more often than every quarter of this keeps it through any outage."""
    backoff_first_ms: int = 1000
    backoff_max_ms: int = 60_000
    task_ms: int = 0
    """The longest time of one task."""
    run_ms: int = 0
    """The longest time of a run, from the end of its delay."""
    keep_ms: int = 86_400_000
    counts_all: bool = False
    """New steps do not reset the count of failures."""


class CancelOnEventRule(NamedTuple):
    """An event that cancels a run. With a path, its data must have there what the input has."""

    event: bytes
    path: bytes = b""


class RunSchedulingRules(NamedTuple):
    """Who serves the runs of a function, and when they may begin. A path is names with dots.

    A new run waits for its delay, for the debounce, and then until the throttle and the limit of
    concurrency allow it to begin. It is `DELAYED` meanwhile. The last three count for each *lane*:
    the runs whose inputs have the same value at `key`. From level 20 on, the lanes of a function
    take turns within a priority, also if `key` is the only rule.
    """

    engine: bool = False
    """Only an `EngineTaskPoll` gets its runs. This cannot change while the function exists."""
    version: int = 0
    """The version of a run that is started with version 0."""
    disabled: bool = False
    """Starts are refused with CONDITION_FAILED."""
    key: bytes = b""
    concurrency: int = 0
    """Runs of a lane that may have begun and not ended; 0 for no limit."""
    debounce_ms: int = 0
    """A run waits so long. A later run of its lane cancels it, and waits in its place."""
    debounce_max_ms: int = 0
    """How long such a series of runs waits in all; 0 for no limit."""
    throttle_ms: int = 0
    """The least time between two takes that begin a run of a lane. Below level 20 it is the time
    between the moments at which two runs become ready. Up to 10 ms it is their mean distance within
    at most 50 ms, and `throttle_per_s` in the function's `about` may say the rate more exactly."""
    cancel_on: tuple[CancelOnEventRule, ...] = ()
    release_paused: bool = False
    """A paused run frees its place in its lane, and asks for another one when it is resumed."""
    sticky_ms: int = 0
    """A ready run waits so long for the last worker of its lane, before any other may take it."""
    throttle_retries: bool = False
    """The throttle also counts each take that follows a failed task, a lost lease, the pause
    after a failed attempt of a step, or an order to retry."""
    release_waiting: bool = False
    """A run frees its place in its lane while it waits for a time, a message, an event or a child.
    When it wakes it asks for another one, ahead of the runs of its lane and priority that have not
    begun."""
    actor_key: bytes = b""
    """A second path, for an actor that differs from `key`. Of the runs with the same value there,
    one at a time may ask for a place in its lane, and it keeps the actor as long as it would keep
    that place. `sticky_ms` then refers to the last worker of the actor."""

    @property
    def has_lanes(self) -> bool:
        return bool(self.concurrency or self.debounce_ms or self.throttle_ms or self.actor_key)


def throttle_per_s(count: int, period_ms: int) -> int:
    """The option of that name for a throttle: its rate if that is high, unless its interval is a
    whole number of milliseconds that divides a second. Otherwise 0."""
    is_even = period_ms % count == 0 and 1000 * count % period_ms == 0
    return 1000 * count // period_ms if period_ms < GROUPED_MS_MAX * count and not is_even else 0


def row_of_rules(rules: RunSchedulingRules) -> tuple[object, ...]:
    """Rules as they are sent and stored: in the form of earlier releases, if that says all."""
    first = (*rules[: FIRST_RULES - 1], tuple([each[:] for each in rules.cancel_on]))
    if rules.throttle_retries or rules.release_waiting or rules.actor_key:
        return *first, *rules[FIRST_RULES:]
    if rules.release_paused or rules.sticky_ms:
        return *first, rules.release_paused, rules.sticky_ms
    return first
