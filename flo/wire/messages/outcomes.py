"""What a consumer reports about its deliveries, the same for queues and groups."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.fields import Reader, u8, u32
from flo.wire.limits import check_range
from flo.wire.status import Reason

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

ACK_MESSAGE: Final = 2
"""A condition of a commit, with queue, sequence number and token."""
ACK_RECORD: Final = 3
"""A condition of a commit, with stream, group, consumer, the two parts of the id, and token."""


class RetryBackoff(NamedTuple):
    """The pause after a failure: `first_ms`, doubled after each further one, at most `max_ms`."""

    first_ms: int = 1_000
    max_ms: int = 300_000


KEEPS_NONE: Final = 0
KEEPS_FIRST: Final = 1
KEEPS_MAX: Final = 2
"""Which number of a stored `RetryBackoff` a request leaves as it is, as far as the other allows."""
CANNOT_KEEP: Final = (Reason.UNKNOWN_OP, Reason.MALFORMED)
"""How a cluster below level 20 refuses a request that keeps one."""


class SettleResult(NamedTuple):
    """The reports that changed nothing, by their place in the request: another consumer has the
    message or record since."""

    lost: tuple[int, ...] = ()


def check_outcome(outcome: int) -> DeliveryOutcome:
    if not 0 <= outcome < len(_OUTCOMES):
        check_range("outcome", outcome, least=0, most=len(_OUTCOMES) - 1)
    return _OUTCOMES[outcome]


def read_retries(reader: Reader) -> tuple[RetryBackoff, int]:
    """With what the request keeps: a last byte, which is left out for `KEEPS_NONE`."""
    retries = RetryBackoff(reader.u32(), reader.u32())
    keeps = KEEPS_NONE
    if reader.left:
        keeps = reader.u8()
        check_range("the retry delay to keep", keeps, least=KEEPS_FIRST, most=KEEPS_MAX)
    reader.finish()
    check_range(
        "initial retry delay in milliseconds", retries.first_ms, least=0, most=retries.max_ms
    )
    return retries, keeps


def write_retries(retries: RetryBackoff, keeps: int = KEEPS_NONE) -> bytes:
    return u32(retries.first_ms) + u32(retries.max_ms) + (u8(keeps) if keeps else b"")


def encode_settled(settled: SettleResult) -> bytes:
    return u32(len(settled.lost)) + b"".join(map(u32, settled.lost))


def decode_settled(data: bytes, _request: Body) -> SettleResult:
    reader = Reader(data)
    lost = tuple(reader.u32() for _ in range(reader.u32()))
    reader.finish()
    return SettleResult(lost)
