"""The steps that have begun without a stored result, and whose undo is registered after them.

They are a line among the marks of the memo: the run's round, and a checksum of each id. A step for
each would change the numbers and the limit of the steps of existing sagas.
"""

from zlib import crc32

from flo.functions._store.step_fingerprints import StepFingerprints

_COUNT_MAX = 2000
_ALL = b"*"
"""In place of any more."""


class BegunSteps:
    def __init__(self, marks: StepFingerprints, round_number: int) -> None:
        self._marks, self._round = marks, b"%d" % round_number
        stored_round, *sums = marks.begun.split(b" ")
        self._sums = set(sums if stored_round == self._round else ())
        self.unstarted: set[bytes] = set()
        """The ids of those whose code still waits for the report."""

    def __contains__(self, step_id: bytes) -> bool:
        is_stored = _sum_of(step_id) in self._sums or _ALL in self._sums
        return is_stored and step_id not in self.unstarted

    def add(self, step_id: bytes) -> None:
        self._sums.add(_sum_of(step_id) if len(self._sums) < _COUNT_MAX else _ALL)

    def remove(self, step_id: bytes) -> None:
        self._sums.discard(_sum_of(step_id))

    def write(self, *, ends_task: bool) -> None:
        """For the next report."""
        while ends_task and self.unstarted:
            self.remove(self.unstarted.pop())
        self._marks.set_begun(b" ".join([self._round, *sorted(self._sums)]))


def _sum_of(step_id: bytes) -> bytes:
    return b"%x" % crc32(step_id)
