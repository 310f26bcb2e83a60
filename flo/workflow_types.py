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
    """Options for `workflow.get_definition`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None
    version: str | None = None
    """The definition's version. Default: the one created last."""


@dataclass
class WorkflowStartOptions:
    """Options for `workflow.start`.

    Attributes:
        namespace: Overrides the client's namespace.
    """

    namespace: str | None = None
    idempotency_key: str | None = None
    """Starts of this workflow with the same key return the same run, while it is retained."""
    run_id: str | None = None
    """A name for the run, unique in the namespace. Every call takes it in place of an id."""
    version: str | None = None
    """The version of the definition to run. Default: the one created last."""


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
    """Options for `workflow.events` and `workflow.history`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum entries per page (default 100).
    """

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None
    """The previous page's cursor."""


@dataclass
class WorkflowListRunsOptions:
    """Options for `workflow.runs` and `workflow.list_runs`.

    Attributes:
        namespace: Overrides the client's namespace.
        workflow_name: List only this workflow's runs.
        limit: Maximum entries per page (default 100).
    """

    namespace: str | None = None
    workflow_name: str | None = None
    status_filter: str | None = None
    """The status to list: pending, running, waiting, completed, failed, cancelled or timed_out."""
    cursor: bytes | None = None
    """The previous page's cursor, or the id of its last run."""
    limit: int = 100
    search: str | None = None
    """Case-insensitive text to find in a run's id, workflow, step, input or search attributes."""


@dataclass
class WorkflowListDefinitionsOptions:
    """Options for `workflow.definitions` and `workflow.list_definitions`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum entries per page (default 100).
    """

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None
    """The previous page's cursor."""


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
    """The result of `workflow.sync` for one definition."""

    name: str
    version: str
    description: str
    action: str
    """What happened to the workflow: created, updated or unchanged."""


@dataclass
class WorkflowEvent:
    """An entry in a workflow run's history. `timestamp` is in Unix milliseconds."""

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
    """A run's summary, from `workflow.runs`. `created_at` is in Unix milliseconds."""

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
    """A workflow's latest version, and its creation time in Unix milliseconds."""

    name: str
    version: str
    created_at: int
    disabled: bool


@dataclass
class WorkflowListDefinitionsResult:
    """One page of workflows. `cursor` is None on the last one."""

    definitions: list[WorkflowInfo]
    cursor: bytes | None
