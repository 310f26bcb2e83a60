"""What running code and its middleware know about their run."""

import logging
from collections.abc import Callable, Mapping, MutableMapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from flo._util.thread_pool import current_call
from flo.exceptions import ValidationError
from flo.functions._runtime.interruption.time_limits import current_limit
from flo.functions._runtime.user_code.scope import NOT_ENTERED, RunningAttempt, running
from flo.functions._store.progress_values import encode_progress
from flo.functions._store.step_ids import idempotency_key
from flo.functions._store.tags import decode_tags
from flo.functions.event_types import Event
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_tags import tags_in

if TYPE_CHECKING:
    _Adapter = logging.LoggerAdapter[logging.Logger]
else:
    _Adapter = logging.LoggerAdapter

_logger = logging.getLogger("flo.worker.run")


class CurrentRun:
    """The run whose code is executing, from `flo.current_run()`.

    Example:
        @App(edition=2).function
        async def resize(image: str) -> None:
            run = current_run()
            run.logger.info("attempt %d of %d", run.attempt, run.max_attempts)
    """

    __slots__ = ("_call", "_limit", "_running", "_scope")

    def __init__(self, found: RunningAttempt) -> None:
        self._running = found
        self._scope = found.scope
        self._call = current_call()
        self._limit = current_limit.get()

    def __repr__(self) -> str:
        return f"<CurrentRun {self.id} of {self.function!r}, attempt {self.attempt}>"

    @property
    def id(self) -> str:
        """The id of the run."""
        return format_id(self._scope.run)

    @property
    def idempotency_key(self) -> str:
        """A key for other systems that is the same in all attempts of a step, and in its undo.

        A step gets a new one after its rollback, `continue_as_new`, or a retry that discards its
        result. In a job it is the run's id, which the undo of its call gets too.
        """
        scope, key = self._scope, self._running.key
        if not isinstance(key, bytes):
            return key if isinstance(key, str) else key()
        if scope.salts is None:
            return self.id
        return idempotency_key(scope.run, scope.created_ms, scope.salts, key)

    @property
    def function(self) -> str:
        """The name of the run's function."""
        return self._scope.function.name

    @property
    def step(self) -> str | None:
        """The name of the step or compensation that is executing, if any."""
        return self._running.step

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1. Inside a step it counts that step's attempts."""
        return self._running.attempt

    @property
    def max_attempts(self) -> int:
        """The attempt limit of the executing function or step."""
        return self._running.attempts

    @property
    def created_at(self) -> datetime:
        """When the run was started, in UTC."""
        return datetime.fromtimestamp(self._scope.created_ms / 1000, UTC)

    @property
    def scheduled_at(self) -> datetime | None:
        """When the run was due, in UTC, however late it executes: the time of its schedule, or the
        end of its delay. None if it was started with neither."""
        ms = self._scope.scheduled_ms
        return datetime.fromtimestamp(ms / 1000, UTC) if ms else None

    @property
    def event(self) -> Event | None:
        """The event that has started the run through `on=`; None if something else has.

        After `continue_as_new` its `data` is None.

        Example:
            @App(edition=2).function(on="order.*")
            async def audit(order: dict) -> None:
                if event := current_run().event:
                    print(event.name, event.schema_version, event.metadata)
        """
        trigger = self._scope.trigger
        return None if trigger is None else trigger.event

    @property
    def tags(self) -> tuple[str, ...]:
        """The run's tags, sorted."""
        return decode_tags(tags_in(self._scope.headers))

    @property
    def state(self) -> Any:
        """The value that the app's `lifespan` context manager provides.

        Raises:
            ValidationError: No lifespan is active.
        """
        state = self._scope.host.state
        if state is NOT_ENTERED:
            raise ValidationError(
                "no lifespan is active: pass App(lifespan=...), and if a web framework mounts "
                "the endpoint, have it run endpoint.lifespan"
            )
        return state

    @property
    def is_replaying(self) -> bool:
        """Whether a durable function is replaying code that has already executed in this run."""
        return self._running.step is None and self._scope.is_replaying

    @property
    def is_cancelled(self) -> bool:
        """Whether this code should stop: its run was cancelled, its timeout has expired, or its
        result is no longer needed.

        Nothing interrupts a thread, so long blocking code should check this now and then, and
        raise an exception. A worker learns of a cancel within about 2 s. The check is cheap.

        While the event loop is blocked, only a timeout is seen.

        Example:
            @App(edition=2).function
            def resize(images: list[str]) -> None:
                for image in images:
                    if current_run().is_cancelled:
                        raise InterruptedError
                    print(image)
        """
        call, limit = self._call or current_call(), self._limit or current_limit.get()
        if (
            self._scope.is_cancelled
            or (call and call.is_cancelled)
            or (limit and limit.has_expired)
        ):
            return True
        return (replay := self._scope.replay) is not None and replay.journal.is_stopped

    @property
    def logger(self) -> "logging.LoggerAdapter[logging.Logger]":
        """The logger `flo.worker.run`, silent during replays. Its messages begin with the run's id,
        and its records have the attributes `run_id`, `function`, `step` and `attempt`.

        With parallel branches, a line may repeat in a replay.
        """
        return _RunLogger(self)

    def set_progress(self, done: float, total: float | None = None, message: str = "") -> None:
        """Reports the run's progress, which clients read as `RunDetails.progress`.

        Returns at once. The latest value is stored once a second, and when the attempt ends. Does
        nothing during a replay.

        The numbers range from 0 to 2^63 - 1, and stay through attempts and retries. A pause at the
        moment of a write interrupts a job, which runs again after the resume.

        Args:
            done: The amount of work completed, in any unit.
            total: The total amount of work, if known.
            message: A status text, truncated to 200 bytes.

        Example:
            @App(edition=2).function
            def resize(images: list[str]) -> None:
                for done, image in enumerate(images):
                    current_run().set_progress(done, len(images), image)
        """
        data, writer = encode_progress(done, total, message), self._scope.progress
        if writer is not None and not self.is_replaying:
            writer.set(data)

    def publish(self, value: object) -> None:
        """Adds a value to the run's output, which clients follow with `run.output()`.

        Returns at once, in any thread. Values are stored in order, before the result of the step
        or job. One that exceeds a limit becomes a `truncated` chunk, and a warning in the log.

        Args:
            value: A token, or any other value that can be stored as JSON.

        Raises:
            ValidationError: The value is no JSON, or a durable function calls this outside a step.

        Example:
            @App(edition=2).function
            def answer(question: str) -> None:
                current_run().publish({"status": "searching"})
        """
        if (source := self._running.output) is None:
            raise ValidationError("each replay would repeat this publish(): call it inside a step")
        source.publish(self._scope, value)


