"""The judge of transactions accepts what may happen, and nothing else."""

import math
from dataclasses import replace

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.transfers import AccountState, BalanceRead, Transfer, check_transfers

A0, B0, C0 = AccountState(0), AccountState(1), AccountState(2)
A1, B1 = AccountState(0, -5, 1, 1), AccountState(1, 5, 1, 1)
B2, C2 = AccountState(1, 2, 2, 2), AccountState(2, 3, 1, 2)
FIRST = Transfer(1, (A0, B0), (A1, B1), 1, 2, OpOutcome.OK)
SECOND = Transfer(2, (B1, C0), (B2, C2), 3, 4, OpOutcome.OK)
RIVAL = Transfer(
    3, (A0, C0), (AccountState(0, -1, 1, 3), AccountState(2, 1, 1, 3)), 1, 2, OpOutcome.OK
)
OPEN = replace(FIRST, end=math.inf, outcome=OpOutcome.UNKNOWN)
NONE, ONE = BalanceRead(5, 6, (A0, B0, C0), 0), BalanceRead(7, 8, (A1, B1, C0), 1)
TWO = BalanceRead(9, 10, (A1, B2, C2), 2)

WRONG = {
    "lost": ([FIRST], [NONE], [], "stale or has lost"),
    "stale": ([FIRST, SECOND], [ONE, TWO], [1, 2], "stale or has lost"),
    "stale within": ([FIRST], [BalanceRead(3, 4, (B0,)), ONE], [1], "account 1 is stale"),
    "gone again": ([OPEN], [BalanceRead(3, 4, (A1,)), NONE], [], "stale or has lost"),
    "refused": ([replace(FIRST, outcome=OpOutcome.FAILED)], [ONE], [1], "not committed"),
    "before its commit": ([FIRST], [BalanceRead(0, 0.5, (A1,)), ONE], [1], "not committed"),
    "invented": (
        [FIRST],
        [BalanceRead(3, 4, (A1._replace(balance=9),))],
        None,
        "no transfer wrote",
    ),
    "torn": ([OPEN], [BalanceRead(3, 4, (A1, B0, C0), 1)], None, "a part of transfer 1"),
    "counted twice": ([FIRST], [replace(ONE, count=2)], [1], "counter says 2"),
    "not counted": ([FIRST], [replace(ONE, count=0)], [1], "counter says 0"),
    "lost update": ([FIRST, RIVAL], [], None, "an update is lost"),
    "money made": (
        [replace(FIRST, written=(A1, B1._replace(balance=6)))],
        [BalanceRead(3, 4, (A1, B1._replace(balance=6), C0), 1)],
        None,
        "add up to 1",
    ),
    "not posted": ([FIRST, SECOND], [TWO], [1], "lacks 1 transfers, first 2"),
    "posted twice": ([FIRST], [ONE], [1, 1], "2 times"),
    "only posted": ([OPEN], [NONE], [1], "no account reflects"),
}


@pytest.mark.parametrize(("transfers", "reads", "journal", "words"), WRONG.values(), ids=WRONG)
def test_wrong_histories_are_found(
    transfers: list[Transfer], reads: list[BalanceRead], journal: list[int] | None, words: str
) -> None:
    with pytest.raises(Violation, match=words):
        check_transfers("bank", transfers, reads, journal)


def test_a_read_during_a_commit_may_show_either_state() -> None:
    reads = [BalanceRead(1.5, 9, (A0, B0, C0), 0), BalanceRead(1.5, 1.6, (A1, B1, C0), 1), TWO]
    refused = replace(RIVAL, outcome=OpOutcome.FAILED)
    assert check_transfers("bank", [FIRST, refused, SECOND], reads, [1, 2]) == {1, 2}


def test_a_commit_without_an_answer_takes_effect_late_or_never() -> None:
    assert check_transfers("bank", [OPEN], [NONE], []) == set()
    assert check_transfers("bank", [OPEN], [NONE, ONE], [1]) == {1}


def test_a_run_that_was_cut_short_lacks_nothing() -> None:
    assert check_transfers("bank", [FIRST, SECOND], [], None) == {1, 2}
