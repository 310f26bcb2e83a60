"""Delivers the outbox messages (posts) of the partitions that this node leads to their target
partitions, as a client would.

An outbox row is deleted only after its target has acknowledged it, and a target skips duplicates.
So the relay needs no durable state: a new leader begins with the first row.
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
"""Interval for retrying refused deliveries, and for deleting delivered outbox rows."""


class CommandDispatcher(Protocol):
    """The interface through which `OutboxRelay` sends a write command to a partition's leader."""

    def write(
        self,
        partition: int,
        code: int,
        args: tuple[object, ...],
        context: None,
        done: Callable[[Result | Refusal], None],
    ) -> object: ...


class _RelayRoute:
    """The progress of outbox delivery from one partition to another; one delivery is in progress at
    a time."""

    def __init__(self, source: int, target: int) -> None:
        self.source = source
        self.target = target
        self.arrived = 0
        """The number of the last outbox message that the target has acknowledged."""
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
        """`bytes_max` limits a batch of outbox messages sent to another partition, which must fit
        in one log entry."""
        self._bytes_max = bytes_max
        self._partitions = partitions
        self._writer = writer
        self._clock = clock
        self._routes: dict[int, dict[int, _RelayRoute]] = {}
        """Delivery progress by source and target, for the partitions that may have outbox rows."""
        self._round_at = 0.0

    def deliver_from(self, source: int) -> None:
        """Delivers the pending outbox rows of partition `source`. Call it after a new row or a
        change of leader."""
        partition = self._partitions.get(source)
        if partition is not None and partition.is_changing:
            self._routes.setdefault(source, {})  # So `tick` checks again.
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
        """Retries refused deliveries, and deletes acknowledged outbox rows."""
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
