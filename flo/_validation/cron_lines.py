"""Rewrites cron lines as people write them into the plain rules that are stored.

Engines of all releases read stored rules with cronsim, which has no zones, long names or ranges
that wrap around. What it understands stays unchanged, and so do mistakes, for the caller to name.
"""

import logging
import re
from typing import NamedTuple

from flo.exceptions import ValidationError

LINE_LENGTH_MAX = 1000
ALIASES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}

_ZONE = re.compile(r"""\s*(?:CRON_)?TZ\s*=\s*(["']?)(?P<name>[^\s"']+)\1\s+""", re.IGNORECASE)
_COMMENT = re.compile(r"(?<!\S)#(?![0-9]).*")
_TERM = re.compile(r"(?:\*|(?P<first>\w+)(?:-(?P<last>\w+))?)(?:/(?P<step>0*[1-9]\d*))?", re.ASCII)
_MONTHS = "JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER"
_WEEKDAYS = "SUNDAY MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY"

_logger = logging.getLogger("flo")


class CronField(NamedTuple):
    name: str
    cycle: range
    names: str = ""

    @property
    def most(self) -> int:
        """Sunday is both 0 and 7."""
        return 7 if self is WEEKDAY else self.cycle[-1]

    def number(self, word: str) -> int | None:
        """That of digits, or of at least three letters of a name."""
        if word.isdigit():
            return int(word) if self.cycle.start <= int(word) <= self.most else None
        names = enumerate(self.names.split(), self.cycle.start)
        return next((at for at, name in names if word[2:] and name.startswith(word.upper())), None)


DAY = CronField("day of month", range(1, 32))
WEEKDAY = CronField("day of week", range(7), _WEEKDAYS)
FIELDS = (
    CronField("minute", range(60)),
    CronField("hour", range(24)),
    DAY,
    CronField("month", range(1, 13), _MONTHS),
    WEEKDAY,
)


class CronRange(NamedTuple):
    """One item of a field's list: every `step`th number of `span`."""

    span: list[int]
    step: int
    wraps: bool

    @property
    def values(self) -> list[int]:
        return self.span[:: self.step]


def term_of(text: str, field: CronField) -> CronRange | None:
    """None for a mistake, and for the forms with L and #."""
    found = _TERM.fullmatch(text)
    if found is None:
        return None
    first = field.number(found["first"]) if found["first"] else field.cycle.start
    last = field.most if found["step"] or not found["first"] else first
    if found["last"]:
        last = field.number(found["last"])
    if first is None or last is None:
        return None
    step = int(found["step"] or 1)
    if first <= last:
        return CronRange(list(range(first, last + 1)), step, wraps=False)
    if field is DAY and step > 1:  # Months differ in length.
        return None
    span = [*range(first, field.cycle.stop), *range(field.cycle.start, last + 1)]
    return CronRange(span, step, wraps=True)


def plain_rules(lines: str, timezone: str | None = None) -> tuple[str, str]:
    """The rules of `lines`, which `;` separates, and their zone. Raises ValidationError."""
    rules: list[str] = []
    for line in _COMMENT.sub("", lines).split(";"):
        if len(line) > LINE_LENGTH_MAX:
            rules.append(line)
            continue
        zone = _ZONE.match(line)
        if zone and timezone not in (None, zone["name"]):
            raise ValidationError(
                f"cron rule {line.strip()!r:.80} names a timezone other than {timezone!r:.80}: a "
                "schedule has one timezone, so specify it once, before the first rule"
            )
        if timezone is None:
            timezone = zone["name"] if zone else "UTC"
        rules.append(_plain_rule(line[zone.end() :] if zone else line))
    plain = ";".join(rules)
    return plain if plain == lines else plain.strip(), "UTC" if timezone is None else timezone


def split_seconds(rules: str) -> tuple[str, str]:
    """Plain rules of five fields, and the seconds that those of six fields have in front, with `;`
    between. The seconds are empty if all are 0."""
    pairs = [
        rule.split(maxsplit=1) if len(rule.split()) == len(FIELDS) + 1 else ["0", rule]
        for rule in rules.split(";")
    ]
    seconds = [first for first, _ in pairs]
    rest = ";".join([_plain_rule(rule) for _, rule in pairs])
    return rest, "" if set(seconds) == {"0"} else ";".join(seconds)


def warn_of_long_steps(rules: str) -> None:
    """Logs each step of valid, plain rules that never gets to a second value."""
    for rule in rules.split(";"):
        for texts, field in zip(rule.split(), FIELDS, strict=False):
            for text in texts.split(","):
                term = term_of(text, field)
                if term is not None and _is_beyond(term, field):
                    _logger.warning(
                        "cron rule %r: the step of %r exceeds the field's range, so it matches "
                        "only %s %d. Steps do not carry over: list the values that you mean, or "
                        "use an interval such as every='90m'",
                        *(rule.strip(), text, field.name, term.span[0]),
                    )


def _is_beyond(term: CronRange, field: CronField) -> bool:
    """A step of one whole cycle, as 60 minutes, does what it says."""
    return len(term.values) == 1 and term.step not in (1, len(field.cycle))


def _plain_rule(rule: str) -> str:
    texts = re.sub(r",\s+", ",", rule.replace("\N{EN DASH}", "-")).split()
    if len(texts) != len(FIELDS):
        return rule
    plain = [_plain_field(text, field) for text, field in zip(texts, FIELDS, strict=True)]
    return rule if plain == rule.split() else " ".join(plain)


def _plain_field(text: str, field: CronField) -> str:
    if text == "?" and field in (DAY, WEEKDAY):
        return "*"
    text = re.sub(
        "[A-Za-z]{4,}", lambda word: word[0] if field.number(word[0]) is None else word[0][:3], text
    )
    return ",".join([_unwrapped(each, field) for each in text.split(",")])


def _unwrapped(text: str, field: CronField) -> str:
    term = term_of(text, field)
    if term is None or not term.wraps:
        return text
    first = term.span[0]
    if _is_beyond(term, field):  # The step stays, for the warning.
        return f"{first}-{first}/{term.step}"
    if field.names:
        names = field.names.split()
        return ",".join([names[each - field.cycle.start][:3] for each in term.values])
    if term.step > 1:
        return ",".join(map(str, term.values))
    return f"{first}-{field.most},{field.cycle.start}-{term.span[-1]}"
