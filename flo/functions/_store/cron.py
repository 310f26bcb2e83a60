"""The slots of a schedule: the moments, in unix milliseconds, at which it starts a run.

cronsim matches the times of a wall clock without a zone. This module makes moments of them, since
cronsim steps by whole hours, which misses times in zones that shift by 30 minutes.
"""

import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from flo._validation.cron_lines import ALIASES, CronField, term_of
from flo.exceptions import ValidationError

RULE_LENGTH_MAX = 255
RULES_MAX = 8

_ALLOWED = {
    "minute": "0 to 59",
    "hour": "0 to 23",
    "day-of-month": "a day that exists in one of the selected months, or L for the last day",
    "month": "1 to 12, or JAN to DEC",
    "day-of-week": "0 to 7, or SUN to SAT",
}
_ZONE = re.compile(r"[A-Z][\w+-]{0,30}(/[\w+-]{1,30}){0,2}", re.ASCII)
_SECOND = CronField("second", range(60))
_DAY_S = 86_400
_YEARS_MAX = 50
"""How far a search goes. The calendar repeats after 28 years, or 40 around the year 2100."""
_EPOCH = datetime.fromtimestamp(0, UTC).replace(tzinfo=None)


class FixedIntervalSchedule:
    """The multiples of a time, counted from 1970: no delay adds up, and all nodes agree."""

    def __init__(self, ms: int) -> None:
        self._ms = ms

    def after(self, ms: int) -> int | None:
        """The first slot later than `ms`."""
        return ms - ms % self._ms + self._ms

    def latest(self, ms: int) -> int | None:
        """The last slot not later than `ms`."""
        return ms - ms % self._ms


class Cron:
    """Rules in a time zone, separated by `;`: the slots of them all. Raises ValidationError."""

    def __init__(self, rules: str, timezone: str, seconds: str = "") -> None:
        count = rules.count(";") + 1
        if count > RULES_MAX:
            raise ValidationError(
                f"{count} cron rules in one schedule: at most {RULES_MAX} allowed"
            )
        plain = [CronExpression(rule, timezone) for rule in rules.split(";")]
        self.rules: Sequence[CronExpression | CronExpressionWithSeconds] = plain
        if seconds:
            self.rules = list(map(CronExpressionWithSeconds, plain, seconds.split(";")))

    def after(self, ms: int) -> int | None:
        """The first slot later than `ms`."""
        slots = [rule.after(ms) for rule in self.rules]
        return min([slot for slot in slots if slot is not None], default=None)

    def latest(self, ms: int) -> int | None:
        """The last slot not later than `ms`."""
        slots = [rule.latest(ms) for rule in self.rules]
        return max([slot for slot in slots if slot is not None], default=None)


class CronExpression:
    """A rule of five fields in a time zone. Raises ValidationError."""

    def __init__(self, rule: str, timezone: str) -> None:
        self.text = rule.strip()
        self._rule = _checked(rule)
        self._zone = _zone_of(timezone)
        minute, hour = self._rule.split()[:2]
        self._is_fixed = not minute.startswith("*") and not hour.startswith("*")

    def after(self, ms: int) -> int | None:
        """The first slot later than `ms`."""
        now = ms // 1000
        found: list[int] = []
        for moments in self._moments_from(now + min(self._offsets(now)), reverse=False):
            found += [each for each in moments if each > now]
            if moments[0] > now:
                break
        return min(found) * 1000 if found else None

    def latest(self, ms: int) -> int | None:
        """The last slot not later than `ms`."""
        now = ms // 1000
        found: list[int] = []
        for moments in self._moments_from(now + max(self._offsets(now)) + 1, reverse=True):
            found += [each for each in moments if each <= now]
            if moments[-1] <= now:
                break
        return max(found) * 1000 if found else None

    def _offsets(self, now: int) -> list[int]:
        """The zone's offsets around a moment: near a shift, wall times are out of order."""
        return [self._wall_of(at) - at for at in (now - _DAY_S, now, now + _DAY_S)]

    def _wall_of(self, moment: int) -> int:
        return int(datetime.fromtimestamp(moment, self._zone).replace(tzinfo=UTC).timestamp())

    def _moments_from(self, wall_s: int, *, reverse: bool) -> Iterator[list[int]]:
        """For each matching wall time beyond `wall_s`, its one or two moments in seconds."""
        start = _EPOCH + timedelta(seconds=wall_s)
        for wall in CronSim(self._rule, start, reverse=reverse):
            if abs(wall.year - start.year) > _YEARS_MAX:
                return
            moments = self._moments_of(wall)
            while self._is_fixed and not moments:
                wall += timedelta(minutes=1)
                moments = self._moments_of(wall)
            if moments:
                yield moments[:1] if self._is_fixed else moments

    def _moments_of(self, wall: datetime) -> list[int]:
        """None of a time that the clock skips, and two of one that it shows twice."""
        first, second = (int(wall.replace(tzinfo=self._zone, fold=n).timestamp()) for n in (0, 1))
        return [] if first > second else sorted({first, second})


