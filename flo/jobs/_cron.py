"""Cron rules: five fields in UTC, all of which must match."""

import re
from contextlib import suppress
from datetime import date, timedelta

from flo._validation.cron_lines import (
    ALIASES,
    FIELDS,
    CronField,
    plain_rules,
    term_of,
    warn_of_long_steps,
)
from flo.exceptions import ValidationError
from flo.jobs._errors import FlowliSchedulingError

RULE_LENGTH_MAX = 1000
SEARCH_DAYS = 366
GAP_DAYS_MAX = 40 * 366
"""Between two runs of any rule: 29 February on a given weekday."""

_MEMBER = re.compile(r"\*/(?P<step>[0-9]+)|(?P<first>[0-9]+)(?:-(?P<last>[0-9]+))?")
_MINUTE_MS = 60_000
_DAY_MINUTES = 24 * 60
_EPOCH = date(1970, 1, 1)


def flowli_rule(line: object) -> str:
    """A user's line in the syntax that all runners read. Raises FlowliSchedulingError."""
    if not isinstance(line, str) or len(line) > RULE_LENGTH_MAX:
        raise _not_a_rule(line)
    try:
        plain, _ = plain_rules(line, "UTC")
    except ValidationError:
        raise FlowliSchedulingError(
            f"cron {line!r:.80}: job schedules are in UTC. Convert the time, or use a function "
            "with every= and timezone="
        ) from None
    rule = ALIASES.get(plain.strip().lower(), plain)
    texts = rule.split()
    if len(texts) == len(FIELDS):
        numeric = [_numeric(text, field) for text, field in zip(texts, FIELDS, strict=True)]
        # The default key of a schedule is a hash of its rule, white space included.
        rule = rule if numeric == texts else " ".join(numeric)
    _parse(rule)
    warn_of_long_steps(plain)
    return rule


def _numeric(text: str, field: CronField) -> str:
    """A list of numbers in place of a field that Flowli cannot read."""
    with suppress(FlowliSchedulingError):
        _values(text, field)
        return text
    values: set[int] = set()
    for member in text.split(","):
        term = term_of(member, field)
        if term is None:
            return text
        values.update(each % field.cycle.stop for each in term.values)
    return ",".join(map(str, sorted(values)))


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
        raise _not_a_rule(rule)
    return [_values(text, field) for text, field in zip(rule.split(), FIELDS, strict=True)]


def _not_a_rule(given: object) -> FlowliSchedulingError:
    return FlowliSchedulingError(
        f"cron {given!r:.80}: expected five fields (minute, hour, day of month, month, day of "
        f"week) in at most {RULE_LENGTH_MAX} characters, such as '0 3 * * *'"
    )


def _values(text: str, field: CronField) -> set[int]:
    name, least, most = field.name, field.cycle[0], field.cycle[-1]
    if text == "*":
        return set(range(least, most + 1))
    values: set[int] = set()
    for member in text.split(","):
        where = f"{member!r} as the {name} of a cron rule"
        found = _MEMBER.fullmatch(member)
        if found is None:
            raise FlowliSchedulingError(f"{where}: expected * alone, or a list of n, a-b and */n")
        first = int(found["first"] or least)
        last = int(found["last"] or found["first"] or most)
        step = int(found["step"] or 1)
        if step == 0:
            raise FlowliSchedulingError(f"{where}: the step must be at least 1")
        if not least <= first <= last <= most:
            raise FlowliSchedulingError(
                f"{where}: values must be {least} to {most}, and ranges ascending"
            )
        values.update(range(first, last + 1, step))
    return values
