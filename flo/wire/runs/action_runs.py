"""Translates between the messages about actions and those about runs; for nodes and our client."""

from __future__ import annotations

import json
from typing import Final

from flo.wire.errors import refused
from flo.wire.limits import DESCRIPTION_BYTES_MAX, cut_text
from flo.wire.messages.action import (
    ActionComplete,
    ActionEntry,
    ActionInvoke,
    ActionRegister,
    ActionRun,
    AssignedTask,
)
from flo.wire.messages.engine_terms import DEPLOY, SCHEDULE, WORKFLOW
from flo.wire.messages.labels import json_object, wanted_labels
from flo.wire.messages.run import (
    FunctionDefine,
    FunctionInfo,
    FunctionRunSettings,
    RunDetails,
    RunStart,
    Task,
)
from flo.wire.messages.run_ids import derived_id, format_id, new_id, parse_id
from flo.wire.messages.workflow import OWN_KEY
from flo.wire.run_terms import DATA_BYTES_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX, RunState
from flo.wire.status import Reason

STATUS_OF_STATE: Final = (0, 1, 1, 0, 2, 3, 4, 5)
"""By `RunState`: a delayed run is pending, and one that waits counts as running."""


def id_of(text: bytes) -> bytes:
    """The bytes of a run's id. Raises `ProtocolError`."""
    shown = text[:64].decode(errors="replace")
    run = parse_id(shown)
    if run is None:
        raise refused(
            Reason.NOT_FOUND, f"no run {shown!r}: a run id is 'r' followed by 26 letters and digits"
        )
    return run


def is_of_engine(function: bytes) -> bool:
    return function == DEPLOY or function.startswith((WORKFLOW, SCHEDULE))


def define_of(request: ActionRegister, slot: int) -> FunctionDefine:
    settings = FunctionRunSettings(max(1, request.attempts), request.timeout_ms)
    description = request.description.decode(errors="replace")
    about = json.dumps({"description": description}).encode() if description else b""
    return FunctionDefine(request.namespace, slot, request.action, settings=settings, about=about)


def entry_of(function: FunctionInfo) -> ActionEntry:
    found = (json_object(function.about) or {}).get("description")
    text = found.encode(errors="replace") if isinstance(found, str) else b""
    settings, description = function.settings, cut_text(text, DESCRIPTION_BYTES_MAX)
    return ActionEntry(
        function.name, function.revision, settings.lease_ms, settings.attempts, description
    )


def start_of(request: ActionInvoke, slot: int, now_ms: int, chance: int) -> RunStart:
    """`chance` are 64 random bits. Raises `ProtocolError`."""
    namespace, action, key = request.namespace, request.action, request.idempotency_key
    run = derived_id(slot, namespace, action, key) if key else new_id(slot, now_ms, chance)
    labels = wanted_labels(request.labels)
    data, kept = request.input, kept_key(key)
    return RunStart(
        namespace, run, action, data, request.delay_ms, request.priority, labels, 0, kept
    )


def kept_key(key: bytes | None) -> bytes:
    """What a run keeps of an idempotency key: nothing of one that a client has made up."""
    return b"" if key is None or key.startswith(OWN_KEY) else key[:KEY_BYTES_MAX]


def run_of(details: RunDetails) -> ActionRun:
    summary = details.summary
    assert summary is not None, "the run's summary is missing from the response"
    is_complete, has_begun = summary.state == RunState.COMPLETED, summary.attempt > 0
    return ActionRun(
        format_id(summary.run).encode(),
        STATUS_OF_STATE[summary.state],
        summary.created_ms,
        summary.taken_ms if has_begun else None,
        summary.ended_ms or None,
        summary.attempt,
        details.output if is_complete else None,
        None if is_complete else cut_text(details.output or details.error) or None,
        cut_text(summary.worker) if has_begun else None,
    )


def assignment_of(task: Task) -> AssignedTask:
    return AssignedTask(
        format_id(task.run).encode(),
        task.function,
        task.created_ms,
        task.attempt,
        task.input,
        format_id(task.parent).encode() if task.parent else b"",
        task.parent_function.removeprefix(WORKFLOW),
        task.task,
    )


def excess_of(request: ActionComplete) -> str | None:
    """Says what is too long. The run fails with that, as another attempt would end the same."""
    size = request.unread_bytes or len(request.result)
    if size > DATA_BYTES_MAX:
        return (
            f"result of {size} bytes: at most {DATA_BYTES_MAX} allowed; store the data elsewhere, "
            "and return its key"
        )
    if len(request.outcome) > NAME_BYTES_MAX:
        return f"outcome of {len(request.outcome)} bytes: at most {NAME_BYTES_MAX} allowed"
    return None
