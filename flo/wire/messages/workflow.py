"""Requests and responses about workflows, as the official SDKs know them.

Here a `run` is text: an id, or the name that its caller gave it. An empty `version` is the newest.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from flo.wire.messages.named_tuple import NamedTuple

STATUSES: Final = ("pending", "running", "waiting", "completed", "failed", "cancelled", "timed_out")
"""A status is sent as its index, or as its name."""
OWN_KEY: Final = b"\x00"
"""Begins an idempotency key that a client has made up, so that it can repeat the request. A
workflow that requires a key does not take it for one."""


class WorkflowCreate(NamedTuple):
    namespace: bytes
    workflow: bytes
    source: bytes


class WorkflowDisable(NamedTuple):
    namespace: bytes
    workflow: bytes


class WorkflowEnable(NamedTuple):
    namespace: bytes
    workflow: bytes


class WorkflowGetDefinition(NamedTuple):
    namespace: bytes
    workflow: bytes
    version: bytes = b""


class WorkflowStart(NamedTuple):
    namespace: bytes
    workflow: bytes
    input: bytes = b""
    version: bytes = b""
    idempotency_key: bytes | None = None
    run: bytes | None = None


class WorkflowTextResponse(NamedTuple):
    """The name of a created workflow, a definition, or a started run."""

    text: bytes


class WorkflowSignal(NamedTuple):
    namespace: bytes
    run: bytes
    signal: bytes
    data: bytes = b""


class WorkflowCancel(NamedTuple):
    namespace: bytes
    run: bytes
    reason: bytes = b""


class WorkflowStatusRequest(NamedTuple):
    namespace: bytes
    run: bytes


class WorkflowRun(NamedTuple):
    run: bytes
    workflow: bytes
    version: bytes
    status: int
    step: bytes
    input: bytes
    created_ms: int
    started_ms: int | None = None
    ended_ms: int | None = None
    signal: bytes | None = None
    output: bytes | None = None
    error: bytes = b""
    """Only our own client gets this field and the next one."""
    attributes: bytes = b""


class WorkflowHistory(NamedTuple):
    """Only our own client sends a cursor."""

    namespace: bytes
    run: bytes
    limit: int = 100
    cursor: bytes = b""


class HistoryEntry(NamedTuple):
    kind: bytes
    detail: bytes
    at_ms: int


class HistoryPage(NamedTuple):
    events: tuple[HistoryEntry, ...]
    cursor: bytes | None = None


class WorkflowListRuns(NamedTuple):
    """Empty fields do not filter."""

    namespace: bytes
    workflow: bytes = b""
    limit: int = 100
    status: bytes = b""
    cursor: bytes = b""
    search: bytes = b""


class RunEntry(NamedTuple):
    run: bytes
    workflow: bytes
    status: bytes
    created_ms: int


class RunEntries(NamedTuple):
    runs: tuple[RunEntry, ...]
    cursor: bytes | None = None


class WorkflowListDefinitions(NamedTuple):
    """The cursor is the name after which to begin."""

    namespace: bytes
    limit: int = 100
    cursor: bytes = b""


class DefinitionEntry(NamedTuple):
    workflow: bytes
    version: bytes
    created_ms: int
    disabled: bool = False
    """Only our own client gets it."""


class DefinitionPage(NamedTuple):
    definitions: tuple[DefinitionEntry, ...]
    cursor: bytes | None = None


class WorkflowScan(NamedTuple):
    """Looks at a bounded number of one partition's runs of workflows, newest first."""

    namespace: bytes
    slot: int
    workflow: bytes = b""
    """Empty for the workflows whose names follow `after`."""
    after: bytes = b""
    first: int = 0
    """The highest number of a run to look at; 0 for any."""
    behind: bytes = b""
    """The id of a run. Unless `first` is given, only runs before it count."""
    before_ms: int = 0
    """Only runs that were created earlier count; 0 for all."""
    status: int | None = None
    search: bytes = b""
    limit: int = 100


class ScannedRun(NamedTuple):
    number: int
    """It rises with each run of the partition."""
    created_ms: int
    run: bytes
    workflow: bytes
    status: int | None
    """None for the first run that was not looked at, which ends the list."""


class ScannedRuns(NamedTuple):
    runs: tuple[ScannedRun, ...]
    last: bytes
    """The last workflow that was looked at, if there are more."""


_Definitions: TypeAlias = WorkflowCreate | WorkflowDisable | WorkflowEnable | WorkflowGetDefinition
_Runs: TypeAlias = WorkflowStart | WorkflowSignal | WorkflowCancel | WorkflowStatusRequest
_Lists: TypeAlias = WorkflowHistory | WorkflowListRuns | WorkflowListDefinitions | WorkflowScan
WorkflowBody: TypeAlias = _Definitions | _Runs | _Lists
WorkflowAnswer: TypeAlias = (
    WorkflowTextResponse | WorkflowRun | HistoryPage | RunEntries | DefinitionPage | ScannedRuns
)
