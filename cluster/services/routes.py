"""What the router knows about a type of request, and how it counts the responses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.gate.permissions import AUDITED
from cluster.primitives.operation import to_answer
from cluster.primitives.table import REQUESTS
from cluster.services.later_fields import MAY_HAVE_LATER_FIELDS
from flo.wire.routing import partition_of
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.counts import OperationStats
    from cluster.primitives.operation import Answer, DoneCallback, Operation
    from cluster.routing.calls import Outcome

NAMES_MAX: Final = 16_384
_NAME_BYTES_MAX: Final = 128
"""Limits on the names whose partitions a node remembers; they take at most 4 MiB."""


class Route:
    """One type of request through one protocol."""

    __slots__ = ("is_audited", "may_have_later_fields", "operation", "tally")

    def __init__(self, request: type, tally: OperationStats) -> None:
        self.tally = tally
        self.is_audited = request in AUDITED
        self.may_have_later_fields = request in MAY_HAVE_LATER_FIELDS
        self.operation: Operation | None = REQUESTS.get(request)
        """None unless the request is one call of one partition."""


class PartitionLookupCache:
    """The partitions of recent keys, queues and streams. Few names get most requests, and a look-up
    is much cheaper than the hash."""

    __slots__ = ("_partition_count", "known")

    def __init__(self, partition_count: int) -> None:
        self._partition_count = partition_count
        self.known: dict[bytes, int] = {}

    def partition_of(self, namespace: bytes, name: bytes) -> int:
        joined = namespace + b"\x00" + name
        partition = self.known.get(joined)
        if partition is None:
            partition = partition_of(namespace, name, self._partition_count)
            if len(joined) <= _NAME_BYTES_MAX:
                if len(self.known) >= NAMES_MAX:
                    self.known.clear()
                self.known[joined] = partition
        return partition


class ResponseBuilder:
    """Makes the client's response of the outcome of a call, and counts it."""

    __slots__ = ("began", "done", "operation", "tally")

    def __init__(
        self, operation: Operation, done: DoneCallback, tally: OperationStats, began: float
    ) -> None:
        self.operation = operation
        self.done = done
        self.tally = tally
        self.began = began

    def __call__(self, outcome: Outcome) -> None:
        answer = outcome if isinstance(outcome, Refusal) else to_answer(self.operation, outcome)
        tally = self.tally
        if isinstance(answer, Refusal) or not self.began:
            tally.count(answer, self.began)
        else:
            # As in `OperationStats.count`: one call less for each request.
            tally.prompt += 1
            if tally.prompt >= tally.next_timed:
                tally.time(self.began)
        self.done(answer)


class ResponseStatsRecorder:
    """Counts the response to a request that is not one call."""

    __slots__ = ("began", "done", "tally")

    def __init__(self, done: DoneCallback, tally: OperationStats, began: float) -> None:
        self.done = done
        self.tally = tally
        self.began = began

    def __call__(self, answer: Answer) -> None:
        self.tally.count(answer, self.began)
        self.done(answer)
