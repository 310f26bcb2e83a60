"""The undos of a durable function, and the rollback that runs them when it has failed for good."""

import dis
import logging
import sys
from collections.abc import Callable
from inspect import CO_COROUTINE
from itertools import pairwise
from types import FrameType
from typing import Any, NamedTuple

from flo.exceptions import StepError
from flo.functions._runtime.durable import refusals, steps
from flo.functions._runtime.durable.branches import BranchTree
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.task.journal import (
    GO_ON,
    Journal,
    JournalStepEntry,
    TaskOutcome,
    blocked,
)
from flo.functions._store.step_fingerprints import StepFingerprint
from flo.functions._store.step_ids import COMPENSATE, ROLLBACK, ROLLED_BACK, UNDO
from flo.functions._store.values import Codec, describe, text_of
from flo.functions.app import Function
from flo.wire.messages.run import NewStep
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus

_STEP, _VALUE, _DONE = StepKind.STEP.value, StepKind.VALUE.value, StepStatus.DONE.value

_logger = logging.getLogger("flo.worker")


class Compensation(NamedTuple):
    work: Callable[[], object]
    rules: steps.StepOptions
    function: Function[Any, Any] | None = None
    """Whose code it is."""


class _DiscardingCodec(Codec[None]):
    """Nobody reads what an undo returns, so it need not be JSON."""

    def encode(self, value: object, what: str) -> bytes:
        return b"null"

    def decode(self, data: bytes, what: str) -> None:
        return None

    def verify(self, value: object, data: bytes, what: str) -> None:
        return


_NO_RESULT = _DiscardingCodec(None)


def register(replay: Replay, name: str, undo: Compensation, mark: StepFingerprint) -> None:
    """Stores that there is an undo, so that a replay which does not come here knows of its lack."""
    place = steps.place_of(replay, StepKind.VALUE, f"compensate {name}")
    replay.ask(COMPENSATE + place.id, mark)
    if replay.tree.is_closed:
        return
    key = place.id
    is_new = COMPENSATE + key not in replay.journal.stored and not replay.is_sealed
    if is_new and undo.function is not None:
        steps.admit(replay, place, refusals.verify_options, undo.function, undo.rules)
    steps.remember(replay, place._replace(id=COMPENSATE + key), b"")
    is_stopped = replay.is_sealed and replay.journal.stop is not None
    if is_stopped and key not in replay.journal.undos and not replay.branch().is_cut_off:
        # The run was stopped between the end of a step or a call and this registration.
        # The undo may be that of a post in between, which therefore leaves too.
        for step, unsent in replay.withheld:
            replay.journal.give_turn(replay.journal.add(step, unsent))
        replay.withheld.clear()
        is_new = True
    if is_new:
        replay.journal.undos[key] = place.name
    replay.undos[key] = undo


def foresee(replay: Replay) -> None:
    """Notes whether the code that asks for a step or a call has `ctx.compensate`. Until an undo is
    registered, only this tells a saga from a function that a cancel shall interrupt."""
    journal = replay.journal
    if not replay.policy.compensate_on_cancel or journal.expects_undo or journal.undos:
        return
    frame: FrameType | None = sys._getframe(2)
    if frame is replay.searched_frame and replay.tree.size == 1:
        return
    replay.searched_frame, is_in_task = frame, False
    while frame is not None:
        code = frame.f_code
        if code.co_flags & CO_COROUTINE:
            is_in_task = True
        elif is_in_task:
            break
        if "compensate" in code.co_names:
            journal.expects_undo = True
            return
        frame = frame.f_back
    if is_in_task and replay.tree.size > 1 and not replay.has_searched:
        replay.has_searched = True
        journal.expects_undo = may_register(replay.tree)


def may_register(tree: BranchTree) -> bool:
    """Whether the code of a living branch has `ctx.compensate`. If a branch fails before any has
    registered an undo, only this tells a saga from a function that shall fail at once."""
    for task in tree.branches:
        inner: object = getattr(task, "get_coro", lambda: None)()
        while isinstance(frame := getattr(inner, "cr_frame", None), FrameType):
            if "compensate" in frame.f_code.co_names and _asks_context(frame):
                return True
            inner = getattr(inner, "cr_await", None)
    return False


