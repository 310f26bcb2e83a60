"""The judges of Redis clients accept what may happen, and nothing else."""

import math
from dataclasses import replace
from random import Random

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.redis_keys import KEYS, RedisCall, check_keys
from bench.chaos.histories.redis_pops import PopCall, check_pops

OK, FAILED, UNKNOWN = OpOutcome.OK, OpOutcome.FAILED, OpOutcome.UNKNOWN


def add(token: str, keys: str, start: float, end: float, *counts: int) -> RedisCall:
    outcome = UNKNOWN if end == math.inf else OK
    return RedisCall(1, "command", tuple(keys.split()), token, start, end, outcome, counts=counts)


def read(start: float, end: float, **found: str) -> RedisCall:
    """Each letter is a token."""
    return RedisCall(
        2, "MULTI", tuple(found), None, start, end, OK, tuple(map(tuple, found.values()))
    )


def pop(token: str | None, start: float, end: float, *, blocks: bool = False) -> PopCall:
    return PopCall(1, blocks, start, end, OK, token)


A, B = add("a", "set", 0, 1), add("b", "set", 2, 3)
OPEN = add("a", "set", 0, math.inf)
BOTH = add("a", "set hash", 0, 9)
AT_ONCE = [add("a", "list stream", 0, 3), add("b", "list stream", 1, 2)]

WRONG_KEYS = {
    "lost": ([A, read(2, 3, set="")], "did not find a in the set"),
    "gone again": ([OPEN, read(1, 2, set="a"), read(3, 4, set="")], "did not find a"),
    "stale in another key": (
        [OPEN, add("b", "hash", 3, 9), read(1, 2, set="a"), read(0, 9, set="", hash="b")],
        "no order",
    ),
    "invented": ([A, read(2, 3, set="ax")], "'x' in the set, but no client added"),
    "in another key": ([A, read(2, 3, hash="a")], "'a' in the hash, but no client added"),
    "before it was sent": ([B, read(0, 1, set="b")], "saw its write in the set"),
    "twice": ([add("a", "list", 0, 1), read(2, 3, list="aa")], "has a twice"),
    "second run": ([add("a", "set", 0, 1, 0)], "applied more than once"),
    "not run": ([replace(A, outcome=FAILED), read(2, 3, set="a")], "'not run'"),
    "torn": ([BOTH, read(1, 2, set="a", hash="")], "did not find a in the hash"),
    "torn in time": ([BOTH, read(1, 2, set="a"), read(3, 4, hash="")], "did not find a"),
    "out of order": (
        [add("a", "stream", 0, 1), add("b", "stream", 2, 3), read(4, 5, stream="ba")],
        "in this order",
    ),
    "interleaved": ([*AT_ONCE, read(4, 5, list="ab", stream="ba")], "in this order"),
    "forked": (
        [OPEN, add("b", "set", 0, 9), read(1, 5, set="a"), read(1, 5, set="b")],
        "no order",
    ),
    "another length": (
        [add("a", "string", 0, 1, 2), read(2, 3, string="a")],
        "reported position 2",
    ),
}


@pytest.mark.parametrize(("calls", "words"), WRONG_KEYS.values(), ids=WRONG_KEYS)
def test_wrong_keys_are_found(calls: list[RedisCall], words: str) -> None:
    with pytest.raises(Violation, match=words):
        check_keys("keys", calls)


def test_a_write_without_an_answer_takes_effect_late_or_never() -> None:
    assert check_keys("keys", [OPEN, B, read(4, 5, set="b")]) == 0
    assert check_keys("keys", [OPEN, B, read(4, 5, set="b"), read(6, 7, set="ba")]) == 1


def history(rng: Random) -> list[RedisCall]:
    """Of a correct server, with calls that overlap."""
    held: dict[str, list[str]] = {key: [] for key in KEYS}
    calls = []
    for now in range(100):
        keys = tuple(rng.sample(KEYS, rng.choice((1, 3))))
        start, end = now - rng.uniform(0, 5), now + rng.uniform(0, 5)
        call = RedisCall(
            1, "script", keys, str(now), start, end, rng.choice((OK, OK, FAILED, UNKNOWN))
        )
        if rng.random() < 0.4:
            call.token, call.outcome = None, OK
            call.found = tuple(tuple(held[key]) for key in keys)
        elif call.outcome is OK or (call.outcome is UNKNOWN and rng.random() < 0.5):
            for key in keys:
                held[key].append(str(now))
        if call.outcome is UNKNOWN:
            call.end = math.inf
        calls.append(call)
    return [
        *calls,
        RedisCall(1, "MULTI", KEYS, None, 200, 201, OK, tuple(map(tuple, held.values()))),
    ]


@pytest.mark.parametrize("seed", range(10))
def test_a_correct_history_passes_until_it_loses_a_write(seed: int) -> None:
    calls = history(Random(seed))
    check_keys("keys", calls)
    lost = next(each.token for each in calls if each.token and each.outcome is OK)
    last = calls[-1]
    last.found = tuple(tuple(each for each in tokens if each != lost) for tokens in last.found)
    with pytest.raises(Violation):
        check_keys("keys", calls)


UNANSWERED = PopCall(1, is_blocking=True, start=0)

WRONG_POPS = {
    "lost": ([pop("a", 4, 5)], "", "is lost"),
    "two lost for one pop": ([UNANSWERED], "", "is lost"),
    "lost to a pop that was not run": ([replace(UNANSWERED, outcome=FAILED)], "b", "is lost"),
    "twice": ([pop("a", 4, 5), pop("a", 6, 7), UNANSWERED], "b", "2 times"),
    "popped and left": ([pop("a", 4, 5)], "ab", "2 times"),
    "invented": ([pop("x", 4, 5)], "ab", "nobody had pushed"),
    "before it was pushed": ([pop("a", 0, 1), pop("b", 1, 1.5)], "", "nobody had pushed"),
    "overtaken": ([pop("b", 4, 5), pop("a", 6, 7)], "", "was skipped by"),
    "left behind": ([pop("b", 4, 5)], "a", "was skipped by"),
    "left out of order": ([], "ba", "is behind b"),
    "not found": ([pop(None, 4, 5)], "ab", "not found"),
}


@pytest.mark.parametrize(("pops", "left", "words"), WRONG_POPS.values(), ids=WRONG_POPS)
def test_wrong_pops_are_found(pops: list[PopCall], left: str, words: str) -> None:
    with pytest.raises(Violation, match=words):
        check_pops("jobs", [A, B], pops, tuple(left))


def test_a_push_that_was_not_run_is_not_in_the_list() -> None:
    with pytest.raises(Violation, match="'not run'"):
        check_pops("jobs", [replace(A, outcome=FAILED)], [], ("a",))


RIGHT_POPS = {
    "at once": ([pop("b", 4, 6), pop("a", 5, 7), pop(None, 8, 9)], ()),
    "taken without an answer": ([UNANSWERED, pop("b", 4, 5)], ()),
    "pushed back": ([UNANSWERED, pop("b", 4, 5), pop(None, 6, 7), pop("a", 8, 9)], ()),
    "timed out in line": ([pop(None, 4, 5, blocks=True)], ("a", "b")),
    "never read back": ([], None),
}


@pytest.mark.parametrize(("pops", "left"), RIGHT_POPS.values(), ids=RIGHT_POPS)
def test_right_pops_pass(pops: list[PopCall], left: tuple[str, ...] | None) -> None:
    check_pops("jobs", [A, B], pops, left)
