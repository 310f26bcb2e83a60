"""Converts the task of an action to its public type."""

from flo.action_types import TaskAssignment
from flo.wire.messages.action import AssignedTask


def task_of(task: AssignedTask) -> TaskAssignment:
    return TaskAssignment(
        task.run.decode(),
        task.action.decode(),
        task.input,
        task.created_ms,
        task.attempt,
        task.caller.decode(),
        task.caller_function.decode(errors="replace"),
    )