def _asks_context(frame: FrameType) -> bool:
    """The program's own objects may have a method of that name too."""
    for before, this in pairwise(dis.get_instructions(frame.f_code)):
        if this.argval == "compensate" and this.opname.startswith("LOAD_"):
            # Since Python 3.13 one instruction may load two variables.
            name = before.argval[-1] if isinstance(before.argval, tuple) else before.argval
            if type(frame.f_locals.get(str(name))).__module__ == "flo.functions.context":
                return True
    return False


def begin(journal: Journal, error: bytes) -> None:
    """Makes the next report begin the rollback. Its step also gives the run new attempts."""
    journal.rollback = error
    journal.give_turn(journal.add(NewStep(ROLLBACK, b"rollback", _VALUE, _DONE, error)))


class Rollback(Replay):
    """Takes over the task when the function's code is closed. It stores each step at once."""

    def finish(self, step: NewStep, *, stored_first: bool = True) -> JournalStepEntry:
        return super().finish(step, stored_first=True)

    def _heed_stop(self) -> None:
        """A rollback continues through a cancel."""

    async def run(self, undos: dict[bytes, Compensation], rules: steps.StepOptions) -> TaskOutcome:
        """`rules` are those of the function, with its timeout. Raises what checkpoints raise."""
        journal = self.journal
        error = journal.rollback
        assert error is not None, "compensations cannot run before the rollback has begun"
        journal.abandon_waits(but=UNDO)
        if journal.has_news:
            if rules.timeout_ms is not None:
                return TaskOutcome(NextRunAction.RELEASE)
            await journal.report(GO_ON)
        ending = await self.drive(self._play(undos, rules))
        if ending.next is NextRunAction.FAIL:
            return TaskOutcome(
                NextRunAction.FAIL, b"%b; its rollback has stopped: %b" % (error, ending.output)
            )
        if ending.next is not NextRunAction.COMPLETE:
            return ending
        journal.add(NewStep(ROLLED_BACK, b"rolled back", _VALUE, _DONE))
        return TaskOutcome(NextRunAction.FAIL, error)

    async def _play(self, undos: dict[bytes, Compensation], rules: steps.StepOptions) -> None:
        try:
            self.end(await self._undo_all(undos, rules))
        except BaseException as error:
            self.end(TaskOutcome(NextRunAction.AGAIN, describe(error)))
            raise

    async def _undo_all(
        self, undos: dict[bytes, Compensation], rules: steps.StepOptions
    ) -> TaskOutcome:
        limit_ms = rules.timeout_ms
        for key, registered in reversed(self.journal.undos.items()):
            if limit_ms is not None and self.journal.has_advanced:
                # The function's timeout counts for a task, so each undo gets one.
                return TaskOutcome(NextRunAction.RELEASE)
            name = registered.removeprefix(b"compensate ")
            is_new = UNDO + key not in self.journal.stored
            if key not in undos:
                if is_new:
                    return blocked(_lack_of(name, self.journal.rollback or b""))
                continue
            work, own, _ = undos[key]
            if limit_ms is not None:
                own = own._replace(timeout_ms=min(own.timeout_ms or limit_ms, limit_ms))
            try:
                await steps.step(
                    self, steps.StepHeader(UNDO + key, name, _STEP), work, _NO_RESULT, own
                )
            except StepError as failure:
                if is_new:
                    _logger.error("run %s: the compensation %s", format_id(self.task.run), failure)
        return TaskOutcome(NextRunAction.COMPLETE)


def _lack_of(undo: bytes, error: bytes) -> str:
    return (
        f"its rollback needs the compensation {text_of(undo)!r}, and the code does not reach that"
        f" ctx.compensate. The run has failed with {text_of(error)}"
    )
