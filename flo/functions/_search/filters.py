"""The filter by which runs are listed, retried and cancelled."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import NamedTuple

from flo._validation.names import encode_key
from flo.exceptions import ValidationError
from flo.functions._store.arguments import labels_of
from flo.functions._store.gateway import Target, name_of_target
from flo.functions._store.tags import tags_of
from flo.functions.run_types import STATES
from flo.wire.messages.run import RunSummary
from flo.wire.run_terms import LABELS_MAX, RunState

TIME_MS_MIN = 10**11
"""In 1973. A smaller number is most likely unix seconds, and as `since` would match every run."""
TIME_MS_MAX = (1 << 48) - 1
ALL_STATES = (1 << len(STATES)) - 1
FILTER_STATES: tuple[str, ...] = (*STATES, "blocked")
"""Nodes store a blocked run as a delayed one with a reason, so the client selects those."""
_BLOCKED = 1 << FILTER_STATES.index("blocked")
_DELAYED = 1 << RunState.DELAYED


class RunFilter(NamedTuple):
    """A run must match every field that is set."""

    function: bytes = b""
    states: int = 0
    """A bit for each of `FILTER_STATES`."""
    key: bytes = b""
    labels: tuple[bytes, ...] = ()
    since_ms: int = 0
    until_ms: int = 0
    """The run was created at `since_ms` or later, and before `until_ms`."""
    tags: tuple[bytes, ...] = ()

    @property
    def stored_states(self) -> int:
        """A bit for each `RunState` that a matching run can have."""
        if self.states & _BLOCKED:
            return (self.states & ALL_STATES) | _DELAYED
        return self.states or ALL_STATES

    @property
    def narrows_delayed(self) -> bool:
        """Whether a delayed run matches only if it is blocked."""
        return self.states & (_BLOCKED | _DELAYED) == _BLOCKED

    def has_state(self, state: int) -> bool:
        return bool(self.stored_states >> state & 1)

    def admits(self, run: RunSummary) -> bool:
        """Whether its state and time match."""
        if self.narrows_delayed and run.state == RunState.DELAYED and not run.blocked:
            return False
        is_in_time = self.since_ms <= run.created_ms < (self.until_ms or TIME_MS_MAX)
        return is_in_time and self.has_state(run.state)


def filter_of(
    namespace: bytes,
    function: Target | None,
    *,
    states: Iterable[str],
    key: str | None,
    labels: Mapping[str, object] | None,
    tags: Iterable[str] | None,
    since: int | datetime | None,
    until: int | datetime | None,
) -> RunFilter:
    """Raises ValidationError."""
    since_ms, until_ms = _time_ms("since", since), _time_ms("until", until)
    if 0 < until_ms < since_ms:
        raise ValidationError("since is later than until, so no run can match: swap them")
    return RunFilter(
        b"" if function is None else name_of_target(function),
        mask_of(states),
        b"" if key is None else encode_key(namespace, key),
        labels_of(labels, LABELS_MAX),
        since_ms,
        until_ms,
        tags_of(tags),
    )


def mask_of(states: Iterable[str]) -> int:
    wanted = [states] if isinstance(states, str) else list(states)
    for each in wanted:
        if each not in FILTER_STATES:
            raise ValidationError(
                f"invalid state {each!r}: expected one of {', '.join(FILTER_STATES)}"
            )
    return sum(1 << number for number, state in enumerate(FILTER_STATES) if state in wanted)


def names_of(mask: int) -> str:
    return ", ".join(state for number, state in enumerate(FILTER_STATES) if mask >> number & 1)


def unix_ms(name: str, at: int | datetime) -> int:
    """A datetime without a zone is local, as everywhere in Python."""
    if isinstance(at, datetime):
        return round(at.timestamp() * 1_000_000) // 1000
    if type(at) is not int:
        raise ValidationError(
            f"{name} of {at!r:.80}: expected a datetime, or unix milliseconds as an int"
        )
    return at


def _time_ms(name: str, at: int | datetime | None) -> int:
    if at is None:
        return 0
    if not TIME_MS_MIN <= (at_ms := unix_ms(name, at)) <= TIME_MS_MAX:
        raise ValidationError(
            f"{name} of {at!s:.80}: expected a time from 1974 to 9999. A number is unix "
            "milliseconds, not seconds"
        )
    return at_ms
