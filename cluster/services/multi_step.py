"""Serves a request with several others, each of which depends on the responses before it.

A *script* is a generator. It yields requests, is sent their responses, and returns the client's.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from flo.wire.errors import ProtocolError
from flo.wire.messages.core import CallContext
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.relay import BlockingRequest, SubrequestRunner
    from flo.wire.messages.core import Body

_T = TypeVar("_T")
Script: TypeAlias = Generator[Any, Any, _T]


def refusing(refusal: Refusal) -> ProtocolError:
    """A script raises this to answer with a refusal."""
    return ProtocolError(refusal, closes=False)


def ask(body: Body) -> Script[Any]:
    """The result of a request. Its refusal is the client's response."""
    answer = yield body
    if isinstance(answer, Refusal):
        raise refusing(answer)
    return answer


class MultiStepExecution:
    """Runs one script, within the time of the client's request."""

    def __init__(
        self, relay: SubrequestRunner, asked: ClientRequest, timeout_s: float, done: DoneCallback
    ) -> None:
        self.relay = relay
        self.asked = asked
        self.uses_session = False
        """The next request is sent in the client's session, so a repetition has no effect."""
        context = asked.context
        if context is not None and context.deadline_ms is not None:
            timeout_s = context.deadline_ms / 1000
        self._deadline = relay.clock.monotonic() + timeout_s
        self._done = done
        self._script: Script[Answer] | None = None
        self._blocked: BlockingRequest | None = None
        self._answers: list[Answer | None] = [None]
        self._is_running = False
        self.is_stopped = False
        """It shall not wait any more."""

    @property
    def left_ms(self) -> int:
        return max(1, int((self._deadline - self.relay.clock.monotonic()) * 1000))

    @property
    def has_ended(self) -> bool:
        return self._script is None

    def begin(self, script: Script[Answer]) -> None:
        self._script = script
        self._run()

    def stop_waiting(self) -> None:
        self.is_stopped = True
        if self._blocked is not None:
            self._blocked.stop_waiting()

    def cancel(self) -> None:
        self._script = None
        if self._blocked is not None:
            self._blocked.cancel()

    def _hear(self, answer: Answer) -> None:
        self._blocked = None
        self._answers.append(answer)
        if not self._is_running:
            self._run()

    def _run(self) -> None:
        """A loop, as answers that come at once would otherwise nest without a limit."""
        self._is_running = True
        while self._answers:
            body = self._advance(self._answers.pop())
            caller = self.asked.caller if body is not None else None
            refusal = None if caller is None else caller.refuse_anew(self.asked.body)
            if refusal is not None:
                self._answers.append(refusal)
            elif body is not None:
                blocked = self.relay.send(body, self._context(), self._hear)
                self._blocked = None if self._answers else blocked
        self._is_running = False

    def _advance(self, answer: Answer | None) -> Body | None:
        script = self._script
        if script is None:
            return None
        last: Answer
        try:
            body: Body = script.send(answer)
        except StopIteration as stop:
            last = stop.value
        except ProtocolError as error:
            last = error.refusal
        else:
            return body
        self._script = None
        self._done(last)
        return None

    def _context(self) -> CallContext:
        given, uses_session, self.uses_session = self.asked.context, self.uses_session, False
        context = given if given is not None and uses_session else CallContext()
        from_handler = given is not None and given.from_handler
        return context._replace(deadline_ms=self.left_ms, from_handler=from_handler)
