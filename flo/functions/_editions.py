"""The editions of an app. Each is a table of defaults: no other module asks for its number."""

from collections.abc import Mapping
from typing import NamedTuple

from flo.exceptions import ValidationError


class WorkerPolicy(NamedTuple):
    """How workers treat the runs of a function. The defaults are those of edition 1."""

    blocks_mismatch: bool = False
    """A stored step of other code or other arguments blocks its run, and is not only noted."""
    owns_name: bool = False
    """A worker refuses to start with a function whose name another live app has."""
    leaves_input: bool = False
    """An input that a worker cannot read is left to others while attempts remain."""
    is_strict: bool = False
    """Values that would not come back equal, and calls that a replay would break, are refused."""
    has_durable_timeouts: bool = False
    """In a run that it begins, a timeout of asyncio around the run's work is a step."""
    delays_after_crashes: bool = False
    """From its third failure on, a run waits for its backoff after a lost lease too."""
    waits_for_timed_out: bool = False
    """No attempt begins while timed-out code of its run or its concurrency key still runs."""
    reads_own_writes: bool = False
    """Steps, calls and checkpoints wait for the delivery of earlier outbox writes."""
    skips_invalid: bool = False
    """A wait skips a message or event of the wrong type, unless the code catches that error."""

    # Options of `App.function`:
    keep_failed_ms: int = 0
    """0 for as long as other runs."""
    compensate_on_cancel: bool = False
    early_events: bool = False
    overlap: bool = True
    coalesce: bool = False
    inherit_priority: bool = False
    cached_runs: int = 0
    compare_arguments: bool = True
    release_waiting: bool | None = False
    """None: only for a job whose limit is above 1, and so promises no order."""


class Edition(NamedTuple):
    policy: WorkerPolicy
    options: Mapping[str, object]
    """Defaults of `App.function` that differ from its signature."""


_EDITIONS = {
    1: Edition(WorkerPolicy(), {}),
    2: Edition(
        WorkerPolicy(
            blocks_mismatch=True,
            owns_name=True,
            leaves_input=True,
            is_strict=True,
            has_durable_timeouts=True,
            delays_after_crashes=True,
            waits_for_timed_out=True,
            reads_own_writes=True,
            skips_invalid=True,
        ),
        {
            # The backoffs add up to about an hour.
            "attempts": 20,
            "backoff": (1, "5m"),
            "keep_failed": "14d",
            "compensate_on_cancel": True,
            "early_events": True,
            "overlap": False,
            "coalesce": True,
            "inherit_priority": True,
            "release_waiting": None,
        },
    ),
}
NEWEST = max(_EDITIONS)


def edition_of(number: object) -> Edition:
    """Raises ValidationError."""
    if type(number) is not int or number not in _EDITIONS:
        raise ValidationError(f"invalid edition {number!r}: expected 1 or {NEWEST}")
    return _EDITIONS[number]
