"""Work whose handler the cluster has refused: it comes again later, and uses no attempt."""

import logging

from flo._worker.acks import DeliveryReport, Key, token_of
from flo.exceptions import (
    FloError,
    OverloadedError,
    RateLimitedError,
    UnavailableError,
)
from flo.wire.limits import cut_text
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.run import RunHistoryEntry
from flo.wire.phrases import NEVER_FITS
from flo.wire.run_terms import POSTPONED

SLOT_PAUSE_S = 0.5
"""How long a refused handler keeps its slot, so that a worker does not race through a backlog."""
DELAY_MS_MIN = 1000
DELAY_MS_MAX = 30_000
_CAUSES_MAX = 8
_NOTE_BYTES = 512

_logger = logging.getLogger("flo.worker")


def is_refusal(error: BaseException | None) -> bool:
    """Whether the error, or its explicit cause, is a node's response that it cannot run a request
    now. Errors that the program has made itself have no operation."""
    for _ in range(_CAUSES_MAX):
        if isinstance(error, BaseExceptionGroup):
            return all(map(is_refusal, error.exceptions))
        if isinstance(error, RateLimitedError | UnavailableError | OverloadedError):
            is_of_node = bool(error._operation) and error.outcome == "not_applied"
            return is_of_node and NEVER_FITS not in str(error)
        if error is None or isinstance(error, FloError):  # Such as NonRetryableError.
            break
        error = error.__cause__
    return False


def may_commit_later(error: FloError) -> bool:
    """Whether the commit of an outbox has failed through no fault of its handler."""
    is_passing = error.retryable or error.outcome == "unknown" or error.code == "UNKNOWN_OP"
    return is_passing and NEVER_FITS not in str(error)


def log_postponed(work: object, error: BaseException) -> None:
    _logger.warning("%s is postponed without using an attempt: %s", work, error)


def postponement(key: Key) -> list[DeliveryReport]:
    """For one request: the first report takes back the attempt, and the second sets the delay, a
    second for each delivery so far."""
    delay_ms = min(DELAY_MS_MIN * token_of(key), DELAY_MS_MAX)
    return [
        DeliveryReport(key, DeliveryOutcome.UNSEEN),
        DeliveryReport(key, DeliveryOutcome.FAILED, delay_ms),
    ]


def run_delay_ms(age_ms: int) -> int:
    """A run does not count its refusals, so its delay is a tenth of its age."""
    return min(max(DELAY_MS_MIN, age_ms // 10), DELAY_MS_MAX)


def note_of(error: BaseException) -> RunHistoryEntry:
    return RunHistoryEntry(POSTPONED, cut_text(str(error).encode(errors="replace"), _NOTE_BYTES))
