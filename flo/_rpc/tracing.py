"""OpenTelemetry spans, for programs that use it. Others do not need the library."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from flo._rpc.endpoints import Endpoint
from flo._rpc.observer import CallFinished
from flo._version import __version__
from flo.exceptions import FloError, ServerError, ValidationError

if TYPE_CHECKING:
    from opentelemetry.trace import Span, Tracer
    from opentelemetry.util.types import AttributeValue

_API = "opentelemetry.trace"

untraced = ContextVar("flo untraced", default=False)
"""True in a worker outside of the program's code, so that an idle worker makes no spans."""


class Tracing:
    """Turns the spans of calls on or off in a block, and in the tasks that it creates."""

    __slots__ = ("_is_on", "_was_off")

    def __init__(self, *, is_on: bool) -> None:
        self._is_on = is_on
        self._was_off = untraced.get()

    def __enter__(self) -> None:
        untraced.set(not self._is_on)

    def __exit__(self, *_: object) -> None:
        untraced.set(self._was_off)


class CallTracer:
    """Creates a span of kind CLIENT for each call, with the attributes of the database conventions.

    It includes neither keys nor values. It also carries traces to runs, and makes their spans.
    """

    def __init__(self, tracer: "Tracer") -> None:
        # Import here: this class is only used if the library is installed.
        from opentelemetry.trace import SpanKind, Status, StatusCode

        self._tracer = tracer
        self._kind = SpanKind.CLIENT
        self._failed = Status(StatusCode.ERROR)

    def start(self, operation: str, namespace: str | None) -> "Span":
        """Starts the span of a call, as a child of the caller's."""
        attributes: dict[str, AttributeValue] = {
            "db.system.name": "flo",
            "db.operation.name": operation,
        }
        if namespace is None:
            return self._tracer.start_span(operation, kind=self._kind, attributes=attributes)
        attributes["db.namespace"] = namespace
        name = f"{operation} {namespace}"
        return self._tracer.start_span(name, kind=self._kind, attributes=attributes)

    def end(self, span: "Span", event: CallFinished, peer: Endpoint | None) -> None:
        """Ends the span. `peer` is the node of the latest attempt."""
        if span.is_recording():
            attributes: dict[str, AttributeValue] = {"flo.attempts": event.attempts}
            if peer is not None:
                attributes["server.address"] = peer.host
                attributes["server.port"] = peer.port
            if event.partition is not None:
                attributes["flo.partition"] = event.partition
            error = event.error
            if error is not None:
                attributes["error.type"] = (
                    error.code if isinstance(error, FloError) else type(error).__name__
                )
                if isinstance(error, ServerError):
                    attributes["db.response.status_code"] = error.status_code.name
                span.set_status(self._failed)
            span.set_attributes(attributes)
        span.end()

    def headers(self) -> dict[str, str]:
        """The current trace, as the program's propagators write it."""
        from opentelemetry.propagate import inject

        carrier: dict[str, str] = {}
        inject(carrier)
        return carrier

    @contextmanager
    def work(
        self, name: str, attributes: Mapping[str, str | int], headers: Mapping[str, str] | None
    ) -> Iterator["Span"]:
        """A current span around a program's code: in the trace that `headers` name, which may be
        none, or without them a child of the current span."""
        from opentelemetry import context, propagate, trace

        parent, kind = context.get_current(), trace.SpanKind.INTERNAL
        if headers is not None:
            parent, kind = propagate.extract(headers, context.Context()), trace.SpanKind.CONSUMER
        span = self._tracer.start_span(name, parent, kind, attributes)
        token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield span
        finally:
            context.detach(token)
            span.end()

    def fail(self, span: "Span", error: BaseException) -> None:
        if span.is_recording():
            span.record_exception(error)
            span.set_attribute("error.type", type(error).__name__)
            span.set_status(self._failed)


def find_tracer(wanted: bool | None) -> CallTracer | None:
    """Returns the tracer to use. With None, there is one if the program has already set up
    OpenTelemetry.

    Raises ValidationError if tracing is requested and the library is not installed.
    """
    if wanted is False:
        return None
    # A program that has not imported the library cannot have set it up, so do not spend time on the
    # import.
    if wanted is None and _API not in sys.modules:
        return None
    try:
        from opentelemetry import trace
    except ImportError as error:
        if wanted is None:
            return None
        raise ValidationError(
            "tracing=True needs OpenTelemetry: install opentelemetry-api"
        ) from error
    provider = trace.get_tracer_provider()
    if wanted is None and isinstance(
        provider, trace.ProxyTracerProvider | trace.NoOpTracerProvider
    ):
        return None
    return CallTracer(trace.get_tracer("flo", __version__))
