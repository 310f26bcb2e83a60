"""Finds the `ctx.compensate` that follows a step or call which was cut off."""

import asyncio
from typing import TYPE_CHECKING

from flo.functions._runtime.durable.branches import BranchActivity
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.task.journal import JournalStepEntry, TaskOutcome
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus

if TYPE_CHECKING:
    from flo.functions._runtime.durable.saga import Compensation


class Probe(Replay):
    """A sealed replay that reports nothing. The first cut effects that it meets return a result.
    The code has then left the run's path, so it gets no further stored work, and comes to rest."""

    def prepare(self, results: dict[bytes, object]) -> None:
        self.results = results
        self.found: dict[bytes, list[tuple[Compensation, bool]]] = {}
        """For each effect that has returned: the undos since, and whether a post came first."""
        self.began = asyncio.Future[None]()
        self.probe, self.is_sealed, self.failure = self, True, TaskOutcome(NextRunAction.FAIL)

    async def answer(self, step_id: bytes) -> object:
        await self.until((_ended(NewStep(step_id, b"", StepKind.VALUE, StepStatus.DONE)),))
        if not self.began.done():
            self.began.set_result(None)
            for key, entry in list(self.journal.stored.items()):
                if entry.step.kind not in (StepKind.VALUE, StepKind.POST):
                    del self.journal.stored[key]
        self.found[step_id] = []
        self.withheld.clear()
        return self.results[step_id]

    def note(self, undo: "Compensation") -> None:
        if self.found:
            follows_post = any(unsent for _, unsent in self.withheld)
            next(reversed(self.found.values())).append((undo, follows_post))

    def finish(self, step: NewStep, *, stored_first: bool = False) -> JournalStepEntry:
        return _ended(step) if self.found else super().finish(step)

    async def _sync(self, *, rests: bool = False) -> None:
        self._must_sync = False

    async def _wind_down(self, failure: TaskOutcome, activity: BranchActivity) -> None:
        await super()._wind_down(failure, BranchActivity.JOINED if self.found else activity)


def _ended(step: NewStep) -> JournalStepEntry:
    """It is shown before any stored end."""
    entry = JournalStepEntry(step)
    entry.turn = -1
    return entry
