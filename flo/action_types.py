"""Options and results of `client.action` and `client.worker`.

The `namespace` of options overrides the client's. Times are unix milliseconds.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from flo.argument_types import Duration


class ActionType(IntEnum):
    """The kind of an action. The only kind, `USER`, is executed by your own workers."""

    USER = 0


class RunStatus(IntEnum):
    """The status of an action's run. Between two attempts it is `PENDING` again."""

    PENDING = 0
    RUNNING = 1
    COMPLETED = 2
    FAILED = 3
    CANCELLED = 4
    TIMED_OUT = 5


class WorkerType(IntEnum):
    """Whether a registered worker handles actions or streams."""

    ACTION = 0
    STREAM = 1


class WorkerStatus(IntEnum):
    """The status of a registered worker.

    `IDLE` means no load at its latest heartbeat, and `UNHEALTHY` no heartbeat for 90 s.
    Such a worker gets no tasks until it sends one, and is removed after 10 minutes. A `DRAINING`
    one stops getting tasks within a second.
    """

    ACTIVE = 0
    IDLE = 1
    DRAINING = 2
    UNHEALTHY = 3


@dataclass
class ActionRegisterOptions:
    """The settings of an action."""

    namespace: str | None = None
    timeout_ms: Duration = 30_000
    """Lease duration of a run in milliseconds, which a touch renews. 0 means no limit."""
    max_retries: int = 3
    """The total number of attempts, including the first."""
    owner: str | None = None
    """Text that listings show as the action's description."""


@dataclass
class ActionInvokeOptions:
    """Options for `action.invoke`.

    Attributes:
        namespace: Overrides the client's namespace.
        delay_ms: Milliseconds before the run may execute (default 0).
    """

    namespace: str | None = None
    labels: dict[str, Any] | None = None
    """Only a worker whose metadata has all these values gets the run."""
    priority: int = 10
    """The run's priority, 0 to 255. Higher priorities run first."""
    delay_ms: Duration = 0
    idempotency_key: str | None = None
    """Invocations with the same key return the same run, until 24 hours after it ends."""


@dataclass
class ActionStatusOptions:
    """Options of `action.status`."""

    namespace: str | None = None


@dataclass
class ActionListOptions:
    """Options for `action.list`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum entries per page (default 100).
        prefix: List only names with this prefix.
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    limit: int = 100
    prefix: str | None = None
    cursor: bytes | None = None


@dataclass
class ActionListRunsOptions:
    """Options for `action.list_runs`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum entries per page (default 100).
        status: List only runs with this status.
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    limit: int = 100
    status: RunStatus | None = None
    cursor: int | None = None


@dataclass
class ActionDeleteOptions:
    """Options of `action.delete`."""

    namespace: str | None = None


@dataclass
class ActionInvokeResult:
    """The id of the run that `action.invoke` started, or found by its idempotency key."""

    run_id: str


@dataclass
class ActionRunStatus:
    """The status and result of an action's run. Times are Unix milliseconds."""

    run_id: str
    status: RunStatus
    created_at_ms: int
    attempt: int
    """The number of attempts started so far."""
    started_at_ms: int | None = None
    """When the latest attempt began."""
    completed_at_ms: int | None = None
    output: bytes | None = None
    error_message: str | None = None
    """The error of the latest failed attempt. Cleared when the run completes."""
    worker_id: str | None = None
    outcome: str | None = None


@dataclass
class ActionInfo:
    """A registered action."""

    name: str
    action_type: ActionType
    timeout_ms: int
    max_retries: int
    description: str | None = None
    version: int = 1
    """The number of times that the action was registered."""


@dataclass
class ActionListResult:
    """A page of actions. `cursor` is None on the last one."""

    actions: list[ActionInfo]
    cursor: bytes | None = None


@dataclass
class ActionListRunsResult:
    """A page of runs, without outputs and errors. `cursor` is None on the last one."""

    runs: list[ActionRunStatus]
    cursor: int | None = None


@dataclass
class WorkerRegisterOptions:
    """Options for `worker.register`.

    Attributes:
        namespace: Overrides the client's namespace.
        concurrency: The maximum number of concurrent runs that the worker reports (default 10).
        machine_id: The worker's machine, shown in listings.
    """

    namespace: str | None = None
    concurrency: int = 10
    machine_id: str | None = None
    metadata: str | None = None
    """Free text. If it is a JSON object, its fields are the worker's labels."""


@dataclass
class WorkerAwaitOptions:
    """Options for `worker.await_task`.

    Attributes:
        namespace: Overrides the client's namespace.
        block_ms: Milliseconds to wait for a task (default 30,000); 0 does not wait.
    """

    namespace: str | None = None
    block_ms: Duration | None = None


@dataclass
class WorkerTouchOptions:
    """Options for `worker.touch`.

    Attributes:
        namespace: Overrides the client's namespace.
        extend_ms: The new lease duration in milliseconds from now (default 30,000).
    """

    namespace: str | None = None
    extend_ms: Duration = 30_000


@dataclass
class WorkerCompleteOptions:
    """Options for `worker.complete`.

    Attributes:
        namespace: Overrides the client's namespace.
        outcome: The outcome's name (default "success"). The run is completed whatever the name.
    """

    namespace: str | None = None
    outcome: str = "success"


@dataclass
class WorkerFailOptions:
    """Options for `worker.fail`.

    Attributes:
        namespace: Overrides the client's namespace.
        retry: Retry the run if it has attempts left (default True).
    """

    namespace: str | None = None
    retry: bool = True


@dataclass
class WorkerListOptions:
    """Options for `worker.list`.

    Attributes:
        namespace: Overrides the client's namespace.
        limit: Maximum entries per page (default 100).
        cursor: The previous page's cursor. Default: the first page.
    """

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class TaskAssignment:
    """A run leased to a worker. `task_id` is the run's id, and `task_type` the action's name."""

    task_id: str
    task_type: str
    payload: bytes
    created_at: int
    attempt: int
    caller_run_id: str = ""
    caller_workflow_name: str = ""


@dataclass
class WorkerAwaitResult:
    """The result of `worker.await_task`. `task` is None if the wait timed out."""

    task: TaskAssignment | None = None


@dataclass
class WorkerInfo:
    """A registered worker. Its counts of tasks are approximate: nodes store them once a second."""

    worker_id: str
    worker_type: WorkerType
    status: WorkerStatus
    current_load: int
    max_concurrency: int
    tasks_completed: int
    tasks_failed: int
    registered_at_ms: int
    last_heartbeat_ms: int
    machine_id: str | None = None
    task_types: tuple[str, ...] = ()
    metadata: str | None = None


@dataclass
class WorkerListResult:
    """A page of workers. `cursor` is None on the last one."""

    workers: list[WorkerInfo]
    cursor: bytes | None = None
