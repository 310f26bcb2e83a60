"""The deliveries of workers whose work comes back when their connection ends, or soon after."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

from flo.wire.messages.group import GroupAck, GroupNack, GroupSettle, RecordOutcomeReport
from flo.wire.messages.outcomes import ACK_MESSAGE, ACK_RECORD, DeliveryOutcome
from flo.wire.messages.queue import MessageOutcomeReport, QueueAck, QueueNack, QueueSettle
from flo.wire.messages.run import KvCommitIf
from flo.wire.messages.stream import StreamId

if TYPE_CHECKING:
    from collections.abc import Iterable

    from flo.wire.messages.core import Body
    from flo.wire.messages.deliveries import Settle

HELD_MAX = 8_192
"""Above so many deliveries, no response of the connection adds to them: their leases end by
themselves. With a whole response more, they still fit into one report."""

EXPIRY_MS = 30_000
"""How long leases last after the connection if the client has never renewed them."""

_Place = TypeVar("_Place")
_Id = TypeVar("_Id")


class UnsettledDeliveries:
    """What was given over a connection and not settled over it since, with the tokens.

    A report that took another way leaves its deliveries here. That does no harm: the token says
    which delivery is meant, and one that is over does not come back.
    """

    __slots__ = ("_expires", "_messages", "_records", "_size")

    def __init__(self, *, expires: bool = False) -> None:
        """With `expires`, a renewed lease counts as settled, and the rest comes back after
        `EXPIRY_MS`."""
        self._expires = expires
        self._messages: dict[tuple[bytes, bytes], dict[int, int]] = {}
        self._records: dict[tuple[bytes, bytes, bytes], dict[StreamId, int]] = {}
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def add(self, given: Settle) -> None:
        """Remembers the deliveries that a report names. Runs are left to their leases."""
        if self._size >= HELD_MAX:
            return
        if isinstance(given, QueueSettle):
            queue = (given.namespace, given.queue)
            for message in given.items:
                self._size += _note(self._messages, queue, message.sequence, message.token)
        elif isinstance(given, GroupSettle):
            group = (given.namespace, given.stream, given.group)
            for record in given.items:
                self._size += _note(self._records, group, record.id, record.token)

    def settled(self, request: Body) -> None:
        """Forgets the deliveries that a request reports, unless it only extends their leases and
        these do not expire."""
        if isinstance(request, QueueSettle):
            ended = (item.sequence for item in request.items if self._is_end(item.outcome))
            self._size -= _forget(self._messages, (request.namespace, request.queue), ended)
        elif isinstance(request, (QueueAck, QueueNack)):
            queue = (request.namespace, request.queue)
            self._size -= _forget(self._messages, queue, request.sequences)
        elif isinstance(request, GroupSettle):
            done = (item.id for item in request.items if self._is_end(item.outcome))
            group = (request.namespace, request.stream, request.group)
            self._size -= _forget(self._records, group, done)
        elif isinstance(request, (GroupAck, GroupNack)):
            group = (request.namespace, request.stream, request.group)
            self._size -= _forget(self._records, group, request.ids)
        elif isinstance(request, KvCommitIf):
            for condition in request.conditions:
                with suppress(TypeError, ValueError):  # Its fields are checked later.
                    self._committed(request.namespace, condition)

    def _committed(self, namespace: bytes, condition: tuple[Any, ...]) -> None:
        kind, *fields = condition
        if kind == ACK_MESSAGE:
            queue, sequence, _ = fields
            self._size -= _forget(self._messages, (namespace, queue), [sequence])
        elif kind == ACK_RECORD:
            stream, name, _, ms, sequence, _ = fields
            group = (namespace, stream, name)
            self._size -= _forget(self._records, group, [StreamId(ms, sequence)])

    def reports(self) -> list[Settle]:
        """Reports that bring everything back, one for each queue and group."""
        outcome, ms = (
            (DeliveryOutcome.HELD, EXPIRY_MS) if self._expires else (DeliveryOutcome.BACK, None)
        )
        found: list[Settle] = []
        for (namespace, queue), messages in self._messages.items():
            items = tuple(MessageOutcomeReport(*each, outcome, ms) for each in messages.items())
            found.append(QueueSettle(namespace, queue, items))
        for (namespace, stream, group), records in self._records.items():
            back = tuple(RecordOutcomeReport(*each, outcome, ms) for each in records.items())
            found.append(GroupSettle(namespace, stream, group, b"", back))
        return found

    def _is_end(self, outcome: DeliveryOutcome) -> bool:
        return self._expires or outcome is not DeliveryOutcome.HELD


def _note(places: dict[_Place, dict[_Id, int]], place: _Place, each: _Id, token: int) -> bool:
    """Remembers one delivery; true if it is one more."""
    tokens = places.setdefault(place, {})
    is_new = each not in tokens
    tokens[each] = token
    return is_new


def _forget(places: dict[_Place, dict[_Id, int]], place: _Place, ended: Iterable[_Id]) -> int:
    """Forgets deliveries, and returns how many there were."""
    tokens = places.get(place)
    if tokens is None:
        return 0
    count = sum(tokens.pop(each, None) is not None for each in ended)
    if not tokens:
        del places[place]
    return count
