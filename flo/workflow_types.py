"""Options and results of `client.workflow`.

The `namespace` of options overrides the client's. Times are unix milliseconds.
"""

from dataclasses import dataclass


@dataclass
class WorkflowCreateOptions:
    """Options of `workflow.create`."""

    namespace: str | None = None


@dataclass
class WorkflowGetDefinitionOptions:
    """Which definition to read."""

    namespace: str | None = None
    version: str | None = None
    """By default the one that was created last."""


@dataclass
class WorkflowStartOptions:
    """How a run is known, and which version it follows."""

    namespace: str | None = None
    idempotency_key: str | None = None
    """The same key gives the same run of this workflow, as long as the run is kept."""
    run_id: str | None = None
    """A name for the run, unique in the namespace. Every call takes it in place of an id."""
    version: str | None = None
    """By default the one that was created last."""


@dataclass
class WorkflowStatusOptions:
    """Options of `workflow.status` and `workflow.wait`."""

    namespace: str | None = None


@dataclass
class WorkflowSignalOptions:
    """Options of `workflow.signal`."""

    namespace: str | None = None


@dataclass
class WorkflowCancelOptions:
    """Options of `workflow.cancel`."""

    namespace: str | None = None


@dataclass
class WorkflowHistoryOptions:
    """Which events to read, oldest first."""

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None
    """That of the page before."""


@dataclass
class WorkflowListRunsOptions:
    """Which runs to list, newest first."""

    namespace: str | None = None
    workflow_name: str | None = None
    status_filter: str | None = None
    """pending, running, waiting, completed, failed, cancelled or timed_out."""
    cursor: bytes | None = None
    """That of the page before, or the id of its last run."""
    limit: int = 100
    search: str | None = None
    """Text in a run's id, workflow, step, input or search attributes, in any case."""


@dataclass
class WorkflowListDefinitionsOptions:
    """Which workflows to list, by name."""

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None
    """That of the page before."""


@dataclass
class WorkflowDisableOptions:
    """Options of `workflow.disable`."""

    namespace: str | None = None


@dataclass
class WorkflowEnableOptions:
    """Options of `workflow.enable`."""

    namespace: str | None = None


@dataclass
class WorkflowSyncOptions:
    """Options of `workflow.sync`, `sync_bytes` and `sync_dir`."""

    namespace: str | None = None


@dataclass
class WorkflowSyncResult:
    """What a sync has done with a definition."""

    name: str
    version: str
    description: str
    action: str
    """created, updated or unchanged."""


@dataclass
class WorkflowEvent:
    """A line of a run's history."""

    type: str
    detail: str
    timestamp: int


@dataclass
class WorkflowHistoryResult:
    """One page of events. `cursor` is None on the last one."""

    events: list[WorkflowEvent]
    cursor: bytes | None


@dataclass
class WorkflowRunInfo:
    """A run in a listing."""

    run_id: str
    workflow: str
    status: str
    created_at: int


@dataclass
class WorkflowListRunsResult:
    """One page of runs. `cursor` is None on the last one."""

    runs: list[WorkflowRunInfo]
    cursor: bytes | None


@dataclass
class WorkflowInfo:
    """A workflow, with the version that was created last, and when."""

    name: str
    version: str
    created_at: int
    disabled: bool


@dataclass
class WorkflowListDefinitionsResult:
    """One page of workflows. `cursor` is None on the last one."""

    definitions: list[WorkflowInfo]
    cursor: bytes | None
