"""The rows of functions and runs in exports and imports.

    FUNCTION      namespace, function | 1: spread, 1: deleted, revision, the `FunctionRunSettings`,
                  about [the `RunSchedulingRules`]
    SYSTEM        namespace, a system key of the engine | expires_at_ms or 0, value

A run may be larger than a frame, so it travels in parts. Each begins with its kind, the namespace,
the function, a number that orders the function's runs, and the run's id. They come in this order:

    RUN           the fields of `RunHeader`
    RUN_MESSAGE   name, data
    RUN_NOTE      kind, detail, at_ms
    RUN_STEP      the fields of `StoredStep`
    RUN_INPUT     input [key, headers, scheduled_ms [digests of message keys]]; it completes the run

A run that continues as new between two pages begins again with `RUN`.

A read returns these rows only after a place among them, so earlier clients never get one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flo.wire import run_terms as terms
from flo.wire.messages.export import ROW_KIND_AT, ROW_NAME_AT, ROW_NAMESPACE_AT, ExportRowKind
from flo.wire.messages.run_edits import EDITED
from flo.wire.messages.run_rules import FIRST_RULES, LATER_RULES
from flo.wire.messages.run_sagas import steps_with_rollback
from flo.wire.run_terms import RunState, StepKind, StepStatus

if TYPE_CHECKING:
    from flo.wire.messages.export import Place

BEFORE_FUNCTIONS: Final[Place] = (int(ExportRowKind.FUNCTION), b"", b"")
OF_POSTS: Final[Place] = (int(ExportRowKind.POSTS),)
"""Asks for one row: 1 if the partition's level allows runs, and the numbers of its oldest and its
newest undelivered post, or 0."""
LAST_PART: Final = b"\xff"
"""A place in a run is `RUN`, the four fields that begin each part, and bytes that name a part."""

# Indexes in all parts of a run, then in the parts of each kind.
PART_SEQ_AT: Final = 3
PART_RUN_AT: Final = 4
PART_FIELDS_AT: Final = 5
RUN_NOTE_KIND_AT: Final = 5
RUN_NOTE_DETAIL_AT: Final = 6
RUN_STEP_NAME_AT: Final = 6
RUN_STEP_KIND_AT: Final = 7
RUN_INPUT_DATA_AT: Final = 5
RUN_INPUT_KEY_AT: Final = 6
RUN_INPUT_MESSAGE_KEYS_AT: Final = 9


TIME_MS_MAX: Final[int] = 2**46
SEQ_MAX: Final[int] = 2**52
COUNT_MAX: Final[int] = 2**31
KEPT_MESSAGES_MAX: Final[int] = terms.MESSAGES_MAX + terms.STEPS_MAX
"""Abandoned waits give their messages back, whatever the limit."""
PARTS_MAX: Final[int] = 2 + KEPT_MESSAGES_MAX + terms.HISTORY_MAX + terms.STEPS_MAX
STORED_STEPS_MAX: Final[int] = steps_with_rollback(terms.LARGE_STEPS_MAX)
LARGE_PARTS_MAX: Final[int] = PARTS_MAX + terms.LARGE_STEPS_MAX + STORED_STEPS_MAX
MESSAGE_KEYS_BYTES_MAX: Final[int] = terms.MESSAGE_KEYS_MAX * terms.MESSAGE_KEY_DIGEST_BYTES
_PARTS_MAX_BEFORE: Final[int] = PARTS_MAX - terms.HISTORY_MAX + terms.NOTES_MAX
FUNCTION_SPREAD_AT: Final = 3
FUNCTION_SETTINGS_AT: Final = 6
FUNCTION_COUNTS_ALL_AT: Final = 13
FUNCTION_ABOUT_AT: Final = 14
RULES_AT: Final = 15
"""The index of the first rule in the row of a function."""
BYTES_MAX: Final[int] = 2 * terms.RUN_BYTES_MAX
"""For all parts of a run, which may have been read at different times."""
LARGE_BYTES_MAX: Final[int] = terms.LARGE_RUN_BYTES_MAX + 4 * terms.RUN_BYTES_MAX
"""The same from level 20 on."""


def needs_engine(row: tuple[Any, ...], number: int = 0) -> bool:
    """Whether only releases from 0.7.0 on know a row; `number` is that of a run's part."""
    if row[ROW_KIND_AT] == ExportRowKind.FUNCTION:
        return len(row) > RULES_AT
    is_event = (
        row[ROW_KIND_AT] == ExportRowKind.RUN_STEP and row[RUN_STEP_KIND_AT] == StepKind.EVENT
    )
    return bool(row[ROW_KIND_AT] == ExportRowKind.SYSTEM or is_event or number > _PARTS_MAX_BEFORE)


def needs_history(row: tuple[Any, ...]) -> bool:
    """Whether only releases from 0.9.0 on know a row."""
    if row[ROW_KIND_AT] == ExportRowKind.RUN_NOTE:
        return bool(
            row[RUN_NOTE_KIND_AT] == EDITED or len(row[RUN_NOTE_DETAIL_AT]) > terms.TEXT_BYTES_MAX
        )
    return bool(row[ROW_KIND_AT] == ExportRowKind.FUNCTION and len(row) > RULES_AT + FIRST_RULES)


def needs_origins(row: tuple[Any, ...]) -> bool:
    """Whether a row has fields of level 16. The exports of earlier clients leave them out."""
    return bool(row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT and len(row) > RUN_INPUT_KEY_AT)


def has_message_keys(row: tuple[Any, ...]) -> bool:
    """Whether a row has that field of level 20."""
    return bool(
        row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT and len(row) > RUN_INPUT_MESSAGE_KEYS_AT
    )


