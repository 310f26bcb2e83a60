"""Takes the keyspace events of this node's partitions to the subscribers of all nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.messages.redis import DATABASES

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.primitives.kv.notifier import Batch
    from cluster.routing.broadcast import QueryBroadcaster

NOTIFY: Final = 3
"""The question `(NOTIFY, namespace, numbers of the database, flags, packed events)`. The other
questions are in `protocols/resp/subscriptions.py`."""


class KeyspaceEventPublisher:
    def __init__(
        self, broadcast: QueryBroadcaster, redis_databases: tuple[tuple[int, str], ...]
    ) -> None:
        self._broadcast = broadcast
        self._numbers: dict[bytes, tuple[int, ...]] = {}
        named = {number: name.encode() for number, name in redis_databases}
        for number, usual in enumerate(DATABASES):
            namespace = named.get(number, usual)
            self._numbers[namespace] = (*self._numbers.get(namespace, ()), number)

    def connect(self, partition: Partition) -> None:
        partition.replica.notifier.served = frozenset(self._numbers)
        partition.on_events = self._send

    def _send(self, batches: list[Batch], lost: int) -> None:
        self._broadcast.dropped["backlog"] += lost
        for namespace, flags, count, packed in batches:
            self._broadcast.ask((NOTIFY, namespace, self._numbers[namespace], flags, packed), count)