class CronExpressionWithSeconds:
    """Some seconds of each minute that a rule matches. Raises ValidationError."""

    def __init__(self, minutes: CronExpression, seconds: str) -> None:
        self.text = f"{seconds} {minutes.text}"
        self._minutes = minutes
        _check_length(self.text)
        terms = [term_of(each, _SECOND) for each in seconds.split(",")]
        if None in terms:
            raise ValidationError(
                f"cron rule {self.text!r} has a bad second: expected 0 to 59; also *, a list "
                "(1,3), a range (1-5) or a step (*/2)"
            )
        self._offsets = sorted({1000 * each for term in terms if term for each in term.values})

    def after(self, ms: int) -> int | None:
        """The first slot later than `ms`."""
        minute = self._minutes.after(ms - self._offsets[-1])
        return (
            None
            if minute is None
            else next(minute + it for it in self._offsets if minute + it > ms)
        )

    def latest(self, ms: int) -> int | None:
        """The last slot not later than `ms`."""
        minute = self._minutes.latest(ms - self._offsets[0])
        return (
            None
            if minute is None
            else max(minute + it for it in self._offsets if minute + it <= ms)
        )


def _check_length(rule: str) -> None:
    if len(rule) > RULE_LENGTH_MAX:
        raise ValidationError(
            f"cron rule of {len(rule)} characters: at most {RULE_LENGTH_MAX} allowed"
        )


def _checked(rule: str) -> str:
    _check_length(rule)
    plain = ALIASES.get(rule.strip().lower(), rule)
    count = len(plain.split())
    if count != 5:
        raise ValidationError(
            f"cron rule {rule!r}: expected five fields (minute, hour, day of month, month, day of "
            f"week), such as '0 9 * * 1-5', or one of {', '.join(ALIASES)}"
            + ("; there is no field for seconds, use an interval" if count == 6 else "")
            + ("; leave out a year or a command" if count > 5 else "")
            + ("; in place of @every, use an interval" if "@every" in rule else "")
        )
    try:
        CronSim(plain, _EPOCH)
    except CronSimError as error:
        field = str(error).removeprefix("Bad ")
        raise ValidationError(
            f"cron rule {rule!r} has a bad {field}: expected {_ALLOWED.get(field, 'a number')}; "
            "also *, a list (1,3), a range (1-5) or a step (*/2)"
        ) from None
    return plain


def _zone_of(name: str) -> tzinfo:
    if name == "UTC":
        return UTC
    try:
        # The pattern keeps out `localtime`, which differs from node to node.
        if _ZONE.fullmatch(name):
            return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        pass
    raise ValidationError(
        f"invalid timezone {name!r:.80}: expected a name of the IANA database, such as "
        "'Europe/Berlin'"
    )
