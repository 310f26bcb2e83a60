"""What a consumer reports about its deliveries, the same for queues and groups."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.fields import Reader, u32
from flo.wire.limits import check_range

if TYPE_CHECKING:
    from flo.wire.messages.core import Body


class DeliveryOutcome(IntEnum):
    """What becomes of a delivered message or record."""

    DONE = 0
    """It is acknowledged."""
    BACK = 1
    """It is delivered again, after the time that is given. Without one, this ends a lease at once,
    and changes nothing if the lease has ended: what failed keeps its pause, what is dead stays
    dead."""
    FAILED = 2
    """It is delivered again, after a pause that grows with each failure; see `RetryBackoff`."""
    DEAD = 3
    """It becomes a dead letter at once."""
    UNSEEN = 4
    """Nobody has begun to work on it: it is delivered again at once, and this delivery does not
    count."""
    HELD = 5
    """Its lease ends after the time that is given, from now."""


_OUTCOMES: Final[tuple[DeliveryOutcome, ...]] = tuple(DeliveryOutcome)


class RetryBackoff(NamedTuple):
    """The pause after a failure: `first_ms`, doubled after each further one, at most `max_ms`."""

    first_ms: int = 1_000
    max_ms: int = 300_000


class SettleResult(NamedTuple):
    """The reports that changed nothing, by their place in the request: another consumer has the
    message or record since."""

    lost: tuple[int, ...] = ()


def check_outcome(outcome: int) -> DeliveryOutcome:
    if not 0 <= outcome < len(_OUTCOMES):
        check_range("outcome", outcome, least=0, most=len(_OUTCOMES) - 1)
    return _OUTCOMES[outcome]


def read_retries(reader: Reader) -> RetryBackoff:
    retries = RetryBackoff(reader.u32(), reader.u32())
    reader.finish()
    check_range(
        "initial retry delay in milliseconds", retries.first_ms, least=0, most=retries.max_ms
    )
    return retries


def write_retries(retries: RetryBackoff) -> bytes:
    return u32(retries.first_ms) + u32(retries.max_ms)


def encode_settled(settled: SettleResult) -> bytes:
    return u32(len(settled.lost)) + b"".join(map(u32, settled.lost))


def decode_settled(data: bytes, _request: Body) -> SettleResult:
    reader = Reader(data)
    lost = tuple(reader.u32() for _ in range(reader.u32()))
    reader.finish()
    return SettleResult(lost)
