"""Builds histories of deliveries call by call."""

import pytest

from bench.chaos.histories.deliveries import (
    NEVER_ANSWERED,
    Added,
    DeliveryCheckCounts,
    DeliveryLog,
    Returned,
    Taken,
    judge_deliveries,
)
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome

OK, UNKNOWN, FAILED = OpOutcome.OK, OpOutcome.UNKNOWN, OpOutcome.FAILED
LEASE_S = 10.0


class Script:
    """Calls of one second each; messages are called by one letter, "a" at place 1."""

    def __init__(self) -> None:
        self.history = DeliveryLog()

    def add(self, at: float, payloads: str, outcome: OpOutcome = OK, *, first: int = 0) -> None:
        first = first or place_of(payloads[0])
        places = tuple((first + number,) for number in range(len(payloads)))
        self.history.added.append(
            Added(
                at,
                end_of(at, outcome),
                outcome,
                tuple(payload.encode() for payload in payloads),
                places if outcome is OK else (),
            )
        )

    def take(self, at: float, payload: str, count: int = 1, *, place: int = 0) -> None:
        where = (place or place_of(payload),)
        self.history.taken.append(Taken(at, at + 1, where, payload.encode(), LEASE_S, count))

    def late(self, start: float, end: float, payload: str, count: int) -> None:
        """A message whose consumer waited long."""
        where = (place_of(payload),)
        self.history.taken.append(Taken(start, end, where, payload.encode(), LEASE_S, count))

    def ack(self, at: float, payload: str, outcome: OpOutcome = OK, *, done: bool = True) -> None:
        where = ((place_of(payload),),)
        self.history.returned.append(Returned(at, end_of(at, outcome), outcome, where, done))

    def check(self) -> DeliveryCheckCounts:
        return judge_deliveries(self.history)

    def refuse(self, match: str) -> None:
        with pytest.raises(Violation, match=match):
            self.check()


def place_of(payload: str) -> int:
    return ord(payload) - ord("a") + 1


def end_of(at: float, outcome: OpOutcome) -> float:
    return NEVER_ANSWERED if outcome is UNKNOWN else at + 1
