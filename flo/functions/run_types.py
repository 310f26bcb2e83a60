"""What a client reads about functions and runs. Times are unix milliseconds, or None."""

from dataclasses import dataclass
from typing import Literal, TypeAlias, get_args

from flo.functions.job_types import Progress

State: TypeAlias = Literal[
    "ready", "running", "waiting", "delayed", "completed", "failed", "cancelled", "timed_out"
]
STATES: tuple[State, ...] = get_args(State)
"""By their numbers on the wire."""


@dataclass(frozen=True, slots=True)
class RunInfo:
    """Where a run is."""

    id: str
    function: str
    state: State
    paused: bool
    version: int
    priority: int
    attempt: int
    """How often a worker has taken it."""
    failures: int
    """Failed attempts since its latest step."""
    worker: str | None
    """The present or latest holder."""
    created_ms: int
    taken_ms: int | None
    ended_ms: int | None
    due_ms: int | None
    """When a delayed run becomes ready."""
    step_count: int
    waits: int
    """Open waits."""
    messages: int
    """Messages that no wait has taken."""
    blocked: str | None = None
    """Why no worker could replay it so far. It is delayed, and goes on with code that can."""
    key: str | None = None
    """The idempotency key of its start."""
    error: str | None = None
    """Why it has ended without a result, or the error of its latest failed attempt. A list has
    only the beginning of a long one."""
    traceback: str | None = None
    """Where the code raised that error. Always None in a list."""

    @property
    def ended(self) -> bool:
        return self.state in STATES[STATES.index("completed") :]


@dataclass(frozen=True, slots=True)
class RunStep:
    """A step, wait or failed try of a run."""

    number: int
    id: str
    name: str
    kind: str
    """step, sleep, receive, event, call, try, value or post."""
    status: str
    """open, done, failed, elapsed, abandoned, cut or dropped."""
    output: bytes
    """The result, message or event, or the text of the error. While a wait for an event is open:
    what it matches, as `field=value`."""
    child: str | None
    """The run that a call waits for."""
    detail: str
    """How the child has ended."""
    began_ms: int
    ended_ms: int | None
    """While it is open: when its time is over."""


@dataclass(frozen=True, slots=True)
class RunNote:
    """A line of a run's history, such as a failed attempt or a lost lease."""

    kind: str
    detail: str
    at_ms: int


@dataclass(frozen=True, slots=True)
class RunEntry:
    """Something that has happened to a run, from `Run.history`."""

    at_ms: int
    type: str
    """Such as run.created, step.completed or step.patched;
    docs/reference/limits/functions.md#run-history lists them."""
    summary: str
    """One sentence for people."""
    significant: bool
    """False for steps that begin or succeed, and for the lines of a workflow."""
    step: int | None = None
    """The number of the step that it is about."""
    name: str = ""
    """That step's name."""
    output: bytes | None = None
    """The result or the error that it has brought."""
    former: bytes | None = None
    """What an edit has replaced: a result or an error."""
    reason: str = ""
    """Of an edit or a cancellation."""
    by: str = ""
    """The name of the API key with which an edit was made over HTTP."""


@dataclass(frozen=True, slots=True)
class RunDetails:
    """Everything that is kept of a run."""

    status: RunInfo
    input: bytes
    output: bytes | None
    """The result of a completed run."""
    outcome: str
    error: str | None
    """Why it has ended without a result; else the error of its latest failed attempt."""
    labels: tuple[str, ...]
    """Each is `key=value`, with the value as JSON."""
    parent: str | None
    steps: tuple[RunStep, ...]
    notes: tuple[RunNote, ...]
    progress: Progress | None = None
    """The latest that its code has set. Its past values are not kept."""


@dataclass(frozen=True, slots=True)
class BulkResult:
    """What `client.runs.retry` or `client.runs.cancel` has done."""

    matched: int
    """The runs that match the filter."""
    changed: int
    """Those that were retried or cancelled; 0 in a dry run."""
    skipped: int
    """Those that were left as they are, such as a run whose state has changed meanwhile."""


@dataclass(frozen=True, slots=True)
class FunctionInfo:
    """A function that the cluster knows."""

    name: str
    app: str | None
    """None for an action."""
    deleted: bool
    """It is listed only because it still has runs."""
    attempts: int
    counts: dict[State, int]
    """Its runs by state."""
    wanted_version: int
    """The highest version among its ready runs."""


@dataclass(frozen=True, slots=True)
class Emitted:
    """An event that the cluster has stored."""

    id: str
    runs: dict[str, str]
    """The ids of the runs that it starts, by the names of their functions."""
    existed: bool = False
    """Whether an earlier event had its key. Then `id` and `runs` are those of that event."""
