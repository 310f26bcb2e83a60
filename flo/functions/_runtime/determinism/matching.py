"""Compares what a replay asks for with what its run has stored."""

import logging
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from flo.functions._editions import WorkerPolicy
from flo.functions._runtime.determinism.argument_forms import FormCache
from flo.functions._runtime.determinism.fingerprints import AskedFingerprint, is_same_code
from flo.functions._runtime.determinism.renamed_tasks import RenamedTasks
from flo.functions._runtime.task.journal import Journal, JournalStepEntry
from flo.functions._store.step_fingerprints import StepFingerprint
from flo.functions._store.step_ids import ACCEPTED, ARGUMENTS, COMPENSATE, DIFFERS, UNASKED
from flo.functions._store.values import cut, text_of
from flo.wire.messages.run import NewStep, RunHistoryEntry, Step
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import TEXT_BYTES_MAX, StepKind, StepStatus

_DONE = StepStatus.DONE.value

_logger = logging.getLogger("flo.worker")


class ReplayMismatch(NamedTuple):
    family: bytes
    """`DIFFERS` or `UNASKED`."""
    number: int
    """That of the stored step."""
    text: str
    may_repeat: bool = True
    """False if the code asks for nothing in the stored step's place."""
    is_of_arguments: bool = False
    """Only they differ."""
    is_repeated: bool = False
    """Another task asks for the stored step."""


