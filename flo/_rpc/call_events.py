"""Reports each call to the program's observer and tracer."""

import asyncio
from collections.abc import Coroutine
from time import monotonic
from typing import Literal

from flo._rpc.call import Call
from flo._rpc.observer import CallFinished, EventReporter
from flo._rpc.tracing import CallTracer, untraced
from flo.exceptions import FloError, NotFoundError
from flo.wire.messages.core import KvGet, Result
from flo.wire.status import Reason


class CallReporter:
    """Only created if there is an observer or tracer, since it makes each call more expensive."""

    def __init__(self, reporter: EventReporter, tracer: CallTracer | None) -> None:
        self._reporter = reporter
        self.tracer = tracer
        # Without an observer, calls may run in other threads than that of the loop.
        self._clock = monotonic if reporter.observer is None else asyncio.get_running_loop().time

    async def watch(self, call: Call, work: Coroutine[None, None, Result]) -> Result:
        """Returns or raises the outcome of `work`."""
        tracer = None if untraced.get() else self.tracer
        span = None if tracer is None else tracer.start(call.operation, call.namespace)
        began = self._clock()
        error: BaseException | None = None
        try:
            return await work
        except BaseException as raised:
            error = None if _is_answer(call, raised) else raised
            raise
        finally:
            duration_ms = (self._clock() - began) * 1000
            event = CallFinished(
                call.operation,
                call.namespace,
                call.partition,
                call.endpoint,
                call.attempts,
                duration_ms,
                _outcome(call, error),
                error,
            )
            if self._reporter.observer is not None:
                self._reporter.report(event)
            if tracer is not None and span is not None:
                peer = None if call.channel is None else call.channel.endpoint
                tracer.end(span, event, peer)


def _is_answer(call: Call, error: BaseException) -> bool:
    """Whether the error is a regular answer: a get returns None for a missing key."""
    return (
        isinstance(call.body, KvGet)
        and isinstance(error, NotFoundError)
        and error.reason is Reason.NOT_FOUND
    )


def _outcome(call: Call, error: BaseException | None) -> Literal["ok", "not_applied", "unknown"]:
    if error is None:
        return "ok"
    if isinstance(error, FloError):
        return error.outcome
    # A request that was sent before the call was cancelled may still run.
    sent = call.channel is not None
    return "unknown" if call.is_write and sent else "not_applied"
