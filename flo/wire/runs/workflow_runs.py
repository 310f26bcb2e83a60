"""Reads what the engine has stored as the workflows and runs that clients know.

Any client can write these forms, so nothing here trusts them.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from flo.wire.errors import ProtocolError
from flo.wire.limits import I64_MAX, U32_MAX, cut_text, in_range
from flo.wire.messages.engine_terms import NAME_MARK, WORKFLOW, marked
from flo.wire.messages.labels import json_object
from flo.wire.messages.run_ids import format_id, parse_id
from flo.wire.messages.workflow import STATUSES, WorkflowRun
from flo.wire.messages.workflow_terms import WorkflowRunCheckpoint, WorkflowVersion
from flo.wire.run_terms import RunState
from flo.wire.shapes import items_of, unpack

if TYPE_CHECKING:
    from flo.wire.messages.run import RunDetails

PENDING: Final = STATUSES.index("pending")
RUNNING: Final = STATUSES.index("running")
WAITING: Final = STATUSES.index("waiting")
COMPLETED: Final = STATUSES.index("completed")
_FIRST_END: Final = int(RunState.COMPLETED)
_ASLEEP: Final = int(RunState.WAITING)


def id_in(run: bytes) -> bytes | None:
    """The bytes of an id; None if the text is a name."""
    return parse_id(run.decode(errors="replace"))


def name_value(name: bytes) -> bytes:
    """A run's name as it stands behind `NAME_MARK`. It is also the home of the name's key."""
    return json.dumps(name.decode(errors="replace"), ensure_ascii=False).encode()


def shown_id(run: bytes, labels: tuple[bytes, ...]) -> bytes:
    """The name of a run if it has one, or else its id as text."""
    value = marked(labels, NAME_MARK)
    name = None if value is None else (json_object(b'{"":%b}' % value) or {}).get("")
    return (name if isinstance(name, str) else format_id(run)).encode(errors="replace")


def workflow_of(function: bytes) -> bytes:
    return function.removeprefix(WORKFLOW)


def _fields(packed: bytes) -> tuple[object, ...]:
    try:
        return items_of(unpack(packed), "a stored workflow definition") if packed else ()
    except ProtocolError:
        return ()


def _text(field: object) -> str:
    return field if isinstance(field, str) else ""


def standing_of(memo: bytes) -> WorkflowRunCheckpoint | None:
    """It leaves out the interpreter's state."""
    fields = _fields(memo)
    if len(fields) < len(WorkflowRunCheckpoint._fields):
        return None
    _, version, step, is_waiting, signal, attributes, *_ = fields
    return WorkflowRunCheckpoint(
        0, _text(version), _text(step), is_waiting is True, _text(signal), _text(attributes), b""
    )


def _version_of(fields: tuple[object, ...]) -> WorkflowVersion | None:
    if len(fields) < len(WorkflowVersion._fields):
        return None
    serial, version, idempotency, created_ms, *_ = fields
    if not in_range(serial, 1, U32_MAX) or not in_range(created_ms, 0, I64_MAX):
        return None
    return WorkflowVersion(
        int(str(serial)), _text(version), _text(idempotency), int(str(created_ms))
    )


def stored_version(packed: bytes) -> WorkflowVersion | None:
    return _version_of(_fields(packed))


def newest_version(about: bytes) -> WorkflowVersion | None:
    document = json_object(about) or {}
    return _version_of(tuple([document.get(name) for name in WorkflowVersion._fields]))


def status_of(state: int, standing: WorkflowRunCheckpoint | None) -> int:
    if state >= _FIRST_END:
        return COMPLETED + state - _FIRST_END
    if standing is None:
        return PENDING
    return WAITING if standing.is_waiting and state == _ASLEEP else RUNNING


def states_of(status: int) -> range:
    """The states in which a run may have a status."""
    if status >= COMPLETED:
        return range(status - COMPLETED + _FIRST_END, status - COMPLETED + _FIRST_END + 1)
    return range(_ASLEEP, _ASLEEP + 1) if status == WAITING else range(_FIRST_END)


def text_of(text: str) -> bytes:
    return cut_text(text.encode(errors="replace"))


def run_of(details: RunDetails) -> WorkflowRun:
    """Before its first task, a run has no version here."""
    summary, standing = details.summary, standing_of(details.memo)
    assert summary is not None, "the run's summary is missing from the response"
    status = status_of(summary.state, standing)
    shown = standing or WorkflowRunCheckpoint(0, "", "start", False, "", "", b"")
    return WorkflowRun(
        shown_id(summary.run, details.labels),
        cut_text(workflow_of(summary.function)),
        text_of(shown.version),
        status,
        text_of(shown.step),
        details.input,
        summary.created_ms,
        summary.created_ms,
        summary.ended_ms or None,
        text_of(shown.signal) if status == WAITING and shown.signal else None,
        (details.output or None) if status == COMPLETED else None,
        details.error if status > COMPLETED else b"",
        shown.attributes.encode(errors="replace"),
    )