def needs_flow_control(row: tuple[Any, ...]) -> bool:
    """Whether a row has rules of level 20."""
    return bool(row[ROW_KIND_AT] == ExportRowKind.FUNCTION and len(row) > RULES_AT + LATER_RULES)


def needs_pattern_waits(row: tuple[Any, ...]) -> bool:
    """Whether a row is a wait for a pattern, which no event would end below level 20."""
    return bool(
        row[ROW_KIND_AT] == ExportRowKind.RUN_STEP
        and row[RUN_STEP_KIND_AT] == StepKind.EVENT
        and b"*" in row[RUN_STEP_NAME_AT]
    )


def needs_large_runs(row: tuple[Any, ...], number: int) -> bool:
    """Whether a part exceeds the limits below level 20; `number` is its place in its run."""
    if row[ROW_KIND_AT] == ExportRowKind.RUN:
        head = RunHeader(*row[PART_FIELDS_AT:])
        return len(head.output) > terms.DATA_BYTES_MAX or head.wakes_after > terms.STEPS_MAX
    if row[ROW_KIND_AT] == ExportRowKind.RUN_STEP:
        step = StoredStep(*row[PART_FIELDS_AT:])
        if len(step.output) > terms.DATA_BYTES_MAX or step.order > terms.STEPS_MAX:
            return True
    is_input = row[ROW_KIND_AT] == ExportRowKind.RUN_INPUT
    return number > PARTS_MAX or bool(
        is_input and len(row[RUN_INPUT_DATA_AT]) > terms.DATA_BYTES_MAX
    )


class RunHeader(NamedTuple):
    """What a run has once, except its input. Flags are 0 or 1."""

    state: int
    paused: int
    suspect: int
    only_called: int
    priority: int
    labels: tuple[bytes, ...]
    asked_version: int
    version: int
    parent: bytes
    parent_function: bytes
    attempt: int
    failures: int
    worker: bytes
    created_ms: int
    taken_ms: int
    ended_ms: int
    until_ms: int
    """The end of its delay, or of the time that it is kept."""
    deadline_ms: int
    wakes_after: int
    """How many more pooled waits must end."""
    memo: bytes
    output: bytes
    outcome: bytes
    error: bytes
    steps: int = 0
    order: int = 0
    """These two tell which steps were added or have ended since this was read; imports omit
    them."""


class StoredStep(NamedTuple):
    """The fields of `flo.wire.messages.run.Step`, and whether an open wait is pooled."""

    id: bytes
    name: bytes
    kind: int
    status: int
    output: bytes
    child: bytes
    detail: bytes
    order: int
    began_ms: int
    ended_ms: int
    pooled: int


def _fields_of(parts: list[tuple[Any, ...]], kind: ExportRowKind) -> list[tuple[Any, ...]]:
    return [part[PART_FIELDS_AT:] for part in parts if part[ROW_KIND_AT] == kind]


class AssembledExportedRun:
    """The parts of one run, put together."""

    def __init__(self, parts: list[tuple[Any, ...]]) -> None:
        """The first part must be a `RUN`, the last a `RUN_INPUT`."""
        first = parts[0]
        self.namespace: bytes = first[ROW_NAMESPACE_AT]
        self.function: bytes = first[ROW_NAME_AT]
        self.seq: int = first[PART_SEQ_AT]
        self.id: bytes = first[PART_RUN_AT]
        self.head = RunHeader(*first[PART_FIELDS_AT:])
        self.messages = _fields_of(parts, ExportRowKind.RUN_MESSAGE)
        self.notes = _fields_of(parts, ExportRowKind.RUN_NOTE)[-terms.HISTORY_MAX :]
        self.steps = [StoredStep(*fields) for fields in _fields_of(parts, ExportRowKind.RUN_STEP)]
        self.input: bytes = parts[-1][RUN_INPUT_DATA_AT]
        self.origin: tuple[Any, ...] = parts[-1][RUN_INPUT_KEY_AT:RUN_INPUT_MESSAGE_KEYS_AT]
        """Key, headers and scheduled time; or nothing."""
        self.message_keys: bytes = (
            parts[-1][RUN_INPUT_MESSAGE_KEYS_AT] if has_message_keys(parts[-1]) else b""
        )
        if self.message_keys and not any(self.origin):
            self.origin = ()

    def flaw(self, steps_max: int = STORED_STEPS_MAX) -> str:
        """Why no run can be like this; empty if one can. The state machine relies on it, so another
        rule needs a new level."""
        head = self.head
        has_ended = head.state >= RunState.COMPLETED
        waits = [step for step in self.steps if step.status == StepStatus.OPEN]
        if has_ended != bool(head.ended_ms):
            return "a run must have 'ended_ms' if and only if it has ended"
        if has_ended and (waits or head.paused):
            return "a run that has ended cannot be paused or have an open step"
        if head.state == RunState.DELAYED and not head.until_ms:
            return "a delayed run needs 'until_ms'"
        if len(self.steps) > steps_max or len(waits) > terms.WAITS_MAX:
            found = f"the run has {len(self.steps)} steps, {len(waits)} of them open"
            return f"{found}: at most {steps_max} steps and {terms.WAITS_MAX} open ones are allowed"
        if len(self.message_keys) % terms.MESSAGE_KEY_DIGEST_BYTES:
            return f"'message_keys' must be digests of {terms.MESSAGE_KEY_DIGEST_BYTES} bytes each"
        if any(step.kind == StepKind.CALL and not step.child for step in waits):
            return "an open step of kind 'call' needs the field 'child'"
        if any(len(text) > terms.TEXT_BYTES_MAX and kind != EDITED for kind, text, _ in self.notes):
            return f"only a note of the kind 'edited' may have over {terms.TEXT_BYTES_MAX} bytes"
        return ""
