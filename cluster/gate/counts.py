"""Counts the requests of clients, in plain numbers that a scrape reads.

Durations are taken from the system's clock, also in the simulation: nothing depends on them.
"""

from __future__ import annotations

from bisect import bisect_left
from time import monotonic
from typing import Final

from cluster.gate.refusals import is_over_limit, needs_upgrade
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import FROZEN_STATUS, Ran, Reason, Refusal, Status

BOUNDS_S: Final[tuple[float, ...]] = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025),
    *(0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0),
)
"""The upper bounds of all histograms. Nodes add up each other's buckets, so they never change."""
OWN: Final = "node"
"""The protocol of requests that a node makes for itself."""
RESP: Final = "resp"
PROTOCOLS: Final = ("flo", RESP, "http", "websocket")
REASONS: Final = ("overload", "disk", "no_leader", "level", "frozen", "limit")
NOT_TIMED: Final = 0.0
"""In place of the start of a request that may block."""

_ALL_TIMED: Final = 200
_STRIDE: Final = 17
"""In each second, the first `_ALL_TIMED` answers of an operation are timed, then one of `_STRIDE`.
It is a prime, so that the place in a pipeline varies."""
_ANSWERS: Final = frozenset((Status.NOT_FOUND, Status.CONFLICT, Status.GROUP_LOCKED))
"""Refusals that tell a client about its data, as "no such key" does. They are no failures."""


class Histogram:
    """Durations. The last bucket has those above all bounds."""

    __slots__ = ("buckets", "seconds")

    def __init__(self) -> None:
        self.buckets = [0] * (len(BOUNDS_S) + 1)
        self.seconds = 0.0

    def add(self, seconds: float, times: int = 1) -> None:
        self.buckets[bisect_left(BOUNDS_S, seconds)] += times
        self.seconds += seconds * times


class OperationStats:
    """The requests for one operation through one protocol."""

    __slots__ = (
        "_all_timed_until",
        "_reasons",
        "_second_ends",
        "_timed",
        "durations",
        "is_work",
        "next_timed",
        "prompt",
        "refused",
        "unknown",
        "waited",
    )

    def __init__(self, reasons: dict[str, int], *, is_work: bool) -> None:
        self.prompt = 0
        self.waited = 0
        """Successes of requests that could not block, and of those that could."""
        self.refused = 0
        self.unknown = 0
        self.durations = Histogram()
        self.is_work = is_work
        """False for pings and questions about the cluster."""
        self.next_timed = 1
        """When `prompt` reaches it, `time` must be called."""
        self._reasons = reasons
        self._timed = 0
        self._second_ends = 0.0
        self._all_timed_until = 0

    def count(self, answer: object, began: float) -> None:
        """Counts the response to a request; `began` is by `time.monotonic`, or `NOT_TIMED`."""
        if isinstance(answer, Refusal) and answer.status not in _ANSWERS:
            self._count_failure(answer, began)
        elif began == NOT_TIMED:
            self.waited += 1
        else:
            self.prompt += 1
            if self.prompt >= self.next_timed:
                self.time(began)

    def time(self, began: float) -> None:
        """Lets the duration of this success stand for all since the last one that was timed."""
        now = monotonic()
        self.durations.add(now - began, self.prompt - self._timed)
        self._timed = self.prompt
        if now >= self._second_ends:
            self._second_ends = now + 1.0
            self._all_timed_until = self.prompt + _ALL_TIMED
        self.next_timed = self.prompt + (1 if self.prompt < self._all_timed_until else _STRIDE)

    def _count_failure(self, refusal: Refusal, began: float) -> None:
        if began != NOT_TIMED:
            self.durations.add(monotonic() - began)
        if refusal.ran != Ran.NO:
            self.unknown += 1
            return
        self.refused += 1
        reason = _reason_of(refusal)
        if reason:
            self._reasons[reason] += 1


def _reason_of(refusal: Refusal) -> str:
    """One of `REASONS`; empty if the request itself was wrong."""
    if is_over_limit(refusal):
        return "limit"
    if refusal.status == Status.OVERLOADED:
        return "overload"
    if refusal.reason == Reason.WRITES_STOPPED:
        return "frozen" if refusal.status == FROZEN_STATUS else "disk"
    if refusal.reason == Reason.LEADER_UNKNOWN:
        return "no_leader"
    return "level" if needs_upgrade(refusal) else ""


class RequestStats:
    """The tallies of one node."""

    def __init__(self) -> None:
        self.tallies: dict[tuple[str, str], OperationStats] = {}
        """By protocol and operation."""
        self.reasons = dict.fromkeys(REASONS, 0)
        """Requests that the cluster could not take, by why."""
        self._unseen = OperationStats(dict.fromkeys(REASONS, 0), is_work=False)

    def tally(self, protocol: str, operation: str, *, is_work: bool = True) -> OperationStats:
        """`operation` must come from a fixed table, never from a client."""
        found = self.tallies.get((protocol, operation))
        if found is None:
            found = self.tallies[protocol, operation] = OperationStats(
                self.reasons, is_work=is_work
            )
        return found

    def of_request(self, protocol: str, request: type) -> OperationStats:
        """The tally for the router. A RESP handler counts commands itself, as a request carries any
        number of them, or a part of one."""
        operation = OP_OF_REQUEST.get(request)
        if protocol in (OWN, RESP) or operation is None:
            return self._unseen
        return self.tally(protocol, operation.name, is_work=operation.kind != "node")
