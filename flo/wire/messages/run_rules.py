"""What the definition of a function says about its runs."""

from __future__ import annotations

from typing import Final, NamedTuple

FIRST_RULES: Final = 9
"""The number of fields that `RunSchedulingRules` has below level 11."""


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

    A new run passes its delay, the debounce, the throttle and the limit of concurrency in this
    order, and is `DELAYED` meanwhile. The last three count for each *lane*: the runs whose inputs
    have the same value at `key`.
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
    """The least time between the beginnings of two runs of a lane."""
    cancel_on: tuple[CancelOnEventRule, ...] = ()
    release_paused: bool = False
    """A paused run frees its place in its lane, and asks for another one when it is resumed."""
    sticky_ms: int = 0
    """A ready run waits so long for the last worker of its lane, before any other may take it."""

    @property
    def has_lanes(self) -> bool:
        return bool(self.concurrency or self.debounce_ms or self.throttle_ms)


def row_of_rules(rules: RunSchedulingRules) -> tuple[object, ...]:
    """Rules as they are sent and stored: in the form of earlier releases, if that says all."""
    first = (*rules[: FIRST_RULES - 1], tuple([each[:] for each in rules.cancel_on]))
    if rules.release_paused or rules.sticky_ms:
        return *first, rules.release_paused, rules.sticky_ms
    return first
