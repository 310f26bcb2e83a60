"""Finds out whether the code handles the error of a message or event that it cannot read."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple, cast

from flo.functions._runtime.durable.asyncio_internals import (
    awaited_by,
    has_failed,
    is_unretrieved,
    parts_of,
)
from flo.functions._runtime.durable.branches import BranchActivity
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.task.journal import JournalStepEntry, TaskOutcome
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import NextRunAction

_ANSWERS_MAX = 100
"""Then the code is taken to loop inside its handler."""


class Outcome(NamedTuple):
    is_caught: bool | None
    """None if that is not known."""
    answers: int
    is_replaced: bool
    """The function has failed with another error."""


async def is_handled(run: Callable[[object, Exception | None], Awaitable[Outcome]]) -> bool | None:
    """`run` makes a trial with an answer, and perhaps a substitute for the error.

    Code that fails handles the error all the same if it does something else for another exception,
    unlike a `finally` block, or if another answer lets it go on.
    """
    first = await run(True, None)
    if first.is_caught is not False or not (first.answers or first.is_replaced):
        return first.is_caught
    if await run(True, Exception("a trial of a message's error")) != first:
        return True
    return bool(first.answers) and (await run(None, None)).is_caught


class Trial(Replay):
    """A sealed replay that reports nothing, and ends with one wait, which raises its error.

    While an exception is in flight, new operations return `answer` at once, so that the code gets
    to the end of its `except` and `finally` blocks.
    """

    def prepare(self, live: Replay, number: int, answer: object, error: Exception | None) -> None:
        self._substitute = error
        self._number, self._answer, self.handled = number, answer, live.handled
        self.is_sealed, self.failure = True, TaskOutcome(NextRunAction.FAIL)
        self.error: BaseException | None = None
        self.answers = 0
        self._tasks: list[asyncio.Future[Any]] = []
        self._has_gone_on = False
        self.is_caught: bool | None = None
        """False if the error has only ended a task; None if that is not known."""

    async def handles(self, entry: JournalStepEntry, error: BaseException) -> bool:
        if entry.number != self._number:
            return self.handled.get(entry.number, True)
        self.error, self._tasks = self._substitute or error, list(self.tree.branches)
        self.is_caught = True
        raise self.error

    def outcome(self, error: BaseException | None) -> Outcome:
        """`error` is that of the function."""
        is_replaced = error not in (None, self.error) and not isinstance(error, BaseExceptionGroup)
        return Outcome(self.is_caught and not self._ends_run(error), self.answers, is_replaced)

    def _ends_run(self, error: BaseException | None) -> bool:
        """Whether the function has failed by the wait's error, and not by an answer."""
        if isinstance(error, BaseExceptionGroup):
            return any(map(self._ends_run, error.exceptions))
        is_own = error is self.error or not self.answers
        return error is not None and (is_own or self._ends_run(error.__cause__))

    def expect_await(self, name: bytes, work: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
        if self.error is None or cast(Any, work).__name__ == "first":
            return work
        if (sys.exception() or self.branch().is_unwinding) and self.answers < _ANSWERS_MAX:
            self.answers += 1
            work.close()
            return asyncio.sleep(0, self._answer)
        self._has_gone_on = True
        return work

    def finish(self, step: NewStep, *, stored_first: bool = False) -> JournalStepEntry:
        entry = JournalStepEntry(step)
        entry.turn = -1
        return entry

    def interrupt(self, ending: TaskOutcome) -> None:
        self.is_caught = None
        super().interrupt(ending)

    async def _sync(self, *, rests: bool = False) -> None:
        self._must_sync = False

    async def _wind_down(self, failure: TaskOutcome, activity: BranchActivity) -> None:
        # A `gather` that is still open after an error returns that error.
        gathered = {it for task in self.tree.branches for it in parts_of(awaited_by(task)) or ()}
        failed = list(filter(is_unretrieved, self._tasks))
        has_returned = any(
            it.done() and not (it.cancelled() or has_failed(it)) for it in self._tasks
        )
        if activity is BranchActivity.JOINED or failed or has_returned or self._has_gone_on:
            self.is_caught = self.is_caught and gathered.issuperset(failed)
            for task in failed:
                task.exception()  # Else asyncio would log it.
            self.end(failure)
        else:
            await self._listen()
