"""Switches off protections of runs and posts; see `ablations`."""

from typing import NamedTuple

import pytest

from cluster.primitives.context import Context
from cluster.primitives.runs import clock, delivery, reporting, starting, steps, taking
from cluster.primitives.runs.functions import function_key
from cluster.primitives.runs.layouts import Fields
from cluster.primitives.runs.record import Run, read_run
from cluster.state.commands import Result
from tests.simulation.ablations import SwitchOff, inner
from tests.simulation.caller import NAMESPACE


def no_task_number(patch: pytest.MonkeyPatch) -> None:
    """A report of any task counts for the present one."""

    def is_of_task(run: Run, task: int, worker: bytes) -> bool:
        return bool(task) or taking.is_of_task(run, task, worker)

    patch.setattr(reporting, "is_of_task", is_of_task)


def no_report_number(patch: pytest.MonkeyPatch) -> None:
    """A repeated checkpoint counts as the next one."""
    real = reporting.report

    def report(context: Context, command: Fields) -> Result:
        run = read_run(context.txn, command[5])
        number = command[7] if run is None else run.report + 1
        return real(context, (*command[:7], number, *command[8:]))

    patch.setattr(reporting, "report", report)


def ends_of_waits_are_not_final(patch: pytest.MonkeyPatch) -> None:
    """As if each task decided anew how a wait has ended: a late message undoes the time-out."""
    keep = steps.keep_message

    def keep_message(context: Context, run: Run, name: bytes, data: bytes, **place: bool) -> None:
        for number in range(run.steps):
            step = steps.read_step(context.txn, run, number)
            if (step.kind, step.status, step.name) == (steps.RECEIVE, steps.ELAPSED, name):
                step.status, step.ended_ms = steps.DONE, step.began_ms
                step.set_output(run, data)
                step.write(context.txn, run)
                return
        keep(context, run, name, data, **place)

    patch.setattr(steps, "keep_message", keep_message)


def no_numbers_of_deliveries(patch: pytest.MonkeyPatch) -> None:
    """A target reads 0 as the number of the last post that it has."""
    patch.setattr(delivery, "unseal", lambda *_: bytes(8))


def leases_end_in_one_step(patch: pytest.MonkeyPatch) -> None:
    """The last quarter of a lease follows the others, whenever an entry notices their end."""
    real = inner(clock, "_look_at_task")

    def look_at_task(context: Context, run: Run) -> None:
        end_ms = run.due_ms + run.lease_ms // 4
        real(context, run)
        if run.late and end_ms <= context.stamp_ms:
            run.due_ms = end_ms
            real(context, run)

    patch.setattr(clock, "_look_at_task", look_at_task)


def takes_are_not_woken(patch: pytest.MonkeyPatch) -> None:
    real = Context.touch

    def touch(self: Context, topic: bytes, count: int) -> None:
        if not topic.startswith(function_key(NAMESPACE, b"")):
            real(self, topic, count)

    patch.setattr(Context, "touch", touch)


def ends_during_a_task_are_not_counted(patch: pytest.MonkeyPatch) -> None:
    real = inner(reporting, "_go_on")

    def go_on(context: Context, run: Run, command: Fields) -> None:
        run.unseen = 0
        real(context, run, command)

    patch.setattr(reporting, "_go_on", go_on)


def refused_callers_do_not_hear(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(starting, "refuse_caller", lambda *_: None)


class RunAblation(NamedTuple):
    """A protection to switch off, and the words with which the judge must notice it."""

    switch_off: SwitchOff
    verdict: str
    seed: int = 0
    """The first one that shows it."""
    is_rare: bool = False
    """It takes many seeds."""


RUN_ABLATIONS = [
    RunAblation(no_task_number, "an older task was heard|posts of an accepted request are lost"),
    RunAblation(no_report_number, "a post took effect twice", seed=2),
    RunAblation(ends_of_waits_are_not_final, "an ended step has changed", seed=2),
    RunAblation(no_numbers_of_deliveries, "a post took effect twice"),
    RunAblation(leases_end_in_one_step, "a worker lost its lease early|a run has two holders"),
    RunAblation(takes_are_not_woken, "do not come to rest"),
    RunAblation(ends_during_a_task_are_not_counted, "a run sleeps on", is_rare=True),
    RunAblation(refused_callers_do_not_hear, "a caller has not heard", seed=7),
]
