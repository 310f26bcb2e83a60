"""Delivers the posts of the partitions that this node leads, as a client would.

A row goes only when its target has said that it has the post, and a target skips what it has. So
the outbox relay needs no state that lasts: that of a new leader begins with the first row.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.runs.posts import read_batch, read_targets
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.partition import Partition
    from cluster.primitives.view import Result
    from cluster.state.store import ReadTransaction
    from cluster.util.clock import Clock

_AGAIN_S: Final = 0.1
"""The pause after a refusal, and between two removals of delivered rows."""


class CommandDispatcher(Protocol):
    """The part of the dispatcher that the outbox relay uses."""

    def write(
        self,
        partition: int,
        code: int,
        args: tuple[object, ...],
        context: None,
        done: Callable[[Result | Refusal], None],
    ) -> object: ...


class _RelayRoute:
    """The way from one partition to another; one delivery is in progress at a time."""

    def __init__(self, source: int, target: int) -> None:
        self.source = source
        self.target = target
        self.arrived = 0
        """The number of the last post that the target is known to have."""
        self.removed = 0
        self.is_delivering = False
        self.is_removing = False
        self.is_refused = False


class OutboxRelay:
    def __init__(
        self,
        partitions: Mapping[int, Partition],
        writer: CommandDispatcher,
        clock: Clock,
        bytes_max: int,
    ) -> None:
        """`bytes_max`: what a log entry holds."""
        self._bytes_max = bytes_max
        self._partitions = partitions
        self._writer = writer
        self._clock = clock
        self._routes: dict[int, dict[int, _RelayRoute]] = {}
        """By source and target, for the partitions that may have rows."""
        self._round_at = 0.0

    def deliver_from(self, source: int) -> None:
        """Delivers what is new. Call it when a partition has a new row or a new leader."""
        partition = self._partitions.get(source)
        if partition is not None and partition.is_changing:
            self._routes.setdefault(source, {})  # So `tick` looks again.
            return
        targets = None
        if partition is not None and partition.group.is_leader:
            targets = partition.read_applied(read_targets)
        if not targets:
            self._routes.pop(source, None)
            return
        routes = self._routes.setdefault(source, {})
        for target in targets:
            if target not in routes:
                routes[target] = _RelayRoute(source, target)
            self._deliver(routes[target])

    def tick(self) -> None:
        """Repeats refused deliveries, and removes the rows of those that have arrived."""
        if not self._routes or self._clock.monotonic() < self._round_at:
            return
        self._round_at = self._clock.monotonic() + _AGAIN_S
        for source, routes in list(self._routes.items()):
            for route in list(routes.values()):
                route.is_refused = False
                self._remove(route)
            self.deliver_from(source)

    def _deliver(self, route: _RelayRoute) -> None:
        partition = self._partitions.get(route.source)
        if partition is None or not partition.group.is_leader:
            return
        if route.is_delivering or route.is_refused:
            return
        args = partition.read_applied(partial(_next_delivery, route, self._bytes_max))
        if args:
            route.is_delivering = True
            self._writer.write(route.target, DELIVER, args, None, partial(self._answered, route))

    def _answered(self, route: _RelayRoute, outcome: Result | Refusal) -> None:
        route.is_delivering = False
        if isinstance(outcome, Refusal) or outcome[0] != 0:
            route.is_refused = True
        elif self._routes.get(route.source, {}).get(route.target) is route:
            route.arrived = cast(int, outcome[1])
            self._deliver(route)

    def _remove(self, route: _RelayRoute) -> None:
        if route.arrived > route.removed and not route.is_removing:
            route.is_removing = True
            done = partial(_removed, route, route.arrived)
            self._writer.write(route.source, DELIVERED, (route.target, route.arrived), None, done)


def _next_delivery(route: _RelayRoute, bytes_max: int, txn: ReadTransaction) -> tuple[object, ...]:
    numbers, posts = read_batch(txn, route.target, route.arrived, bytes_max)
    return (route.source, numbers, posts) if posts else ()


def _removed(route: _RelayRoute, last: int, outcome: Result | Refusal) -> None:
    route.is_removing = False
    if not isinstance(outcome, Refusal) and outcome[0] == 0 and outcome[1]:
        route.removed = last
