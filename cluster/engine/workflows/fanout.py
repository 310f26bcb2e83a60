"""Carries out a step with `for_each`: a window of calls moves over a list.

The run is woken when half of the window has ended, and reads only around the calls that are open.
"""

from typing import Any

from cluster.engine.workflows.program import Step, Template
from cluster.engine.workflows.state import FanOutState
from cluster.engine.workflows.task import (
    BROKEN,
    SUCCESS,
    StepError,
    StepResult,
    WorkflowTask,
    is_failure,
)
from cluster.engine.workflows.values import ValueResolver, decoded, encoded, too_large
from flo.wire.messages import run as wire
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, STEPS_MAX, NextRunAction, StepStatus

_ITEM: Template = [["item", 0]]
_GAP = 64
"""Open calls that are further apart are read by different requests."""
_RETRY_NOTES_MAX = 20
"""For one task, since a report has capacity for few notes."""


class FanOut:
    def __init__(self, turn: WorkflowTask, values: ValueResolver, step: Step) -> None:
        self._turn = turn
        self._values = values
        self._step = step

    async def go_on(self) -> StepResult | None:
        """The result of the step, or None if the run waits. Raises `StepError`."""
        turn, state = self._turn, self._turn.state
        is_new = state.fan is None
        fan = state.fan = state.fan or FanOutState(turn.step_count, turn.task.order)
        key = (turn.task.run, turn.task.created_ms, state.stamp, fan.first)
        known = None if is_new else turn.memory.documents.get(key)
        if known is not None:
            self._values.known = known
        try:
            result = await self._advance(fan, is_new=is_new)
        except StepError as error:
            result = error.result
        if result is not None:
            turn.memory.documents.drop(key)
            give_up(turn)
        elif known is None:
            turn.memory.documents.put(key, self._values.known, self._values.nbytes)
        return result

    async def _advance(self, fan: FanOutState, *, is_new: bool) -> StepResult | None:
        turn, function = self._turn, self._step["target"]["function"]
        items = await self._values.at(self._step["each"])
        if not isinstance(items, list):
            raise StepError(BROKEN, "the value at the for_each path is not a list")
        if is_new and turn.step_count + len(items) >= STEPS_MAX:
            remedy = "split the list among child workflows"
            cause = (
                f"a run can have at most {STEPS_MAX} calls and waits, but the for_each list has "
                f"{len(items)} items"
            )
            raise StepError(BROKEN, f"{cause}: {remedy}")
        for number, ended in await self._ends(fan):
            result = self._take(fan, number, ended)
            if result is not None:
                turn.note_end(function.encode(), result)
                return result
        await self._fill(fan, items)
        if is_new and items:
            turn.note(b"awaiting_action", function)
        if fan.calls:
            return None
        if items:
            turn.note(b"action_completed", SUCCESS)
        is_wanted = self._step.get("is_read", False)
        return StepResult(SUCCESS, await self._outputs(fan, len(items)) if is_wanted else b"")

    async def _ends(self, fan: FanOutState) -> list[tuple[int, wire.Step]]:
        """The calls that had ended when the task began. The newest are read first, so an old one
        that takes long costs nothing until it ends."""
        task = self._turn.task
        wanted, numbers = task.order - fan.order, sorted(fan.calls)
        found: list[tuple[int, wire.Step]] = []
        while numbers and len(found) < wanted:
            near = [numbers.pop()]
            while numbers and near[-1] - numbers[-1] <= _GAP:
                near.append(numbers.pop())
            while near:
                first = near[-1]
                is_last = first == task.step_count - 1
                page = task.steps if is_last else await self._turn.world.steps(first)
                while near and near[-1] - first < len(page):
                    number = near.pop()
                    if 0 < page[number - first].order <= task.order:
                        found.append((number, page[number - first]))
        fan.order = task.order
        return sorted(found, key=lambda each: each[1].order)

    def _take(self, fan: FanOutState, number: int, ended: wire.Step) -> StepResult | None:
        """Deals with the end of a call, and returns its result if that ends the step."""
        turn = self._turn
        index, tries, first_ms = fan.calls.pop(number)
        if ended.status == StepStatus.DROPPED:
            fan.again.append([index, 0, 0])
            return None
        result = turn.result_of(ended, number)
        if result.outcome == SUCCESS:
            return None
        tries, first_ms = tries + 1, first_ms or ended.began_ms
        rule = self._step.get("retry") if is_failure(result) else None
        if turn.retry_ms(rule, tries, ended.ended_ms - first_ms) is None:
            if result.is_error and not result.output.startswith(b"{"):
                return result._replace(output=b"item %d: %b" % (index, result.output))
            return result
        if len(turn.notes) < _RETRY_NOTES_MAX:
            turn.note(b"step_retry", turn.state.step)
        fan.again.append([index, tries, first_ms])
        return None

    async def _fill(self, fan: FanOutState, items: list[Any]) -> None:
        """Starts calls until the window is full. If the report is full first, a task follows."""
        turn, step = self._turn, self._step
        template, rule = step.get("input", _ITEM), step.get("retry")
        while len(fan.calls) < step["concurrency"] and (fan.again or fan.begun < len(items)):
            index, tries, first_ms = fan.again[-1] if fan.again else (fan.begun, 0, 0)
            data = await self._values.render(template, (index, items[index]))
            is_large = turn.nbytes + len(data) > DATA_BYTES_MAX // 2
            if (turn.posts and is_large) or len(turn.steps) >= ITEMS_MAX:
                turn.next = NextRunAction.RELEASE
                return
            delay_ms = turn.backoff_ms(rule, tries - 1) if rule and tries else 0
            number = await turn.call(step["target"], data, delay_ms=delay_ms, item=index)
            fan.calls[number] = [index, tries, first_ms]
            if fan.again:
                fan.again.pop()
            else:
                fan.begun += 1
        if fan.calls:
            is_last_window = fan.begun == len(items)
            turn.least = len(fan.calls) if is_last_window else max(1, len(fan.calls) // 2)

    async def _outputs(self, fan: FanOutState, count: int) -> bytes:
        """The list of all outputs. The last call of each item is the one that has succeeded."""
        outputs, number, room = [b"null"] * count, fan.first, DATA_BYTES_MAX - 2
        while number < self._turn.task.step_count and count:
            for ended in await self._turn.world.steps(number):
                if self._turn.result_of(ended, number).outcome == SUCCESS:
                    data = encoded(decoded(ended.output))
                    outputs[int(ended.id[ended.id.rindex(b"[") + 1 : -1])] = data
                    room -= len(data) + 1
                    if room < 0:
                        raise too_large("the list of results")
                number += 1
        return b"[%b]" % b",".join(outputs)


def give_up(turn: WorkflowTask) -> None:
    """Ends a fan-out. Its open calls are cancelled, and those of this task are not made."""
    fan, turn.state.fan = turn.state.fan, None
    if fan is not None:
        stored = turn.task.step_count
        turn.abandoned += tuple([number for number in fan.calls if number < stored])
        del turn.steps[len(turn.steps) - len(turn.posts) :]
        turn.posts.clear()
        turn.least = None
