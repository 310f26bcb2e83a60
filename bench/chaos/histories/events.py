"""Judges what events, schedules, triggers and workflows have started, by a ledger of their runs."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from bench.chaos.histories.explain import Violation

BEGIN, END = "begin", "end"
LANE_PLACES = 2

Line = tuple[str, str]
"""A book, and an entry in it."""


def lane_of(order: str) -> str:
    return order.partition("/")[0]


def judge_stored(what: str, told: Iterable[str], maybe: Iterable[str], stored: list[str]) -> None:
    """What was acknowledged is stored once, and what got no response at most once."""
    judge_book(what, {*told, *(set(maybe) & set(stored))}, stored)


def judge_book(book: str, causes: Collection[str], entries: Iterable[str]) -> None:
    """Each cause has one entry, and there is no other."""
    found = Counter(entries)
    wrong = {
        "recorded twice": [each for each, times in found.items() if times > 1],
        "recorded without a cause": sorted(found.keys() - causes),
        "missing": sorted(set(causes) - found.keys()),
    }
    for verdict, which in wrong.items():
        if which:
            raise Violation(f"wrong entries in {book}: {len(which)} {verdict}, such as {which[:5]}")


def judge_lanes(ledger: Sequence[Line]) -> int:
    """No lane had more runs than places; returns how often a run has taken the last place."""
    inside: Counter[str] = Counter()
    filled = 0
    for book, entry in ledger:
        if book in (BEGIN, END):
            lane = lane_of(entry)
            inside[lane] += 1 if book == BEGIN else -1
            filled += book == BEGIN and inside[lane] == LANE_PLACES
            if not 0 <= inside[lane] <= LANE_PLACES:
                raise Violation(
                    f"concurrency key {lane} has {inside[lane]} runs active, over its limit (at "
                    f"the {book!r} record of {entry})"
                )
    return filled


def judge_ends(where: str, runs: Iterable[tuple[str, str]], may_be_cancelled: str) -> None:
    """Each run, given by function and state, has completed; those of one may be cancelled."""
    wrong = Counter(run for run in runs if run[1] != "completed")
    del wrong[may_be_cancelled, "cancelled"]
    if wrong:
        raise Violation(f"{where}: runs have not completed: {dict(wrong)}")
