"""Decides a task: from the program, the state and the wait that has ended follows the report.

It does nothing itself, and reads only through the `ClusterAccess` of its `WorkflowTask`. A method
that returns a `StepResult` or None has ended the present step, or has made the run wait.
"""

from cluster.engine.workflows import fanout
from cluster.engine.workflows.plans import PlanExecution
from cluster.engine.workflows.program import Step
from cluster.engine.workflows.state import RunPhase
from cluster.engine.workflows.task import (
    BROKEN,
    DISABLED,
    FAILURE,
    NOT_FOUND,
    PENDING,
    SUCCESS,
    TIMEOUT,
    StepError,
    StepResult,
    WorkflowTask,
    is_failure,
)
from cluster.engine.workflows.values import ValueResolver
from flo.wire.limits import cut_text
from flo.wire.messages import run as wire
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus

ADVANCES_MAX = 256

_NOTES_ROOM = 24
_BYTES_ROOM = 16 << 10
"""A report with more notes or bytes is sent before the next step, which may need all the
capacity."""
_CAUSE_BYTES = 500
_FALLBACKS = {NOT_FOUND: (BROKEN, FAILURE), DISABLED: (BROKEN, FAILURE), BROKEN: (FAILURE,)}
_ENDS = {
    "completed": NextRunAction.COMPLETE,
    "failed": NextRunAction.FAIL,
    "cancelled": NextRunAction.CANCEL,
    "timed_out": NextRunAction.TIME_OUT,
}


async def decide(turn: WorkflowTask) -> None:
    """Fills the report of the turn, and changes its state."""
    core = _WorkflowStepDecider(turn)
    try:
        await core.run()
    except StepError as error:
        core.fail(error.args[1])


