"""Responses for the workers of flo-js 0.1.0-dev.4, which poll and report at the same time.

That SDK gives the next frame to all open calls of its connection. It drops what arrives together
with that frame, or while no call is open. So a worker is sent one frame for all its open calls:
the response that it can least do without.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.protocols.handler import ReceivedRequest
from cluster.protocols.sent_deliveries import give_back
from flo.wire.messages.deliveries import REPORTS, TAKES, delivers, without_deliveries
from flo.wire.messages.stream import Records
from flo.wire.messages.worker import DRAINING, WorkerHeartbeat, WorkerRegister, WorkerState

if TYPE_CHECKING:
    import asyncio

    from cluster.gate.admission import AdmissionControl
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.protocols.flo_handler import FloHandler
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest

HOLD_S: Final = 0.25
"""How long the response to a report waits for a poll that may be on its way. A worker with a free
slot polls within 100 ms."""
POLL_TIMEOUT_S: Final = 4.9
"""The SDK gives up a call after 5 s, and would drop a later delivery."""
_STREAM_WORKER: Final = 1

# The ranks of calls. Of the open ones, the highest gets its response.
_REPORT: Final = 0
_POLL: Final = 1
_OTHER: Final = 2


class _Call:
    """Implements `BlockingRequest`."""

    def __init__(self, received: ReceivedRequest, done: DoneCallback, at: float) -> None:
        self.received, self.done, self.at = received, done, at
        kind = type(received.body)
        is_report = kind in REPORTS or kind is WorkerHeartbeat
        self.rank = _POLL if kind in TAKES else _REPORT if is_report else _OTHER
        self.is_open = True
        """Whether the worker still waits for it."""
        self.answer: Answer | None = None
        self.blocked: BlockingRequest | None = None

    def stop_waiting(self) -> None:
        blocked, self.blocked = self.blocked, None
        if blocked is not None:
            blocked.stop_waiting()

    def cancel(self) -> None:
        if self.blocked is not None:
            self.blocked.cancel()


class SharedResponseRunner:
    """Runs the requests of one connection at once, and omits or holds their responses after it has
    registered a worker. Implements `RequestRunner`."""

    def __init__(
        self, router: RequestRunner, loop: asyncio.AbstractEventLoop, handler: FloHandler
    ) -> None:
        self._router, self._loop, self._handler = router, loop, handler
        self._is_worker = False
        self._is_concurrent = False
        """Whether it polls while it works. Otherwise no response is held."""
        self._has_work = False
        """Whether it has got a delivery since its last report."""
        self._calls: deque[_Call] = deque()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def admission(self) -> AdmissionControl:
        return self._router.admission

    def run(self, client_request: ClientRequest, done: DoneCallback) -> BlockingRequest | None:
        body = client_request.body
        if isinstance(body, WorkerRegister) and self._handler.is_v1_sdk:
            self._is_worker = True
            self._is_concurrent |= body.kind == _STREAM_WORKER and body.max_concurrency > 1
        if not self._is_worker or not isinstance(client_request, ReceivedRequest):
            return self._router.run(client_request, done)
        call = _Call(client_request, done, self._loop.time())
        if call.rank == _POLL:
            self._is_concurrent |= self._has_work
            for earlier in self._calls:
                # A worker has one poll at a time, so another frame has ended the earlier one.
                earlier.is_open &= earlier.rank != _POLL
        elif type(body) in REPORTS:
            self._has_work = False
        self._calls.append(call)
        blocked = self._router.run(client_request, lambda answer: self._answered(call, answer))
        if call.answer is None:
            call.blocked = blocked
            self._respond()
        return None if blocked is None else call

    def _answered(self, call: _Call, answer: Answer) -> None:
        call.answer, call.blocked = answer, None
        if isinstance(answer, WorkerState) and answer.state == DRAINING:
            call.rank = _OTHER
        self._respond()

    def _respond(self, held: _Call | None = None) -> None:
        """Hands on the responses in the order in which the connection writes them. `held` has
        waited long enough."""
        calls = self._calls
        while calls and (answer := calls[0].answer) is not None:
            call = calls[0]
            is_sent = call.is_open and call.rank == self._highest_rank()
            if is_sent and call.rank == _REPORT and self._is_concurrent and call is not held:
                self._timer = self._timer or self._loop.call_later(HOLD_S, self._respond, call)
                break
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None
            calls.popleft()
            if is_sent:
                for later in calls:
                    later.is_open = False
            else:
                call.received.encode = _omitted
            if call.rank == _POLL:
                answer = self._deliverable(call, answer, is_sent=is_sent)
            call.done(answer)
        highest = self._highest_rank()
        for call in list(calls):
            if not call.is_open or call.rank < highest:
                call.stop_waiting()

    def _highest_rank(self) -> int:
        return max((call.rank for call in self._calls if call.is_open), default=_REPORT)

    def _deliverable(self, poll: _Call, answer: Answer, *, is_sent: bool) -> Answer:
        """Gives back what the worker would drop or misread, and returns the rest."""
        request = poll.received.body
        if not is_sent or self._loop.time() - poll.at > POLL_TIMEOUT_S:
            is_back = give_back(self._router, request, answer)
            return without_deliveries(answer) if is_back else answer
        # An open heartbeat would read the first byte of this count as the order to stop.
        if isinstance(answer, Records) and len(answer.records) % 256 == DRAINING:
            rest, last = Records(answer.records[:-1]), Records(answer.records[-1:])
            answer = rest if give_back(self._router, request, last) else answer
        self._has_work |= delivers(answer)
        return answer


def _omitted(_answer: Answer) -> bytes:
    return b""