class StepMatcher:
    """Where mismatches block, a replay *is behind* until it has asked for every marked step. So
    long it begins and reports nothing, since any of these steps may turn out to be another one."""

    __slots__ = ("_is_behind", "_journal", "_policy", "_run", "forms", "found", "renamed")

    def __init__(self, run: bytes, journal: Journal, policy: WorkerPolicy) -> None:
        self._run = run
        self._journal = journal
        self._policy = policy
        self._is_behind = (
            policy.blocks_mismatch and bool(journal.stored) and journal.rollback is None
        )
        self.found: ReplayMismatch | None = None
        """The first one of this task."""
        self.forms = FormCache()
        self.renamed: RenamedTasks | None = None

    def watch(self, renamed: RenamedTasks) -> None:
        """New aliases hold only if all steps match, in any edition."""
        self.renamed = renamed
        if renamed.is_unverified:
            self._policy = self._policy._replace(blocks_mismatch=True)
            self._is_behind = self._journal.rollback is None

    @property
    def is_behind(self) -> bool:
        if self._is_behind:
            self._is_behind = any(map(self._is_awaited, reversed(self._journal.stored.values())))
        return self._is_behind or (self.renamed is not None and self.renamed.may_repeat)

    def digest_of(self, mark: StepFingerprint | None) -> bytes | None:
        """None if the step's arguments may differ."""
        chosen = mark.compares_arguments if isinstance(mark, AskedFingerprint) else None
        is_compared = self._policy.compare_arguments if chosen is None else chosen
        return mark.digest if mark and is_compared else None

    def repeated(self, entry: JournalStepEntry) -> ReplayMismatch:
        text = (
            f"the run has stored {self._describe(entry)}, and the code asks for such a step in"
            " another task, which matches no single stored task"
        )
        return ReplayMismatch(UNASKED, entry.number or 0, text, is_repeated=True)

    def lags_behind(self, end: JournalStepEntry) -> bool:
        """Whether the code has yet to ask for a step that had begun before this end."""
        first = next(filter(self._is_awaited, self._journal.stored.values()), None)
        if first is None or not (isinstance(first.step, Step) and isinstance(end.step, Step)):
            return False
        if end.step.kind == StepKind.VALUE:
            return (first.number or 0) < (end.number or 0)
        return first.step.began_ms < end.step.ended_ms

    def go_ahead(self) -> None:
        """The remaining steps are compared when the code asks for them."""
        self._is_behind = False

    def compare(self, step_id: bytes, mark: StepFingerprint) -> ReplayMismatch | None:
        """Keeps the mark for a new step. Returns a mismatch that blocks the run."""
        journal = self._journal
        entry = journal.stored.get(step_id)
        if entry is None or entry.number is None:
            if isinstance(mark, AskedFingerprint):
                mark.prepare_to_store()
            journal.new_marks[step_id] = mark
            return None
        stored = journal.marks.get(entry.number)
        if stored is None or stored == mark or self._is_accepted(DIFFERS, entry.number):
            return None
        is_of_arguments = is_same_code(stored.code, mark.code)
        if not is_of_arguments:
            asked = f"for {_code(mark)} instead"
        elif stored.digest != mark.digest and self._compares_arguments(entry.number, mark):
            asked = f"for {_code(mark) or text_of(entry.step.name)} with other arguments"
            digests = journal.marks.argument_digests(entry.number)
            if isinstance(mark, AskedFingerprint) and (changes := mark.changes(digests)):
                asked += f" ({changes})"
        else:
            return None
        text = f"the run has stored {self._describe(entry)}, and the code asks {asked}"
        mismatch = ReplayMismatch(DIFFERS, entry.number, text, is_of_arguments=is_of_arguments)
        if self._policy.blocks_mismatch:
            return mismatch
        self._warn(mismatch)
        return None

    def unasked(
        self, new_ids: Iterable[bytes], branches: Mapping[bytes, bool]
    ) -> ReplayMismatch | None:
        """The mismatch of a replay that has come to rest, unless its branches may still ask for all
        that is left. `branches` has their paths, and whether each waits for something unknown."""

        def owner(step_id: bytes) -> bytes:
            step_id = step_id.removeprefix(COMPENSATE)
            return max(filter(step_id.startswith, branches), key=len, default=b"")

        if not self._is_behind:
            return None
        instead = {owner(each): each for each in reversed(list(new_ids))}
        left = [each for each in self._journal.stored.values() if self._is_awaited(each)]
        for entry in left:
            path = owner(entry.step.id)
            # A long id is a hash, which does not tell its branch.
            may_come = branches.get(path) if b"#" in entry.step.id else any(branches.values())
            if may_come and path not in instead:
                continue
            new_id = instead.get(path) or next(iter(instead.values()), None)
            asked = (
                f"asks for the new step {text_of(new_id)} first" if new_id else "skips that step"
            )
            more = f" ({len(left)} stored steps were not replayed)" if len(left) > 1 else ""
            text = f"the run has stored {self._describe(entry)}, and the code {asked}{more}"
            return ReplayMismatch(UNASKED, entry.number or 0, text, bool(new_id))
        return None

    def record(self, mismatch: ReplayMismatch) -> None:
        """Stores, once, the steps whose edits accept a mismatch."""
        journal, step_id = self._journal, b"%b%d" % mismatch[:2]
        self.found = mismatch
        if step_id not in journal.mismatches:
            self._add_record(step_id, b"accept step %d" % mismatch.number)
        is_last = b"%b%d" % (ARGUMENTS, journal.count - 1) in journal.mismatches
        if mismatch.is_of_arguments and not is_last:
            self._add_record(b"%b%d" % (ARGUMENTS, journal.count), b"accept arguments")

    def _add_record(self, step_id: bytes, name: bytes) -> None:
        if self._journal.count < self._journal.steps_max:
            self._journal.add(NewStep(step_id, name, StepKind.VALUE.value, _DONE, b"false"))

    def reason(self, mismatch: ReplayMismatch) -> str:
        effect = (
            "returns its stored result to the code"
            if mismatch.family == DIFFERS
            else "lets the code continue" + " and repeat the stored steps" * mismatch.is_repeated
        )
        command = f"flo run accept {format_id(self._run)}"
        for_all = f" accept changed arguments for the whole run with `{command} --arguments`,"
        return (
            f"{mismatch.text}. Deploy matching code, keep the old steps for old runs with"
            f" ctx.version,{for_all * mismatch.is_of_arguments} or accept the stored step, which"
            f" {effect}: {command} {mismatch.number}"
        )

    def _warn(self, mismatch: ReplayMismatch) -> None:
        """Once for a task. The step loses its mark, so that later tasks do not repeat it."""
        self._journal.marks.put(mismatch.number, None)
        if self.found is None:
            self.found = mismatch
            text = (
                f"{mismatch.text}. The code receives the stored result; edition 2 would block the "
                "run"
            )
            _logger.warning("run %s: %s", format_id(self._run), text)
            self._journal.notes += (RunHistoryEntry(b"mismatch", cut(text, TEXT_BYTES_MAX)),)

    def _compares_arguments(self, number: int, mark: StepFingerprint) -> bool:
        if self.digest_of(mark) is None:
            return False
        return not any(
            number < at and output == ACCEPTED and step_id.startswith(ARGUMENTS)
            for step_id, (at, output) in self._journal.mismatches.items()
        )

    def _is_accepted(self, family: bytes, number: int) -> bool:
        record = self._journal.mismatches.get(b"%b%d" % (family, number))
        return record is not None and record[1] == ACCEPTED

    def _is_awaited(self, entry: JournalStepEntry) -> bool:
        number = entry.number
        if number is None or self._journal.marks.get(number) is None:
            return False
        return not any(number in each for each in self._journal.given_up)

    def _describe(self, entry: JournalStepEntry) -> str:
        mark = self._journal.marks.get(entry.number or 0)
        code = f" of {_code(mark)}" if mark and mark.code else ""
        return f"step {entry.number} ({text_of(entry.step.id)}{code})"


def _code(mark: StepFingerprint) -> str:
    return text_of(mark.code).replace(":", ".", 1).lstrip(".")