class _WorkflowStepDecider:
    def __init__(self, turn: WorkflowTask) -> None:
        self._turn = turn
        self._state = turn.state
        self._steps = turn.program["steps"]
        self._values = ValueResolver(turn)

    async def run(self) -> None:
        turn, state = self._turn, self._state
        if not turn.task.memo:
            turn.note(b"workflow_started", turn.task.input)
            await self._values.update_attributes(None)
        elif await self._is_retried():
            state.phase, state.advances = RunPhase.NOTHING, 0
        elif state.phase != RunPhase.NOTHING:
            result = await self._resume(self._steps[state.step], turn.task.steps[-1])
            if result is None or not await self._leave(result):
                return
        while len(turn.notes) <= _NOTES_ROOM and turn.nbytes <= _BYTES_ROOM:
            if state.place not in self._steps:
                await self._end()
                return
            result = await self._enter()
            if result is None or not await self._leave(result):
                return
        turn.next = NextRunAction.RELEASE

    async def _is_retried(self) -> bool:
        """After `flo run retry` the run goes back to the first of the steps that were dropped from
        its end, or else to its last step. It continues behind one that failed and was patched."""
        turn, state, task = self._turn, self._state, self._turn.task
        last = task.steps[-1] if task.steps else None
        if last is None or last.status != StepStatus.DROPPED or state.redone == task.step_count:
            if state.phase != RunPhase.ENDED:
                return False
            state.place = state.step
            step = self._steps[state.step]
            is_patched = last and last.status == StepStatus.DONE and last.kind != StepKind.VALUE
            if last and is_patched and state.has_failed and SUCCESS in step["transitions"]:
                await self._leave(StepResult(SUCCESS, last.output, task.step_count - 1))
            return True
        steps: list[wire.Step] = []
        while len(steps) < task.step_count:
            steps += await turn.world.steps(len(steps))
        first = len(steps) - 1
        while first and steps[first - 1].status == StepStatus.DROPPED:
            first -= 1
        fanout.give_up(turn)
        state.place, state.redone = steps[first].id.rpartition(b"#")[0].decode(), task.step_count
        state.results = {
            number: kept
            for number, kept in state.results.items()
            if (kept if isinstance(kept, int) else kept[0]) < first
        }
        return True

    async def _enter(self) -> StepResult | None:
        turn, state = self._turn, self._state
        if state.advances >= ADVANCES_MAX:
            raise StepError(
                BROKEN,
                f"the workflow ran {ADVANCES_MAX} steps in a row without calling an action or "
                "waiting: check its transitions for an endless loop",
            )
        state.step, state.advances = state.place, state.advances + 1
        state.tries = state.first_ms = state.polls = 0
        state.plan, state.has_failed = None, False
        step = self._steps[state.step]
        turn.note(b"step_started", state.step)
        if "signal" in step:
            turn.wait(RunPhase.SIGNAL, StepKind.RECEIVE, step["signal"], step["timeout_ms"] or None)
            turn.signal = step["signal"]
            turn.note(b"waiting_for_signal", turn.signal)
            return None
        if "sleep_ms" in step:
            turn.wait(RunPhase.SLEEP, StepKind.SLEEP, state.step, step["sleep_ms"])
            return None
        return await self._call(step)

    async def _call(self, step: Step) -> StepResult | None:
        turn, values = self._turn, self._values
        if "each" in step:
            return await fanout.FanOut(turn, values, step).go_on()
        try:
            if "plan" in step:
                result = await PlanExecution(turn, values, step).call()
            else:
                await turn.call(step["target"], await values.render(step.get("input")))
                turn.note(b"awaiting_action", step["target"]["function"])
                return None
        except StepError as error:
            result = error.result
        last = turn.task.steps[-1] if self._state.tries else None
        return None if result is None else self._settle(step, result, last)

    async def _resume(self, step: Step, last: wire.Step) -> StepResult | None:
        turn, state = self._turn, self._state
        number, phase = turn.task.step_count - 1, state.phase
        if phase != RunPhase.ITEMS and last.status == StepStatus.OPEN:
            turn.signal = step.get("signal", "")
            return None
        if phase in (RunPhase.PAUSE, RunPhase.ITEMS):
            return await self._call(step)
        if phase == RunPhase.SLEEP:
            return StepResult(SUCCESS)
        state.has_failed = last.status != StepStatus.DONE
        if phase == RunPhase.SIGNAL:
            if state.has_failed:
                turn.note(b"signal_timeout", self._target(step, StepResult(TIMEOUT)) or "")
                return StepResult(TIMEOUT)
            turn.note(b"signal_matched", step["signal"])
            return StepResult(SUCCESS, last.output, number)
        result: StepResult | None
        result = turn.result_of(last, number)
        turn.note_end(last.name, result)
        if state.plan is not None:
            try:
                result = await PlanExecution(turn, self._values, step).take(
                    state.plan, last, result
                )
            except StepError as error:
                result = error.result
        return None if result is None else self._settle(step, result, last)

    def _settle(self, step: Step, result: StepResult, last: wire.Step | None) -> StepResult | None:
        """Applies `retry` and `poll`. The times of `last` are the partition's, so no clocks are
        compared."""
        turn, state = self._turn, self._state
        state.plan = None
        if result.outcome == PENDING and "poll" in step:
            poll = step["poll"]
            if state.polls >= poll["attempts"]:
                return result._replace(outcome=TIMEOUT)
            before = state.polls
            turn.pause(turn.backoff_ms(poll, before - 1) if before else poll["initial_ms"])
            state.polls, state.tries, state.first_ms = before + 1, 0, 0
            return None
        if not is_failure(result):
            return result
        state.tries += 1
        if last is not None:
            state.first_ms = state.first_ms or last.began_ms
        spent_ms = 0 if last is None else last.ended_ms - state.first_ms
        ms = turn.retry_ms(step.get("retry"), state.tries, spent_ms)
        if ms is None:
            return result
        turn.pause(ms)
        turn.note(b"step_retry", state.step)
        return None

    def _target(self, step: Step, result: StepResult) -> str | None:
        transitions, outcome = step["transitions"], result.outcome
        if outcome == TIMEOUT and "signal" in step:
            return step.get("on_timeout") or transitions.get(TIMEOUT, "flo.TimedOut")
        if outcome in transitions:
            return transitions[outcome]
        others = _FALLBACKS.get(outcome, (FAILURE,) if result.is_error else ())
        return next((transitions[each] for each in others if each in transitions), None)

    async def _leave(self, result: StepResult) -> bool:
        """Follows the transition; without one the run fails."""
        state = self._state
        step = self._steps[state.step]
        self._turn.note(b"step_completed", state.step)
        if "is_read" in step:
            self._values.keep(step["number"], result)
            await self._values.update_attributes(step["number"])
        target = self._target(step, result)
        if target not in self._steps:
            state.cause = f"the step {state.step!r} had the outcome {result.outcome!r}"
            if target is None:
                state.cause += ", for which it has no transition"
            if is_failure(result) and result.output:
                state.cause += f": {cut_text(result.output, _CAUSE_BYTES).decode()}"
        if target is None:
            self.fail(state.cause)
            return False
        state.phase, state.place = RunPhase.NOTHING, target
        return True

    async def _end(self) -> None:
        turn, state = self._turn, self._state
        terminal = turn.program["terminals"][state.place]
        status, template = terminal["status"], terminal["output"]
        if status == "completed":
            template = template or turn.program["output"]
        if template is not None:
            turn.output = await self._values.render(template)
        elif status != "completed":
            turn.output = f"{state.place}: {state.cause}".encode()
        turn.note(b"workflow_%b" % status.encode(), state.place)
        turn.next, state.phase, state.cause = _ENDS[status], RunPhase.ENDED, ""

    def fail(self, reason: str) -> None:
        turn = self._turn
        turn.note(b"workflow_failed", reason)
        turn.next, turn.output = NextRunAction.FAIL, reason.encode()
        self._state.phase, self._state.cause = RunPhase.ENDED, ""
