"""The unanswered requests of a node's Redis clients. Those of clients that have given up are
withdrawn, since a client that times out sends its command again on a new connection."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.handler import ReceivedRequest
from flo.wire.messages.redis import RedisRead

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client
    from cluster.routing.calls import Call
    from cluster.routing.dispatch import Dispatcher

HOLD_UP_S = 1.0
"""Longer work is reported."""
CHECK_EVERY_S: Final = 0.1
_OPEN_CHECKS: Final = 2
"""A connection that was open at so many checks has not closed at once. The clock cannot tell that:
the node may have paused between reading a command and reading the end."""
_REPEAT_CHECKS: Final = 5


class PendingRequest(ReceivedRequest):
    """A request that does not block. `attach` completes it."""

    __slots__ = ("checks", "client", "commands", "dispatcher", "group", "is_abandoned", "partition")

    def attach(self, client: Client, commands: list[Words]) -> None:
        self.client = client
        self.commands = commands
        self.group: RequestBatch | None = None
        self.dispatcher: Dispatcher | None = None
        self.partition = 0
        """These two stay while it is between two groups."""
        self.checks = 0
        self.is_abandoned = False
        client.requests.append(self)


class RequestBatch:
    """The requests that share one call."""

    __slots__ = ("asks", "call", "callbacks", "held_since", "is_reported", "is_withdrawn", "owner")

    def __init__(
        self, owner: InFlightRequests, client_request: ClientRequest, done: DoneCallback
    ) -> None:
        self.owner = owner
        self.asks = [client_request]
        self.callbacks = [done]
        self.call: Call | None = None
        self.is_withdrawn = False
        self.held_since: float | None = None
        """When the leader first named it as its long work."""
        self.is_reported = False

    def withdraw(self) -> None:
        if self.call is not None:
            self.is_withdrawn = True
            self.owner.dispatcher.withdraw(self.call)


class SlowCommand:
    """A command that has been the long work of its partition for at least so many seconds."""

    def __init__(
        self, client: Client, words: Words, partition: int, seconds: float, *, is_new: bool
    ) -> None:
        self.client = client
        self.words = words
        self.partition = partition
        self.seconds = seconds
        self.is_new = is_new


class InFlightRequests:
    def __init__(self, dispatcher: Dispatcher) -> None:
        self.dispatcher = dispatcher
        self.on_hold_up: Callable[[SlowCommand, float], None] | None = None
        """Called with the time, twice a second while it lasts."""
        self._groups: dict[Call, RequestBatch] = {}
        self._check_at = 0.0
        dispatcher.on_tick.append(self._tick)
        dispatcher.deadline_extension.on_cause = self._note_cause

    def add(self, group: RequestBatch, call: Call) -> None:
        group.call = call
        self._groups[call] = group
        for client_request in group.asks:
            if isinstance(client_request, PendingRequest):
                client_request.group, client_request.dispatcher, client_request.partition = (
                    group,
                    self.dispatcher,
                    call.partition,
                )

    def remove(self, group: RequestBatch) -> None:
        if group.call is not None:
            del self._groups[group.call]
            group.call = None
            for client_request in group.asks:
                if isinstance(client_request, PendingRequest):
                    client_request.group = None

    def _tick(self, now: float) -> None:
        if now < self._check_at:
            return
        self._check_at = now + CHECK_EVERY_S
        for group in list(self._groups.values()):
            for client_request in group.asks:
                if isinstance(client_request, PendingRequest) and client_request.group is group:
                    _check(client_request, group)

    def _note_cause(self, call: Call, position: int, now: float) -> None:
        """The command at `position` in the call is the long work of its partition."""
        group = self._groups.get(call)
        if group is None:
            return
        client_request = group.asks[min(position, len(group.asks) - 1)]
        if group.held_since is None:
            group.held_since = now
        seconds = now - group.held_since
        if (
            seconds < HOLD_UP_S
            or self.on_hold_up is None
            or not isinstance(client_request, PendingRequest)
        ):
            return
        words = client_request.commands[min(position, len(client_request.commands) - 1)]
        is_new, group.is_reported = not group.is_reported, True
        self.on_hold_up(
            SlowCommand(client_request.client, words, call.partition, seconds, is_new=is_new), now
        )


def _check(request: PendingRequest, group: RequestBatch) -> None:
    client = request.client
    if not client.has_closed and client.link.is_gone:  # Its end is behind unread commands.
        note_close(client, is_lost=False, has_more=True)
    request.checks += 1
    if request.is_abandoned and not request.checks % _REPEAT_CHECKS:
        group.withdraw()  # The call may have a new leader, or have become a long read.


def note_close(client: Client, *, is_lost: bool, has_more: bool) -> None:
    """Withdraws what the client has given up; see `SerialHandler.note_close`."""
    requests = list(client.requests)
    has_waited = not client.has_closed and any(each.checks >= _OPEN_CHECKS for each in requests)
    if requests and not client.has_closed:
        client.last_address = client.link.address("peername")
    client.has_closed = True
    if has_waited and any(_is_behind_long_work(each) for each in requests):
        client.has_given_up = True
        if not is_lost:
            client.link.close()
    for request in requests:
        if type(request.body) is RedisRead:
            is_abandoned = client.has_given_up or is_lost or (has_waited and not has_more)
        else:  # Of a write to several partitions, the other parts may have run.
            is_abandoned = client.has_given_up and len(requests) == 1
        if is_abandoned:
            request.is_abandoned = True
            if request.group is not None:
                request.group.withdraw()


def _is_behind_long_work(request: PendingRequest) -> bool:
    dispatcher, since = request.dispatcher, request.client.heard_at
    if dispatcher is None:
        return False
    return dispatcher.deadline_extension.has_delayed(request.partition, since, dispatcher.now())
