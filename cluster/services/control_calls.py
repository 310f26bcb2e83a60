"""Sends requests to the control partition, which no client can name."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.control.keys import NAMESPACE
from cluster.control.topology import CONTROL
from cluster.primitives.operation import to_answer
from cluster.primitives.table import REQUESTS
from cluster.services.multi_step import ask
from cluster.services.relay import SubrequestRunner
from flo.wire.messages.engine import SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.multi_step import Script


def control_relay(dispatcher: Dispatcher) -> SubrequestRunner:
    """A relay for `SystemKeysRead` and `SystemKeysCommit`."""

    def run(asked: ClientRequest, done: DoneCallback) -> None:
        operation = REQUESTS[type(asked.body)]

        def finished(outcome: Outcome) -> None:
            done(outcome if isinstance(outcome, Refusal) else to_answer(operation, outcome))

        args = operation.arguments(asked.body)
        if operation.effect == "write":
            dispatcher.write(CONTROL, operation.code, args, asked.context, finished)
        else:
            dispatcher.read(CONTROL, operation.code, args, asked.context, finished)

    return SubrequestRunner(run, 1, dispatcher.clock)


def read_row(key: bytes) -> Script[SystemKeyRow | None]:
    page: SystemKeyPage = yield from ask(SystemKeysRead(NAMESPACE, 0, key))
    return page.rows[0] if page.rows and page.rows[0].key == key else None


def read_page(prefix: bytes, after: bytes, limit: int) -> Script[SystemKeyPage]:
    """`after` is a key without the prefix, or empty."""
    request = SystemKeysRead(NAMESPACE, 0, prefix, after and prefix + after, min(limit, ITEMS_MAX))
    page: SystemKeyPage = yield from ask(request)
    return page
