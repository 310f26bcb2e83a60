"""Prints a run with its steps and history."""

from collections.abc import Sequence
from dataclasses import asdict

import click

from flo._util.display import escaped, moment, relative, span
from flo.cli.common import output
from flo.cli.common.terminal import echo, echo_unescaped
from flo.cli.runs.step_labels import label_of
from flo.functions._history.conversions import shown_fields
from flo.functions.run_types import RunDetails, RunInfo, RunStep

COLOURS = {
    **dict.fromkeys(("completed", "done"), "green"),
    **dict.fromkeys(("failed", "timed_out", "unfinished", "not_undone"), "red"),
    **dict.fromkeys(("ready", "waiting", "delayed", "open"), "yellow"),
    "delayed,blocked": "red",
    "running": "cyan",
}
_VALUE_CHARACTERS = 200
_CELL_CHARACTERS = 80
_NAME_WIDTH = 10
_STEP_HEADER = ("STEP", "KIND", "NAME", "STATUS", "BEGAN", "TOOK", "RESULT")


def state_of(run: RunInfo) -> str:
    state = f"{run.state},blocked" if run.blocked else run.state
    return f"{state},paused" if run.paused and not run.ended else state


def fields(run: RunDetails, why: Sequence[str]) -> dict[str, object]:
    """The JSON form of a run."""
    return {
        **shown_fields(run.status),
        "why": why,
        **output.value_fields(run.input, "input"),
        **({"output": None} if run.output is None else output.value_fields(run.output, "output")),
        "outcome": run.outcome,
        "error": run.error,
        "labels": run.labels,
        "parent": run.parent,
        "steps": [_step_fields(step) for step in run.steps],
        "notes": [asdict(note) for note in run.notes],
        "progress": run.progress and asdict(run.progress),
    }


def _step_fields(step: RunStep) -> dict[str, object]:
    found = asdict(step)
    del found["output"]
    return found | output.value_fields(step.output, "output")


def print_run(run: RunDetails, why: Sequence[str]) -> None:
    status = run.status
    print_fact("run", status.id)
    print_fact("function", status.function + f", version {status.version}" * bool(status.version))
    print_fact("key", status.key)
    _print_state(run, why)
    print_fact("progress", run.progress and str(run.progress))
    print_fact("input", brief(run.input, _VALUE_CHARACTERS))
    print_fact("tags", ", ".join(status.tags))
    print_fact("labels", ", ".join(run.labels))
    print_fact("priority", status.priority)
    print_fact("parent", run.parent)
    print_fact("worker", status.worker)
    print_fact("failures", status.failures or None)
    print_fact("messages", f"{status.messages:,} not yet received" if status.messages else None)
    times = {"created": status.created_ms, "taken": status.taken_ms, "ended": status.ended_ms}
    for name, at_ms in times.items():
        print_fact(name, at_ms and moment(at_ms))
    if run.steps:
        echo()
        output.print_rows(_STEP_HEADER, (_step_row(status, step) for step in run.steps), COLOURS)
    if run.notes:
        echo()
        rows = (
            (moment(note.at_ms), note.kind, brief(note.detail, _VALUE_CHARACTERS))
            for note in run.notes
        )
        output.print_rows(("WHEN", "EVENT", "DETAIL"), rows, COLOURS)
    _print_traceback(status.traceback)


def print_changes(before: RunDetails, run: RunDetails, why: Sequence[str]) -> None:
    echo()
    known = {*before.steps, *before.notes}
    for step in run.steps:
        if step not in known:
            print_fact("step", "  ".join(_step_row(run.status, step)).rstrip())
    for note in run.notes:
        if note not in known:
            print_fact("event", f"{note.kind}  {brief(note.detail, _VALUE_CHARACTERS)}".rstrip())
    _print_state(run, why)
    if run.status.traceback != before.status.traceback:
        _print_traceback(run.status.traceback)


def _print_traceback(traceback: str | None) -> None:
    """Indented, so that no line of a user's text looks like one of the command."""
    if traceback:
        echo()
        for line in traceback.rstrip("\n").split("\n"):
            echo_unescaped(f"  {escaped(line)}".rstrip())


def _print_state(run: RunDetails, why: Sequence[str]) -> None:
    print_fact("state", state_of(run.status), COLOURS.get(run.status.state))
    print_fact("rollback", run.status.rollback, COLOURS.get(run.status.rollback or ""))
    for line in (run.status.not_undone or "").splitlines():
        print_fact("left", line, "red")
    if run.status.rollback == "unfinished":
        print_fact("next", f"Fix the cause, then continue: flo run rollback {run.status.id}")
    for reason in why:
        print_fact("why", reason)
    if run.output is None:
        for line in (run.error or "").splitlines():
            print_fact("error", line, "red")
    else:
        print_fact("result", brief(run.output, _VALUE_CHARACTERS))
        print_fact("outcome", run.outcome)


def print_fact(name: str, value: object, colour: str | None = None) -> None:
    if value not in (None, ""):
        text = escaped(str(value))
        echo_unescaped(f"{name:{_NAME_WIDTH}}{click.style(text, fg=colour) if colour else text}")


def _step_row(run: RunInfo, step: RunStep) -> tuple[str, ...]:
    kind, name, status = label_of(step)
    if step.ended_ms is None or step.kind in ("value", "post"):
        took = "-"
    elif step.status == "open":
        took = f"ends {relative(step.ended_ms)}"
    else:
        took = span(step.ended_ms - step.began_ms)
    if step.kind == "try":
        took = "-" if step.ended_ms == step.began_ms else f"backoff {took}"
    began = f"+{span(step.began_ms - run.created_ms)}"
    is_error = status in ("failed", "not_undone")
    result = brief(step.output, _VALUE_CHARACTERS if is_error else _CELL_CHARACTERS)
    said = " ".join(filter(None, (step.child, step.detail, result)))
    return str(step.number), kind, name or "-", status, began, took, said


def brief(value: bytes | str, most: int) -> str:
    text = value if isinstance(value, str) else value.decode(errors="backslashreplace")
    return text if len(text) <= most else f"{text[:most]}... (full text with --format json)"
