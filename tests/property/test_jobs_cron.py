"""Cron rules against a search that tries each hour and minute."""

import time
from datetime import datetime
from random import Random

import pytest

from flo.jobs import FlowliSchedulingError
from flo.jobs._cron import next_run

RANGES = (range(60), range(24), range(1, 32), range(1, 13), range(7))


def some_field(random, allowed):
    if random.random() < 0.3:
        return "*", set(allowed)
    members = {}
    for _ in range(random.randint(1, 3)):
        low, high = sorted(random.choices(allowed, k=2))
        step = random.randint(1, 70)
        forms = [
            (f"{low:02}", [low]),
            (f"{low}-{high}", range(low, high + 1)),
            (f"*/{step}", allowed[::step]),
        ]
        members.update([random.choice(forms)])
    return ",".join(members), set().union(*members.values())


def searched(sets, after_ms):
    minute = after_ms // 60_000 + 1
    end = minute + 366 * 1440
    while minute < end:
        at = time.gmtime(minute * 60)
        parts = (at.tm_min, at.tm_hour, at.tm_mday, at.tm_mon, (at.tm_wday + 1) % 7)
        fits = list(map(set.__contains__, sets, parts))
        if all(fits):
            return minute * 60_000
        minute += 1 if all(fits[1:]) else 60 - at.tm_min
    return None


@pytest.mark.extended
def test_the_next_run_is_the_first_matching_minute():
    for seed in range(300):
        random = Random(seed)
        texts, sets = zip(*[some_field(random, each) for each in RANGES], strict=True)
        rule, now = random.choice([" ", " \t"]).join(texts), random.randrange(4 * 10**12)
        for _ in range(2):  # The second search starts exactly at a run.
            expected = searched(sets, now)
            if expected is None:
                with pytest.raises(FlowliSchedulingError, match="no run within 366 days"):
                    next_run(rule, now)
                break
            assert next_run(rule, now) == expected, seed
            now = expected


def test_the_search_covers_366_days():
    leap = int(datetime.fromisoformat("2028-02-29T00:00Z").timestamp()) * 1000
    assert next_run("0 0 29 2 *", leap - 366 * 86_400_000) == leap
    with pytest.raises(FlowliSchedulingError):
        next_run("0 0 29 2 *", leap - 366 * 86_400_000 - 1)


@pytest.mark.parametrize(
    "field", ["7", "MON", "1-5/2", "1/2", "*,1", "?", "L", "*/0", "3-1", "1,", "-1", "٣"]
)
def test_bad_fields_are_named(field):
    with pytest.raises(FlowliSchedulingError, match="as the day of week"):
        next_run(f"* * * * {field}", 0)


@pytest.mark.parametrize(
    "rule", ["", "@daily", "* * * * * *", None, "0" * 993 + " * * * *"], ids=range(5)
)
def test_a_rule_has_five_fields(rule):
    with pytest.raises(FlowliSchedulingError, match="five fields"):
        next_run(rule, 0)
