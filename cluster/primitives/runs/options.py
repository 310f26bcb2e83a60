"""The options that the state machine reads from a function's `about`. Earlier releases store and
show them there like any other text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import DEPLOYS, RELEASED_BACKOFFS
from cluster.primitives.runs.inputs import value_at
from flo.wire.limits import TTL_MS_MAX

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.functions import Function

KEEP_FAILED_MS: Final = b"keep_failed_ms"
"""How long a failed or timed-out run stays, if that is longer than for others."""
LOST_LEASES_MAX: Final = b"lost_leases_max"
"""A run that has lost so many leases in a row has no attempt left."""
KEEPS_PLACE: Final = b"keeps_place"
"""1 if workers tell when the code of a stopped run has ended: see `stopped_code`."""
RELEASE_BACKOFF: Final = b"release_backoff"
"""1 if a run frees its place in its lane until its next attempt is due."""
THROTTLE_PER_S: Final = b"throttle_per_s"
"""The rate of a throttle whose `throttle_ms` was rounded up: see `lanes.span_for`."""

_DIGITS_MAX: Final = 18


def option(context: Context, function: Function, name: bytes) -> int:
    """0 unless it is a whole number."""
    if context.level < DEPLOYS or name not in function.about:
        return 0
    return number_in(function.about, name)


def releases_backoff(context: Context, about: bytes) -> bool:
    return context.level >= RELEASED_BACKOFFS and number_in(about, RELEASE_BACKOFF) > 0


def number_in(about: bytes, name: bytes) -> int:
    text = value_at(about, name) or b""
    return min(int(text), TTL_MS_MAX) if text.isdigit() and len(text) <= _DIGITS_MAX else 0
