"""What a client reads about functions and runs. Times are unix milliseconds, or None."""

from dataclasses import dataclass, field
from typing import Literal, TypeAlias, get_args

from flo.functions.job_types import Progress

State: TypeAlias = Literal[
    "ready", "running", "waiting", "delayed", "completed", "failed", "cancelled", "timed_out"
]
STATES: tuple[State, ...] = get_args(State)
"""By their numbers on the wire."""


@dataclass(frozen=True, slots=True)
class RunInfo:
    """The status of a run, from `Run.status` or `runs.list`. Times are Unix milliseconds."""

    id: str
    function: str
    state: State
    paused: bool
    version: int
    priority: int
    attempt: int
    """The number of times that a worker has picked up the run."""
    failures: int
    """The number of failed attempts since the run's latest step."""
    worker: str | None
    """The id of the worker that is executing the run, or last did."""
    created_ms: int
    taken_ms: int | None
    ended_ms: int | None
    due_ms: int | None
    """When a delayed run becomes ready."""
    step_count: int
    waits: int
    """The number of waits that are still open."""
    messages: int
    """The number of messages that the run has not yet read with `ctx.receive`."""
    blocked: str | None = None
    """Why no worker could replay the run, or None. It is delayed until compatible code runs.
    The text is cut to 2 KiB."""
    key: str | None = None
    """The idempotency key with which the run was started."""
    error: str | None = None
    """Why the run ended without a result, or the error of its latest failed attempt, or of a step
    that is being retried. `runs.list` truncates long errors.
    """
    traceback: str | None = None
    """The traceback of `error`. Always None in the results of `runs.list`."""
    tags: tuple[str, ...] = ()
    """The run's tags, sorted."""
    unserved: str | None = None
    """Why no live worker can take the ready run, if its labels are the cause. Only `Run.status`
    looks at the workers; elsewhere it is None.
    """
    rollback: Literal["running", "finished", "unfinished"] | None = None
    """The state of the run's rollback, if it has one. `Run.roll_back` continues an unfinished one.
    Always None in a cluster below level 21.
    """
    not_undone: str | None = None
    """What an unfinished rollback has left, a line for each. `runs.list` truncates the text."""

    @property
    def ended(self) -> bool:
        """Whether the run has completed, failed, been cancelled or timed out."""
        return self.state in STATES[STATES.index("completed") :]


@dataclass(frozen=True, slots=True)
class RunStep:
    """A stored step, wait or failed attempt of a run. Times are Unix milliseconds."""

    number: int
    id: str
    name: str
    kind: str
    """The step's type: step, sleep, receive, event, call, try, value or post."""
    status: str
    """The step's status: open, done, failed, elapsed, abandoned, cut or dropped."""
    output: bytes
    """The result, message or event, or the text of the error. While a wait for an event is open:
    what it matches, as `field=value`."""
    child: str | None
    """The id of the child run that a call waits for."""
    detail: str
    """How the child run of a call ended. Of an outbox write: "undelivered", or why it failed."""
    began_ms: int
    ended_ms: int | None
    """When the step ended or, while it is open, when it times out."""


@dataclass(frozen=True, slots=True)
class RunNote:
    """A line of a run's history, such as a failed attempt or a lost lease."""

    kind: str
    detail: str
    at_ms: int


@dataclass(frozen=True, slots=True)
class RunEntry:
    """An entry in a run's history, from `Run.history`. `at_ms` is in Unix milliseconds."""

    at_ms: int
    type: str
    """The entry's type, such as run.created, step.completed or step.patched;
    docs/reference/limits/functions.md#run-history lists all.
    """
    summary: str
    """A human-readable description, in one sentence."""
    significant: bool
    """False for routine entries: steps that start or succeed, and a workflow's log lines."""
    step: int | None = None
    """The number of the step that the entry concerns, if any."""
    name: str = ""
    """The name of the step that the entry concerns."""
    output: bytes | None = None
    """The result or error that the entry records."""
    former: bytes | None = None
    """The result or error that an edit replaced."""
    reason: str = ""
    """The reason supplied with an edit or a cancellation."""
    by: str = ""
    """The name of the API key with which an edit was made over HTTP."""


@dataclass(frozen=True, slots=True)
class RunDetails:
    """A run with its input, result, steps and notes, from `Run.details`."""

    status: RunInfo
    input: bytes
    output: bytes | None
    """The result of a completed run."""
    outcome: str
    error: str | None
    """Why the run ended without a result, or the error of its latest failed attempt."""
    labels: tuple[str, ...]
    """The run's labels, each as `key=value` with the value as JSON."""
    parent: str | None
    steps: tuple[RunStep, ...]
    notes: tuple[RunNote, ...]
    progress: Progress | None = None
    """The latest value from `set_progress`. Earlier values are not stored."""


@dataclass(frozen=True, slots=True)
class BulkResult:
    """The counts from `runs.retry`, `runs.cancel`, `runs.delete` or `runs.accept_arguments`."""

    matched: int
    """The number of runs that match the filter."""
    changed: int
    """The number of runs changed; 0 in a dry run."""
    skipped: int
    """The number of matching runs left unchanged, such as those whose state changed meanwhile."""
    rolled_back: tuple[str, ...] = field(default=(), compare=False)
    """The ids of the retried runs that had a rollback, and so repeat the steps that it undid. A dry
    run has them too. Empty in a cluster below level 21."""


@dataclass(frozen=True, slots=True)
class FunctionInfo:
    """A function or action registered in the cluster, from `runs.functions`."""

    name: str
    app: str | None
    """The name of the function's app, or None for an action."""
    deleted: bool
    """Whether the function was deleted, and is listed only because it still has runs."""
    attempts: int
    counts: dict[State, int]
    """The number of the function's runs in each state."""
    wanted_version: int
    """The highest version among the function's ready runs."""
    limits: dict[str, int | str] = field(default_factory=dict)
    """Those of `key`, `concurrency`, `release_waiting`, `throttle_ms`, `throttle_retries`,
    `debounce_ms` and `actor_key` that are set. `throttle_ms` is the time between two runs."""


@dataclass(frozen=True, slots=True)
class Emitted:
    """The result of `client.emit`: the stored event's id, and the runs that it starts."""

    id: str
    runs: dict[str, str]
    """The ids of the runs that the event starts, by function name."""
    existed: bool = False
    """Whether an earlier event had the same key. If so, `id` and `runs` describe that event."""
