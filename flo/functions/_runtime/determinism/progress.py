"""Tells code that fails before it has replayed its run from code that fails at a new point.

Edited code may *insert* steps before it has asked for the last stored one. Those show neither how
far the run has come, nor that the code fits, so the run's marks say at which number they begin.
"""

import re
from collections.abc import Collection, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING

from flo.functions._store.step_fingerprints import StepFingerprints
from flo.functions._store.step_ids import COMPENSATE
from flo.wire.messages.run import Step
from flo.wire.run_terms import StepKind

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import JournalStepEntry

_PATH = re.compile(rb"^(?:.*\(\)#\d+/)?")
_AT_ONCE = (StepKind.STEP.value, StepKind.VALUE.value, StepKind.POST.value)
"""Steps of the other kinds are stored when they begin."""


class Progress:
    """How far one replay has come. `stored` has the entries that it has not asked for yet."""

    __slots__ = ("_count", "_loaded", "_marks", "_stored")

    def __init__(
        self,
        stored: dict[bytes, "JournalStepEntry"],
        count: int,
        marks: StepFingerprints,
        given_up: Sequence[range],
    ) -> None:
        """`given_up` has the numbers of steps without which the run was told to continue."""
        self._stored = stored
        self._count = count
        self._marks = marks
        self._loaded = [each for each in stored.values() if self._counts(each, given_up)]
        """Empty once the code has gone beyond all of them."""

    def _counts(self, entry: "JournalStepEntry", given_up: Sequence[range]) -> bool:
        step_id = entry.step.id
        if entry.step.kind == StepKind.TRY and step_id.rpartition(b".")[0] in self._stored:
            return False  # No replay asks for the failed attempts of a step that has ended.
        if given_up and any(entry.number in each for each in given_up):
            return False
        is_own = step_id[:1] != b"@" or step_id.startswith(COMPENSATE)
        inserted = self._marks.inserted
        return is_own and (not inserted or _number_of(entry) < inserted)

    def is_unasked(self, entry: "JournalStepEntry") -> bool:
        return self._stored.get(entry.step.id) is entry

    def note_step(self) -> None:
        """The code adds a step."""
        marks = self._marks
        is_behind = bool(self._loaded) and self.is_unasked(self._loaded[-1])
        if not is_behind:
            self._loaded.clear()
        if is_behind != bool(marks.inserted):
            marks.inserted, marks.is_changed = self._count if is_behind else 0, True

    def ahead(self, unshown: Collection["JournalStepEntry"]) -> list["JournalStepEntry"]:
        """What the run has stored after the latest end that the code has seen."""
        if not self._stored:
            return []
        asked = (each for each in self._loaded if not self.is_unasked(each))
        shown = [each for each in asked if each.turn and each not in unshown]
        return self.after(max(shown, key=lambda each: each.turn)) if shown else list(self._loaded)

    def after(self, end: "JournalStepEntry") -> list["JournalStepEntry"]:
        """What the run has stored after this entry had ended."""
        if end.number is None or not isinstance(end.step, Step):
            return []
        ended_ms = 0 if end.step.kind in _AT_ONCE else end.step.ended_ms
        later = (each for each in self._loaded if _number_of(each) > _number_of(end))
        return [each for each in later if _stored_ms(each) >= ended_ms]

    def first_unasked(
        self, entries: Iterable["JournalStepEntry"], lagging: AbstractSet[bytes]
    ) -> "JournalStepEntry | None":
        """Branches that wait for something unknown may be slower than they were, so the steps below
        their paths do not count."""
        below = tuple(filter(None, lagging))
        for entry in filter(self.is_unasked, entries):
            path = path_of(entry.step.id)
            if path not in lagging and not path.startswith(below):
                return entry
        return None


def is_work(entry: "JournalStepEntry") -> bool:
    """Whether it is of a kind that no branch begins once a saga has failed."""
    return entry.step.kind not in (StepKind.VALUE, StepKind.POST)


def without_wind_down(
    entries: Iterable["JournalStepEntry"], living: Collection[bytes]
) -> list["JournalStepEntry"]:
    """Leaves out what other branches of a saga may have stored after an earlier failure at the same
    point. That has reset the attempts, and only the last one lets these branches come so far."""

    def is_of_wind_down(entry: "JournalStepEntry") -> bool:
        path = path_of(entry.step.id)
        return not is_work(entry) and bool(path) and path in living

    return [each for each in entries if not is_of_wind_down(each)]


def path_of(step_id: bytes) -> bytes:
    """That of the branch which has made a step."""
    path: bytes = _PATH.findall(step_id.removeprefix(COMPENSATE))[0]
    return path


def _number_of(entry: "JournalStepEntry") -> int:
    return entry.number or 0


def _stored_ms(entry: "JournalStepEntry") -> int:
    step = entry.step
    assert isinstance(step, Step), "the step must have been loaded from the run's history"
    return step.ended_ms if step.kind in _AT_ONCE else step.began_ms
