"""The context variable that tells user code which run it belongs to."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from flo._rpc.handler_scope import HandlerScope

if TYPE_CHECKING:
    from flo.functions._runtime.durable.replay import Replay
    from flo.functions._runtime.task.output_writer import OutputSource
    from flo.functions._runtime.task.progress_writer import ProgressWriter
    from flo.functions._runtime.task.received_events import TriggeringEvent
    from flo.functions._runtime.user_code.telemetry import TelemetryScope
    from flo.functions._runtime.worker.host import WorkerRuntime
    from flo.functions.app import Function
    from flo.wire.messages.run import Task

NOT_ENTERED = object()
"""In place of the value of a lifespan."""


class TaskScope:
    """One task. A context may outlive it, as in a pool's connection, so `close` drops its data."""

    __slots__ = (
        "created_ms",
        "failed_steps",
        "function",
        "handler",
        "headers",
        "host",
        "is_cancelled",
        "observation",
        "progress",
        "replay",
        "run",
        "salts",
        "scheduled_ms",
        "trigger",
    )

    def __init__(self, host: "WorkerRuntime", function: "Function[Any, Any]", task: "Task") -> None:
        self.host = host
        self.function = function
        self.handler = HandlerScope()
        self.run = task.run
        self.headers = task.headers
        self.created_ms = task.created_ms
        self.scheduled_ms = task.scheduled_ms
        self.salts: dict[bytes, int] | None = None
        """Those of the journal of a durable function."""
        self.trigger: TriggeringEvent | None = None
        self.is_cancelled = False
        """The task has lost its run."""
        self.replay: Replay | None = None
        self.progress: ProgressWriter | None = None
        """None where nothing is stored."""
        self.observation: TelemetryScope | None = None
        self.failed_steps: dict[str, bytes] = {}
        """The tracebacks of the latest ones, by name."""

    @property
    def is_replaying(self) -> bool:
        if (replay := self.replay) is None:
            return False
        if replay.is_sealed or replay.tree.is_closed:
            return True
        # Changed code may never ask for some stored steps, so new work also ends a replay.
        return bool(replay.journal.stored) and replay.journal.count <= replay.task.step_count

    def close(self, *, keeps_replay: bool = False) -> None:
        """The scope of a cached run serves its next task too."""
        self.handler.close()
        if self.progress is not None:
            self.progress.close()
        if self.observation is not None:
            self.observation.close()
        self.progress = self.observation = None
        if not keeps_replay:
            self.replay = self.trigger = None
        self.failed_steps.clear()


class RunningAttempt(NamedTuple):
    """An attempt of a function, or of one of its steps."""

    scope: TaskScope
    step: str | None
    attempt: int
    attempts: int
    key: bytes | str | Callable[[], str] = b""
    """The idempotency key, or the id of the step from which it is derived."""
    results: list[object] | None = None
    """Of a step with an undo: gets the result, even if nobody awaits it any more."""
    output: "OutputSource | None" = None
    """None in a durable function outside its steps."""


running: ContextVar[RunningAttempt | None] = ContextVar("flo run", default=None)
