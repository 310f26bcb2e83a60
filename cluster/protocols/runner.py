"""What protocol handlers use of the node behind them. `Router` implements it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from cluster.gate.admission import AdmissionControl
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.services.relay import BlockingRequest


class RequestRunner(Protocol):
    @property
    def admission(self) -> AdmissionControl: ...

    def run(self, client_request: ClientRequest, done: DoneCallback) -> BlockingRequest | None:
        """Runs a request, and calls `done` with its response, possibly before it returns. Returns a
        call that may block for long, so that it can be cancelled."""
        ...
