"""What workers and the state machine tell each other about compensations. It is stored, so it
never changes."""

from __future__ import annotations

from typing import Final, NamedTuple

from flo.wire.run_terms import RunState

ROLLBACK: Final = b"@rollback"
ROLLED_BACK: Final = b"@rolled-back"
"""The ids of the first and last step of a rollback. The first has the error as its output."""

COMPENSATES: Final = b"@compensates"
"""In its memo: the run is rolled back before it ends as cancelled or timed out."""

_CANCELLED: Final = int(RunState.CANCELLED)
_TIMED_OUT: Final = int(RunState.TIMED_OUT)
_HEADS: Final[dict[bytes, tuple[int, bool]]] = {
    b"@cancelling": (_CANCELLED, False),
    b"@cancelled": (_CANCELLED, True),
    b"@timing-out": (_TIMED_OUT, False),
    b"@timed-out": (_TIMED_OUT, True),
}


class SagaAbortState(NamedTuple):
    """The memo that takes the place of `COMPENSATES` when the run is cancelled or times out."""

    state: int
    """In which the run will end."""
    has_begun: bool
    """The run has its `ROLLBACK` step. That waits for the end of a present task."""
    error: bytes


def encode_stop(stop: SagaAbortState) -> bytes:
    heads = [head for head, said in _HEADS.items() if said == (stop.state, stop.has_begun)]
    return heads[0] + b" " + stop.error


def decode_stop(memo: bytes) -> SagaAbortState | None:
    """None for any other memo."""
    head, _, error = memo.partition(b" ")
    said = _HEADS.get(head)
    return None if said is None else SagaAbortState(said[0], said[1], error)
