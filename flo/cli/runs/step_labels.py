"""Labels the steps of a run by what has happened. The console's `timeline.js` has the same rules.

A worker stores its own records as steps that are `done`, and a failed attempt as the wait for the
next one. Their stored kinds and statuses would mislead a reader.
"""

from typing import NamedTuple

from flo.functions._store import step_ids
from flo.functions.run_types import RunStep

_LIMITED_WAITS = ("receive", "event", "call")


class StepLabel(NamedTuple):
    kind: str
    name: str
    status: str


def label_of(step: RunStep) -> StepLabel:
    label = _unless_dropped(step)
    return label._replace(status="dropped") if step.status == "dropped" else label


def _unless_dropped(step: RunStep) -> StepLabel:
    step_id, stored = step.id.encode(errors="replace"), StepLabel(step.kind, step.name, step.status)
    if step.kind == "try":
        return stored._replace(status="failed")
    if step.kind in _LIMITED_WAITS and step.status == "elapsed":
        return stored._replace(status="timed_out")
    if step_id.startswith(step_ids.COMPENSATE):
        return StepLabel("compensation", step.name.removeprefix("compensate "), "registered")
    if step_id.startswith(step_ids.CUT):
        return stored._replace(kind="step", status="done_late")
    if step_id.startswith(step_ids.REPEAT):
        return stored
    if step_id.startswith((step_ids.RUNNING, step_ids.LEFT)) and step.status == "failed":
        return stored._replace(status="not_undone")
    if step_id.startswith(step_ids.UNDO):
        return stored._replace(kind="compensation")
    if step_id == step_ids.ROLLBACK:
        return stored._replace(status="began")
    if step_id in (step_ids.ROLLED_BACK, step_ids.REOPENED):
        return stored._replace(name="rollback", status="unfinished" if step.output else "ended")
    if step_id.startswith(step_ids.MISMATCH):
        status = "accepted" if step.output == step_ids.ACCEPTED else "found"
        return StepLabel("mismatch", step.name.removeprefix("accept "), status)
    return stored
