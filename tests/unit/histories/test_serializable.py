"""The checker of strict serializability, on small histories."""

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.serializable import Attempt, check_serializable

OK, FAILED, UNKNOWN = OpOutcome.OK, OpOutcome.FAILED, OpOutcome.UNKNOWN


def attempt(number, reads, writes=(), outcome=OK, start=0):
    return Attempt(number, start, start + 1, outcome, reads, list(writes))


def test_a_serial_history_passes_whatever_failed_attempts_have_read():
    history = [
        attempt(1, {0: 0, 1: 0}, [0, 1], UNKNOWN),
        attempt(2, {0: 0, 1: 1}, [0], FAILED),
        attempt(3, {0: 0}, [0], UNKNOWN),
        attempt(4, {0: 0, 1: 0}, start=2),
        attempt(5, {0: 1, 1: 1}, [1], start=4),
    ]
    check_serializable("h", history, 1 + 5)
    with pytest.raises(Violation, match="outbox was lost or repeated"):
        check_serializable("h", history, 1 + 5 + 5)


@pytest.mark.parametrize(
    ("words", "history"),
    [
        ("lost update", [attempt(1, {0: 0}, [0]), attempt(2, {0: 0}, [0])]),
        ("write skew", [attempt(1, {0: 0, 1: 0}, [0]), attempt(2, {0: 0, 1: 0}, [1])]),
        ("read skew", [attempt(1, {0: 0, 1: 0}, [0, 1]), attempt(2, {0: 0, 1: 1})]),
        ("read skew", [Attempt(1, 0, 1, OK, is_torn=True)]),
        ("stale", [attempt(1, {0: 0}, [0]), attempt(2, {}, start=1), attempt(3, {0: 0}, start=5)]),
        ("not applied", [attempt(1, {0: 0}, [0], FAILED), attempt(2, {0: 1})]),
        ("nobody wrote", [attempt(1, {0: 7})]),
    ],
)
def test_each_anomaly_is_named(words, history):
    with pytest.raises(Violation, match=words):
        check_serializable("h", history, None)
