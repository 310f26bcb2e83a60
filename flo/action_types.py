"""Options and results of `client.action` and `client.worker`.

The `namespace` of options overrides the client's. Times are unix milliseconds.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from flo.argument_types import Duration


class ActionType(IntEnum):
    """Who runs an action: a worker of the user."""

    USER = 0


class RunStatus(IntEnum):
    """Where a run of an action is. It is also pending between two attempts."""

    PENDING = 0
    RUNNING = 1
    COMPLETED = 2
    FAILED = 3
    CANCELLED = 4
    TIMED_OUT = 5


class WorkerType(IntEnum):
    """What a registered worker handles."""

    ACTION = 0
    STREAM = 1


class WorkerStatus(IntEnum):
    """An idle worker had no load at its latest heartbeat; an unhealthy one sent none for 90 s."""

    ACTIVE = 0
    IDLE = 1
    DRAINING = 2
    UNHEALTHY = 3


@dataclass
class ActionRegisterOptions:
    """The settings of an action."""

    namespace: str | None = None
    timeout_ms: Duration = 30_000
    """How long a worker holds a run without a report or a touch. 0 is no limit."""
    max_retries: int = 3
    """Attempts in all, the first included."""
    owner: str | None = None
    """Listings show it as the description."""


@dataclass
class ActionInvokeOptions:
    """Who gets a run, and when."""

    namespace: str | None = None
    labels: dict[str, Any] | None = None
    """Only a worker whose metadata has all these values gets the run."""
    priority: int = 10
    """0 to 255. The highest is taken first."""
    delay_ms: Duration = 0
    idempotency_key: str | None = None
    """The same key gives the same run, until 24 hours after its end."""


@dataclass
class ActionStatusOptions:
    """Options of `action.status`."""

    namespace: str | None = None


@dataclass
class ActionListOptions:
    """Which page of actions to return."""

    namespace: str | None = None
    limit: int = 100
    prefix: str | None = None
    cursor: bytes | None = None


@dataclass
class ActionListRunsOptions:
    """Which page of an action's runs to return."""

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
    """The run that an invocation has started or found."""

    run_id: str


@dataclass
class ActionRunStatus:
    """A run of an action."""

    run_id: str
    status: RunStatus
    created_at_ms: int
    attempt: int
    """How often a worker has taken it."""
    started_at_ms: int | None = None
    """When the latest attempt began."""
    completed_at_ms: int | None = None
    output: bytes | None = None
    error_message: str | None = None
    """That of the latest failure, until the run completes."""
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
    """How often it was registered."""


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
    """What a worker says about itself."""

    namespace: str | None = None
    concurrency: int = 10
    machine_id: str | None = None
    metadata: str | None = None
    """If it is a JSON object, its fields are the worker's labels."""


@dataclass
class WorkerAwaitOptions:
    """How long to wait for a task: None is 30 s, and 0 not at all."""

    namespace: str | None = None
    block_ms: Duration | None = None


@dataclass
class WorkerTouchOptions:
    """How long the lease lasts from now on."""

    namespace: str | None = None
    extend_ms: Duration = 30_000


@dataclass
class WorkerCompleteOptions:
    """The name of the outcome. The run counts as completed with any name."""

    namespace: str | None = None
    outcome: str = "success"


@dataclass
class WorkerFailOptions:
    """Whether the run is tried again, if it has attempts left."""

    namespace: str | None = None
    retry: bool = True


@dataclass
class WorkerListOptions:
    """Which page of workers to return."""

    namespace: str | None = None
    limit: int = 100
    cursor: bytes | None = None


@dataclass
class TaskAssignment:
    """A run that a worker holds: `task_id` is its id, and `task_type` its action."""

    task_id: str
    task_type: str
    payload: bytes
    created_at: int
    attempt: int
    caller_run_id: str = ""
    caller_workflow_name: str = ""


@dataclass
class WorkerAwaitResult:
    """`task` is None if none came in time."""

    task: TaskAssignment | None = None


@dataclass
class WorkerInfo:
    """A registered worker."""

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
