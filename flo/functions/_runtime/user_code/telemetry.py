"""Gives each task and each attempt of a step a span and a Sentry scope, if the program has set up
OpenTelemetry or Sentry. Neither library is imported otherwise."""

import sys
from collections.abc import Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from flo._rpc.tracing import CallTracer, Tracing
from flo.exceptions import StepError
from flo.functions._store.arguments import decode_headers
from flo.functions.current import CurrentRun, current_run
from flo.wire.messages.run import Headers

if TYPE_CHECKING:
    from opentelemetry.trace import Span


class TelemetryScope:
    """Lasts from its creation until `close`, in one asyncio task."""

    def __init__(self, tracer: CallTracer | None, headers: Headers, *, has_sentry: bool) -> None:
        run = current_run()
        self._tracer = tracer
        self._has_sentry = has_sentry
        self._stack = ExitStack()
        self._span: Span | None = None
        facts: dict[str, str | int] = {
            "flo.run.id": run.id,
            "flo.function": run.function,
            "flo.attempt": run.attempt,
        }
        if run.step is not None:
            facts["flo.step"] = run.step
        if tracer is not None:
            self._stack.enter_context(Tracing(is_on=True))
            if run.step is None:
                spanning = tracer.work(f"run {run.function}", facts, decode_headers(headers))
            else:
                spanning = tracer.work(f"step {run.step}", facts, None)
            self._span = self._stack.enter_context(spanning)
        if has_sentry:
            self._isolate(run, facts)

    def of_step(self) -> "TelemetryScope":
        """Begins the observation of the current step."""
        return TelemetryScope(self._tracer, (), has_sentry=self._has_sentry)

    def fail(self, error: BaseException) -> None:
        if self._tracer is not None and self._span is not None:
            self._tracer.fail(self._span, error)
        if self._has_sentry and not _is_reported(error):
            import sentry_sdk
            from sentry_sdk.utils import event_from_exception

            event, hint = event_from_exception(error, mechanism={"type": "flo", "handled": False})
            sentry_sdk.capture_event(event, hint=hint)

    def close(self, error: BaseException | None = None) -> None:
        with self._stack:
            if error is not None:
                self.fail(error)

    def _isolate(self, run: CurrentRun, facts: Mapping[str, object]) -> None:
        import sentry_sdk

        scope = self._stack.enter_context(sentry_sdk.isolation_scope())
        for name, value in facts.items():
            scope.set_tag(name, str(value))
        if run.step is None:
            scope.clear_breadcrumbs()
            scope.set_transaction_name(run.function, source="task")
            scope.add_event_processor(_without_repetition)


def observe(tracer: CallTracer | None, headers: Headers) -> TelemetryScope | None:
    """Begins the observation of the current task."""
    has_sentry = "sentry_sdk" in sys.modules and _is_sentry_active()
    if tracer is None and not has_sentry:
        return None
    return TelemetryScope(tracer, headers, has_sentry=has_sentry)


def _is_sentry_active() -> bool:
    # Version 1 lacks this function, and the scopes.
    is_initialized = getattr(sys.modules["sentry_sdk"], "is_initialized", None)
    return is_initialized is not None and bool(is_initialized())


def _is_reported(error: BaseException) -> bool:
    """Whether it only passes on what the code of a step or of another run has raised."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return isinstance(error, StepError) and error.error_type is not None


def _without_repetition(event: Any, hint: Mapping[str, Any]) -> Any:
    """Drops the event that Sentry makes of the worker's log line about a failure."""
    record = hint.get("log_record")
    if record is None or record.name != "flo.worker":
        return event
    is_of_step = any(isinstance(each, StepError) for each in record.args or ())
    return None if record.exc_info or is_of_step else event
