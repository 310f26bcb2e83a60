"""Attempts, backoff and delays."""

import re
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from flo._util.durations import amount_of
from flo._validation.checks import ms_within, within_if_given
from flo.argument_types import Duration
from flo.jobs._errors import FlowliDefinitionError, FlowliStrategyError, refusing
from flo.wire.limits import TTL_MS_MAX, U32_MAX

_DELAY = re.compile(r"[0-9]+(ms|[smhd])")


@dataclass(frozen=True)
class Backoff:
    """The delay before a job is retried.

    Attributes:
        type: "fixed", or "exponential" to double the delay with each attempt.
        delay_ms: The first delay in milliseconds.
        max_delay_ms: The longest delay in milliseconds. Default: no limit.
        jitter: Multiply each delay by a random factor from 0.5 to 1.
    """

    type: Literal["fixed", "exponential"]
    delay_ms: Duration
    max_delay_ms: Duration | None = None
    jitter: bool = False

    def __post_init__(self) -> None:
        if self.type not in ("fixed", "exponential"):
            raise FlowliDefinitionError(f"backoff {self.type!r}: expected 'fixed' or 'exponential'")
        with refusing(FlowliDefinitionError):
            self._stored()

    def _stored(self) -> dict[str, object]:
        fields: dict[str, object] = {"type": self.type}
        fields["delayMs"] = ms_within("delay_ms", self.delay_ms, 0, TTL_MS_MAX)
        if self.max_delay_ms is not None:
            fields["maxDelayMs"] = ms_within("max_delay_ms", self.max_delay_ms, 0, TTL_MS_MAX)
        if self.jitter:
            fields["jitter"] = True
        return fields


@dataclass(frozen=True)
class Defaults:
    """Retry settings. For each field, a call overrides its job, and a job its runtime.

    Attributes:
        max_attempts: The total number of attempts; 1 if set nowhere.
        backoff: The delay between attempts; none if set nowhere.
    """

    max_attempts: int | None = None
    backoff: Backoff | None = None

    def __post_init__(self) -> None:
        with refusing(FlowliDefinitionError):
            within_if_given("max_attempts", self.max_attempts, 1, U32_MAX)
        check_kind("backoff", self.backoff, Backoff)


def check_kind(name: str, value: object, kind: type) -> None:
    if value is not None and not isinstance(value, kind):
        raise FlowliDefinitionError(f"{name} of {value!r:.80}: expected a flo.jobs.{kind.__name__}")


def retry_fields(*layers: Defaults | None) -> dict[str, object]:
    """The fields of a record; later layers win."""
    fields: dict[str, object] = {"maxAttempts": 1}
    for layer in filter(None, layers):
        if layer.max_attempts is not None:
            fields["maxAttempts"] = layer.max_attempts
        if layer.backoff is not None:
            fields["backoff"] = layer.backoff._stored()
    return fields


def delay_ms(delay: object) -> float:
    is_text = isinstance(delay, str) and _DELAY.fullmatch(delay)
    amount = amount_of(delay) if is_text or isinstance(delay, timedelta) else delay
    if type(amount) is bool or not isinstance(amount, int | float) or not 0 <= amount <= TTL_MS_MAX:
        raise FlowliStrategyError(
            f"delay of {delay!r:.80}: expected 0 to {TTL_MS_MAX} milliseconds as a number, a "
            "timedelta, or digits with one of ms, s, m, h, d, such as '10m'"
        )
    return amount
