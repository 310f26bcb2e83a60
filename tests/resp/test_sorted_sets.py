"""Sorted sets that have an index, and ranges of members with differing scores, beside Redis."""

from random import Random

import pytest

from tests.resp.comparison import Comparison
from tests.resp.connection import words
from tests.resp.scenarios import Step

MEMBERS = 9000
FORMS = (
    "ZRANK z {member}",
    "ZREVRANK z {member}",
    "ZCOUNT z {low} {high}",
    "ZLEXCOUNT z {first} {last}",
    "ZRANGE z {index} {near} WITHSCORES",
    "ZREVRANGE z {index} {near}",
    "ZRANGEBYSCORE z {low} {high} WITHSCORES LIMIT {offset} 3",
    "ZRANGE z {high} {low} BYSCORE REV LIMIT {offset} 3",
    "ZRANGEBYLEX z {first} {last} LIMIT {offset} 3",
    "ZREVRANGEBYLEX z {last} {first} LIMIT {offset} 3",
    "ZRANGESTORE part z {low} {high} BYSCORE LIMIT {offset} 600",
    "ZRANK part {member}",
    "ZREM z {member}",
    "ZPOPMIN z 40",
    "ZPOPMAX z 40",
    "ZREMRANGEBYRANK z {index} {near}",
)
TRIMS = (
    "ZREMRANGEBYRANK z 700 -700",
    "ZREMRANGEBYSCORE z {low} {high}",
    "ZREMRANGEBYLEX z {first} {last}",
)


def name_of(number):
    """Some names differ only behind the bytes that the key of a row has."""
    return f"{number // 10:04}{'k' * 400 if number // 10 % 50 == 0 else ''}{number % 10}"


def drawn(rng, form, per_score):
    low, high = sorted(rng.sample(range(MEMBERS), 2))
    index = rng.randint(-MEMBERS, MEMBERS)
    return form.format(
        member=name_of(rng.choice((low, low // 500 * 500 + low % 10))),
        low=f"{rng.choice(('', '('))}{low // per_score - 50}",
        high=f"{rng.choice(('', '('))}{high // per_score - 50}",
        first=rng.choice("[(") + name_of(low),
        last=rng.choice("[(") + name_of(high),
        index=index,
        near=index + rng.randrange(30) if index >= 0 else min(-1, index + rng.randrange(30)),
        offset=rng.randrange(MEMBERS // 4),
    )


def check(ports, protocol, lines):
    steps = [Step(0, words(line), is_pipelined=True) for line in lines]
    difference = Comparison(ports, protocol).difference(steps)
    assert difference is None, str(difference)


@pytest.mark.parametrize("per_score", [1, 70, MEMBERS], ids=("distinct", "runs", "equal"))
def test_large_sets_whose_scores_rise_with_the_members(ports, protocol, per_score):
    rng = Random(per_score + protocol)
    pairs = [f"{n // per_score - 50} {name_of(n)}" for n in rng.sample(range(MEMBERS), MEMBERS)]
    lines = [f"ZADD z {' '.join(pairs[at : at + 300])}" for at in range(0, MEMBERS, 300)]
    for trim in rng.sample(TRIMS, 3):
        lines += [drawn(rng, form, per_score) for form in (*rng.choices(FORMS, k=100), trim)]
    check(ports, protocol, lines)


def test_ranks_while_scores_change(ports, protocol):
    rng = Random(protocol)
    lines = [f"ZADD z {' '.join(f'{rng.randrange(99)} {name_of(n)}' for n in range(MEMBERS))}"]
    forms = [form for form in FORMS if "LEX" not in form] + ["ZINCRBY z {index} {member}"] * 9
    check(ports, protocol, lines + [drawn(rng, form, 70) for form in rng.choices(forms, k=400)])


def test_a_small_set_in_any_order_gives_the_members_of_redis_that_are_in_the_range(redis, flo):
    rng, outside = Random(0), 0
    for key in range(150):
        names = rng.sample("abcdefghij", rng.randint(2, 8))
        low, high = sorted(rng.sample("abcdefghij", 2))
        for each in (redis, flo):
            each.call(f"ZADD {key} {' '.join(f'{at} {name}' for at, name in enumerate(names))}")
        for line in (f"ZRANGEBYLEX {key} [{low} ({high}", f"ZREVRANGEBYLEX {key} ({high} [{low}"):
            theirs = redis.call(line).texts
            inside = [name for name in theirs if low <= name.decode() < high]
            assert flo.call(line).texts == inside, (names, line)
            outside += len(theirs) - len(inside)
        count = len(flo.call(f"ZRANGEBYLEX {key} [{low} ({high}").items)
        assert int(flo.call(f"ZLEXCOUNT {key} [{low} ({high}").text) == count
    assert outside, "Redis returns members outside the range"
