"""Takes back what was delivered to a client that is gone.

A dequeue, group read or take leases messages or runs before its response is written. If the client
never gets the response, nobody works on them, and they would wait for the end of their leases.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Protocol

from cluster.gate.counts import OWN
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.protocols.unsettled_deliveries import UnsettledDeliveries
from cluster.routing.node_sessions import has_exclusive_session
from cluster.services.relay import ignore
from flo.wire.messages.deliveries import report
from flo.wire.messages.group import GroupSettle
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.releases import lacks_session, release_context

if TYPE_CHECKING:
    from cluster.primitives.operation import Answer
    from cluster.protocols.runner import RequestRunner
    from flo.wire.messages.core import Body, CallContext
    from flo.wire.messages.deliveries import Settle

_PROTOCOL_LIMITS = ProtocolLimits(protocol=OWN)


def is_repeatable(client_request: ClientRequest) -> bool:
    """Whether the client gets the same response when it repeats the request, so that what this one
    delivers must not go to somebody else. After a request that blocks, the client only repeats it
    to release that."""
    context = client_request.context
    if context is None or not context.session or context.sequence is None:
        return False
    return not getattr(client_request.body, "wait_ms", 0)


def give_back(
    router: RequestRunner, request: Body, answer: Answer, context: CallContext | None = None
) -> bool:
    """Returns what `answer` delivers, without counting the deliveries; false if that is nothing."""
    unseen = report(request, answer, DeliveryOutcome.UNSEEN)
    if unseen is None:
        return False
    _settle(router, unseen, context)
    return True


def _settle(router: RequestRunner, outcomes: Settle, take: CallContext | None = None) -> None:
    if isinstance(outcomes, GroupSettle):
        # With its name, a consumer that is gone would renew its lease on an exclusive group.
        outcomes = outcomes._replace(consumer=b"")
    # If it fails, the leases end by themselves.
    if has_exclusive_session(take):
        client_request = ClientRequest(outcomes, release_context(take, outcomes), _PROTOCOL_LIMITS)
        router.run(client_request, partial(_check_session, router, outcomes))
    else:
        router.run(ClientRequest(outcomes, None, _PROTOCOL_LIMITS), ignore)


def _check_session(router: RequestRunner, outcomes: Settle, answer: Answer) -> None:
    if lacks_session(answer):
        _settle(router, outcomes)


class ResponseSlot(Protocol):
    """The place of a response among those of its client."""

    @property
    def is_next(self) -> bool:
        """Whether it is written with the next ones: no earlier response is missing."""
        ...


class _UnconfirmedDelivery:
    """A response with deliveries that the client may not have."""

    __slots__ = ("context", "end", "is_heard", "place", "unseen")

    def __init__(
        self, place: ResponseSlot, unseen: Settle, context: CallContext | None, *, is_heard: bool
    ) -> None:
        self.context = context
        self.place = place
        self.unseen = unseen
        self.end = 0
        """The position after it in all bytes written to the client; 0 until it is written."""
        self.is_heard = is_heard
        """False if the client may have been gone before the response was written: something must
        arrive from it afterwards."""


class DeliveryReceiptTracker:
    """The deliveries of one connection, until the client has them, or longer if it asked for that.

    The client has a response when the kernel has taken all its bytes, and the client has shown that
    it is there.
    """

    __slots__ = ("_router", "held", "unsure")

    def __init__(self, router: RequestRunner) -> None:
        self._router = router
        self.unsure: list[_UnconfirmedDelivery] = []
        """Answers that the client may lack."""
        self.held: dict[bool, UnsettledDeliveries] = {}
        """What comes back when the connection ends, or (True) soon after; tell them of the client's
        requests."""

    @property
    def awaits_sign(self) -> bool:
        """Whether the client must send something to show that it has a response."""
        return any(not each.is_heard for each in self.unsure)

    def add(
        self,
        place: ResponseSlot,
        body: Body,
        answer: Answer,
        context: CallContext | None,
        *,
        is_heard: bool,
    ) -> None:
        """Notes a response that is about to be written."""
        unseen = report(body, answer, DeliveryOutcome.UNSEEN)
        if unseen is None:
            return
        self.unsure.append(_UnconfirmedDelivery(place, unseen, context, is_heard=is_heard))
        if context is not None and (context.returns or context.expires):
            expires = not context.returns
            if expires not in self.held:
                self.held[expires] = UnsettledDeliveries(expires=expires)
            self.held[expires].add(unseen)

    def written(self, position: int) -> None:
        """All responses that are next were written, up to this position."""
        for each in self.unsure:
            if not each.end and each.place.is_next:
                each.end = position

    def sent(self, position: int) -> None:
        """The kernel has taken all bytes up to this position."""
        if self.unsure:
            self.unsure = [
                each for each in self.unsure if not (each.is_heard and 0 < each.end <= position)
            ]

    def heard(self) -> None:
        """Something arrived from the client."""
        for each in self.unsure:
            each.is_heard = True

    def lost(self, *, is_stopping: bool) -> None:
        """The connection has ended. If that is because the node stops, its client may continue with
        what it holds."""
        unsure, self.unsure = self.unsure, []
        held, self.held = self.held.values(), {}
        for each in unsure:
            _settle(self._router, each.unseen, each.context)
            for some in held:
                some.settled(each.unseen)
        if not is_stopping:
            for back in chain.from_iterable(some.reports() for some in held):
                _settle(self._router, back)