class _RunLogger(_Adapter):
    def __init__(self, run: CurrentRun) -> None:
        super().__init__(_logger)
        self._run = run

    def isEnabledFor(self, level: int) -> bool:
        return _logger.isEnabledFor(level) and not self._run.is_replaying

    def process(
        self, msg: object, kwargs: MutableMapping[str, Any]
    ) -> tuple[str, MutableMapping[str, Any]]:
        run = self._run
        own = {"run_id": run.id, "function": run.function, "step": run.step, "attempt": run.attempt}
        given: Mapping[str, object] = kwargs.get("extra") or {}
        kwargs["extra"] = {**own, **given}
        return f"run {run.id}: {msg}", kwargs


def current_run() -> CurrentRun:
    """Returns the run of the calling job, durable function or step.

    Raises:
        ValidationError: The caller is not executing in a run.

    Example:
        @App(edition=2).function
        async def charge(order: int) -> str:
            return f"idempotency key {current_run().idempotency_key}"
    """
    found = running.get()
    if found is None:
        raise ValidationError(
            "current_run() is called outside of a run: use flo.testing.run in a test, and"
            " contextvars.copy_context().run in a thread of your own"
        )
    return CurrentRun(found)


@dataclass(frozen=True, slots=True)
class Call:
    """One attempt of a job or step, as passed to a middleware."""

    kind: Literal["job", "step"]
    """Whether a job or a step is executing. A compensation counts as a step."""
    name: str
    """The name of the job's function, or of the step."""
    run: CurrentRun


Middleware: TypeAlias = Callable[[Call], AbstractContextManager[object]]
"""A callable that takes a `Call` and returns a context manager, which wraps that attempt of a job
or step in the thread that executes it.
"""
