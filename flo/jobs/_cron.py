"""Cron rules: five fields in UTC, all of which must match."""

import re
from datetime import date, timedelta

from flo.jobs._errors import FlowliSchedulingError

RULE_LENGTH_MAX = 1000
SEARCH_DAYS = 366
GAP_DAYS_MAX = 40 * 366
"""Between two runs of any rule: 29 February on a given weekday."""

_FIELDS = (
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day of month", 1, 31),
    ("month", 1, 12),
    ("day of week", 0, 6),
)
_MEMBER = re.compile(r"\*/(?P<step>[0-9]+)|(?P<first>[0-9]+)(?:-(?P<last>[0-9]+))?")
_MINUTE_MS = 60_000
_DAY_MINUTES = 24 * 60
_EPOCH = date(1970, 1, 1)


def next_run(rule: str, after_ms: int, search_days: int = SEARCH_DAYS) -> int:
    """The start of the first matching minute after that of `after_ms`."""
    minutes, hours, days, months, weekdays = _parse(rule)
    times = sorted(hour * 60 + minute for hour in hours for minute in minutes)
    first = after_ms // _MINUTE_MS + 1
    searched = range(first, first + search_days * _DAY_MINUTES)
    for midnight in range(first - first % _DAY_MINUTES, searched.stop, _DAY_MINUTES):
        day = _EPOCH + timedelta(minutes=midnight)
        if day.day in days and day.month in months and day.isoweekday() % 7 in weekdays:
            for time in times:
                if midnight + time in searched:
                    return (midnight + time) * _MINUTE_MS
    raise FlowliSchedulingError(
        f"cron {rule!r} has no run within {search_days} days: day of month, month and day of week"
        " must all match"
    )


def _parse(rule: object) -> list[set[int]]:
    if not isinstance(rule, str) or len(rule) > RULE_LENGTH_MAX or len(rule.split()) != 5:
        raise FlowliSchedulingError(
            f"cron {rule!r:.80}: give five fields (minute, hour, day of month, month, day of week)"
            f" in at most {RULE_LENGTH_MAX} characters, such as '0 3 * * *'"
        )
    return [_values(text, *field) for text, field in zip(rule.split(), _FIELDS, strict=True)]


def _values(text: str, name: str, least: int, most: int) -> set[int]:
    if text == "*":
        return set(range(least, most + 1))
    values: set[int] = set()
    for member in text.split(","):
        where = f"{member!r} as the {name} of a cron rule"
        found = _MEMBER.fullmatch(member)
        if found is None:
            raise FlowliSchedulingError(f"{where}: give * alone, or a list of n, a-b and */n")
        first = int(found["first"] or least)
        last = int(found["last"] or found["first"] or most)
        step = int(found["step"] or 1)
        if step == 0:
            raise FlowliSchedulingError(f"{where}: a step is at least 1")
        if not least <= first <= last <= most:
            raise FlowliSchedulingError(f"{where}: {least} to {most}, the lower number first")
        values.update(range(first, last + 1, step))
    return values
