"""Decides whether a client may send its pipeline again after a refusal."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.resp.errors import refused, will_pass
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.util.clock import Clock

_STANDS_S: Final = 1.0
_ONE_PIECE_BYTES: Final = 4096
"""Clients write a shorter pipeline at once, so none of it is still on its way."""
_LONG_WORD_BYTES: Final = 6000
"""redis-py writes a longer word by itself, and the rest of its command with the next commands."""
_AFTER_UNKNOWN: Final = Refusal(
    Reason.LEADER_UNKNOWN, Ran.NO, "the outcome of an earlier command of this pipeline is unknown"
)


class PipelineTracker:
    """What a client has sent since it had all its replies: RESP does not mark pipelines."""

    __slots__ = (
        "_clock",
        "_is_complete",
        "_is_sequel",
        "_may_repeat",
        "_nbytes",
        "_refusal",
        "_until",
        "has_written",
    )

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._until = 0.0
        self._may_repeat = False
        self._is_complete = True
        """False if more of the pipeline may be on its way."""
        self.begin()

    def begin(self) -> None:
        self._is_sequel = not self._is_complete
        self._nbytes = 0
        self.has_written = False
        self._refusal: Refusal | None = None

    def add(self, nbytes: int, last: Words) -> None:
        """Notes received bytes; `last` is the command that they end with, or empty."""
        self._nbytes += nbytes
        self._is_complete = len(last) > 0 and (
            self._nbytes <= _ONE_PIECE_BYTES
            or last[0].lower() == b"exec"
            or max(map(len, last)) > _LONG_WORD_BYTES
        )

    def is_repeatable(self) -> bool:
        """Whether the whole pipeline has arrived, and none of it has written so far."""
        return self._is_complete and not self._is_sequel and not self.has_written

    def standing_refusal(self) -> Refusal | None:
        """For the commands behind a refused one. They must not run if the client repeats them, and
        should not each wait for a leader."""
        if self._refusal is not None and self._clock.monotonic() > self._until:
            self._refusal = None  # The client never pauses.
        return self._refusal

    def refuse(self, refusal: Refusal) -> bytes:
        if self._refusal is None and will_pass(refusal):
            self.has_written = self.has_written or refusal.ran != Ran.NO
            self._may_repeat = self.is_repeatable()
            self._refusal = refusal if refusal.ran == Ran.NO else _AFTER_UNKNOWN
            self._until = self._clock.monotonic() + _STANDS_S
        return refused(refusal, may_repeat=self._may_repeat)
