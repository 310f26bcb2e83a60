"""The client's retry policy: the number of attempts, and the backoff between them."""

import math
from dataclasses import dataclass
from random import SystemRandom
from typing import cast

from flo._validation.checks import number_of
from flo.argument_types import Duration
from flo.exceptions import OverloadedError, UnavailableError, ValidationError
from flo.wire.status import Ran

_DOUBLINGS_MAX = 30


def _attempts(given: float) -> float:
    if not isinstance(given, int | float):
        raise ValidationError(f"max_attempts of {given!r}: expected a number")
    # The deadline still ends a call with unlimited retries.
    if given == math.inf:
        return math.inf
    return max(1, int(given)) if math.isfinite(given) else 1


def _ms(name: str, pause: Duration, *, instead: float) -> float:
    ms = pause if isinstance(pause, float) and math.isnan(pause) else number_of(name, pause)
    return ms if math.isfinite(ms) else instead


@dataclass(frozen=True)
class RetryPolicy:
    """How the client retries a call that was temporarily rejected, or whose response was lost.

    Invalid numbers are corrected instead of rejected.

    Attributes:
        max_attempts: The attempt limit; 1 disables retries. Default: retry until the call times
            out. Fractions are dropped, and NaN or less than 1 becomes 1.
        initial_backoff_ms: The first delay in milliseconds (default 10). Delays double, with
            jitter. A negative or non-finite value becomes 0.
        max_backoff_ms: The longest delay in milliseconds (default 1,000). If non-finite or below
            `initial_backoff_ms`, it becomes that value.

    Example:
        client = FloClient("localhost:9000", retry=RetryPolicy(max_attempts=1))
    """

    max_attempts: float = math.inf
    initial_backoff_ms: Duration = 10
    max_backoff_ms: Duration = 1000

    def __post_init__(self) -> None:
        initial = max(_ms("initial_backoff_ms", self.initial_backoff_ms, instead=0.0), 0.0)
        most = max(_ms("max_backoff_ms", self.max_backoff_ms, instead=initial), initial)
        # The class is frozen, and these are its own fields.
        object.__setattr__(self, "max_attempts", _attempts(self.max_attempts))
        object.__setattr__(self, "initial_backoff_ms", initial)
        object.__setattr__(self, "max_backoff_ms", most)

    def pause_s(self, retries: int) -> float:
        """Returns the delay before a retry in seconds, with jitter.

        Args:
            retries: The number of the retry, starting at 1.
        """
        # They are numbers since the constructor.
        first_ms, most_ms = cast(
            "tuple[float, float]", (self.initial_backoff_ms, self.max_backoff_ms)
        )
        ceiling_ms = min(first_ms * (1 << min(retries - 1, _DOUBLINGS_MAX)), most_ms)
        # At least half: callers that failed together should spread, but none should retry too fast.
        return ceiling_ms * SystemRandom().uniform(0.5, 1.0) / 1000


DEFAULT_RETRY_POLICY = RetryPolicy()


def is_refused_unrun(exc: BaseException) -> bool:
    """Whether a node temporarily refused the request without running it: try again later."""
    return isinstance(exc, OverloadedError | UnavailableError) and exc.ran is Ran.NO
