"""What workers and the state machine tell each other about compensations. It is stored, so it
never changes."""

from __future__ import annotations

from typing import Final, NamedTuple

from flo.wire.run_terms import RunState

ROLLBACK: Final = b"@rollback"
ROLLED_BACK: Final = b"@rolled-back"
"""The ids of the first and last step of a rollback. The first has the error as its output, and the
last what was not undone, a line for each."""
REOPENED: Final = b"@unfinished"
"""It replaces the id `ROLLED_BACK` when an unfinished rollback is continued."""
UNDO: Final = b"@undo/"
"""It begins the ids of the steps between them."""
REPEAT: Final = UNDO + b"@repeat/"
"""With the id of a step that was cut off, and that a rollback repeats for its result."""
CUT: Final = b"@cut/"
"""With the id of a step: the result that its code has returned after it was cut off."""

RUNNING: Final = 1
FINISHED: Final = 2
UNFINISHED: Final = 3
"""The states of a rollback; 0 for a run without one."""

COMPENSATES: Final = b"@compensates"
"""In its memo: the run is rolled back before it ends as cancelled or timed out."""
HAS_UNDOS: Final = b"@has-undos"
"""In the memo of a saga without `COMPENSATES`. From level 20 on, a run with either is rolled back
before a limit makes it fail."""

WIND_DOWN_STEPS: Final = 2000
WIND_DOWN_BYTES: Final = 16 << 20
"""By so much such a run may exceed its limits while its running steps end."""
ROLLBACK_BYTES: Final = 56 << 20
"""By so much it may exceed its limit in the end."""
_ROLLBACK_TRIES: Final = 10_000

_FAILED: Final = int(RunState.FAILED)
_CANCELLED: Final = int(RunState.CANCELLED)
_TIMED_OUT: Final = int(RunState.TIMED_OUT)
_HEADS: Final[dict[bytes, tuple[int, bool]]] = {
    b"@cancelling": (_CANCELLED, False),
    b"@cancelled": (_CANCELLED, True),
    b"@timing-out": (_TIMED_OUT, False),
    b"@timed-out": (_TIMED_OUT, True),
    b"@failing": (_FAILED, False),
    b"@failed": (_FAILED, True),
}


class SagaAbortState(NamedTuple):
    """The memo that takes the place of `COMPENSATES` when the run is cancelled, times out, or
    exceeds a limit."""

    state: int
    """In which the run will end."""
    has_begun: bool
    """The run has its `ROLLBACK` step. That waits for the end of a present task."""
    error: bytes


def steps_with_rollback(steps_max: int) -> int:
    """The most steps of a run with this limit: each may register an undo, and undos may fail."""
    return 2 * (steps_max + 2 * WIND_DOWN_STEPS) + _ROLLBACK_TRIES


def encode_stop(stop: SagaAbortState) -> bytes:
    heads = [head for head, said in _HEADS.items() if said == (stop.state, stop.has_begun)]
    return heads[0] + b" " + stop.error


def decode_stop(memo: bytes) -> SagaAbortState | None:
    """None for any other memo."""
    head, _, error = memo.partition(b" ")
    said = _HEADS.get(head)
    return None if said is None else SagaAbortState(said[0], said[1], error)
