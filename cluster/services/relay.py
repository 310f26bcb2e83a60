"""Lets a request that consists of others pass these to the router."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from flo.wire.messages.core import CallContext
from flo.wire.routing import slot_of
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.util.clock import Clock
    from flo.wire.messages.core import Body, Result

_PROTOCOL_LIMITS = ProtocolLimits(protocol=OWN)


class BlockingRequest(Protocol):
    """A request that may wait for long."""

    def stop_waiting(self) -> None:
        """Makes it answer soon, as if its time were over."""
        ...

    def cancel(self) -> None:
        """Ends it without a response."""
        ...


class SubrequestRunner:
    def __init__(
        self,
        run: Callable[[ClientRequest, DoneCallback], BlockingRequest | None],
        partition_count: int,
        clock: Clock,
    ) -> None:
        self._run = run
        self.partition_count = partition_count
        self.clock = clock

    def send(
        self, body: Body, context: CallContext | None, done: DoneCallback
    ) -> BlockingRequest | None:
        """Runs a request whose fields are within their limits."""
        return self._run(ClientRequest(body, context, _PROTOCOL_LIMITS), done)

    def slot_of(self, namespace: bytes, name: bytes) -> int:
        return slot_of(namespace, name, self.partition_count)


def without_session(context: CallContext | None) -> CallContext | None:
    """For commands that would be others if the client repeated its request."""
    if context is None:
        return None
    return CallContext(deadline_ms=context.deadline_ms, from_handler=context.from_handler)


def translating(translate: Callable[[Result], Answer], done: DoneCallback) -> DoneCallback:
    """A callback that passes `done` a refusal as it is, and a result translated."""

    def finished(answer: Answer) -> None:
        done(answer if isinstance(answer, Refusal) else translate(answer))

    return finished


def ignore(_answer: Answer) -> None:
    """The callback of a request whose failure does no harm. No client waits for it, so metrics do
    not count it."""
