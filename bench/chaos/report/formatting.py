"""Figures and names as the page, the picture and the terminal write them."""

import html
from collections import Counter

from bench.chaos.result import ChaosResult, CheckResult, CheckStatus, RoundResult
from flo._util.display import escaped

NONE = "\N{EN DASH}"
_NOT_IN_XML = {0xFFFE: "\\ufffe", 0xFFFF: "\\uffff"}


def markup(text: object, keep: str = "") -> str:
    """Text for HTML and SVG, in which controls that are not in `keep` become visible."""
    return html.escape(escaped(str(text), keep).translate(_NOT_IN_XML))


def clipped(text: str, length: int) -> str:
    return text if len(text) <= length else text[: length - 1] + "\N{HORIZONTAL ELLIPSIS}"


def explanation(check: CheckResult, length: int) -> str:
    """Both ends of a long detail, as a traceback has its point at the end."""
    text = check.detail.strip("\n")
    if len(text) <= length:
        return text
    note = f"[{len(text) - length:,} more characters are in report.json]"
    return f"{text[: length // 2]}\n{note}\n{text[-length // 2 :]}"


def counted(count: int, thing: str) -> str:
    return f"{count:,} {thing}{'s' * (count != 1)}"


def clock(at_s: float) -> str:
    """A moment of the run."""
    minutes, seconds = divmod(int(at_s), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{seconds:02}" if hours else f"{minutes}:{seconds:02}"


def duration(seconds: float) -> str:
    whole = round(seconds)
    if whole < 120:
        return f"{whole} s"
    hours, minutes = divmod(whole // 60, 60)
    parts = [(hours, "h"), (minutes, "min"), (0 if hours else whole % 60, "s")]
    return " ".join(f"{amount} {unit}" for amount, unit in parts if amount)


def tenths(seconds: float | None) -> str:
    return NONE if seconds is None else f"{seconds:.1f} s"


def latency(ms: float | None) -> str:
    if ms is None:
        return NONE
    amount, unit = (ms / 1000, "s") if ms >= 1000 else (ms, "ms")
    return f"{amount:.0f} {unit}" if amount >= 100 else f"{amount:.3g} {unit}"


def nodes(one: RoundResult) -> str:
    return ", ".join(map(str, one.nodes))


def kind(one: RoundResult) -> str:
    return " + ".join(one.names)


def faults(result: ChaosResult) -> int:
    return sum(len(each.names) for each in result.rounds)


def calls(result: ChaosResult) -> int:
    """Those that have succeeded."""
    return sum(sum(each.succeeded.values()) for each in result.timeline)


def longest_gap_s(result: ChaosResult) -> float | None:
    """Of the rounds with a majority: without one, a gap is as long as the fault."""
    gaps_s = (each.gap_s for each in result.rounds if each.has_majority)
    return max((each for each in gaps_s if each is not None), default=None)


def findings(result: ChaosResult) -> list[CheckResult]:
    """The checks that are not good, the failed ones first."""
    found = [each for each in result.checks if each.status is not CheckStatus.GOOD]
    return sorted(found, key=lambda each: each.status is not CheckStatus.FAILED)


def by_subject(checks: list[CheckResult]) -> dict[str, list[CheckResult]]:
    found: dict[str, list[CheckResult]] = {}
    for each in checks:
        found.setdefault(each.subject, []).append(each)
    return found


def mark(status: CheckStatus) -> str:
    """Of a check. A search for "all good" must find only the verdict of the run."""
    return "ok" if status is CheckStatus.GOOD else status


def outcome(result: ChaosResult) -> str:
    """One sentence on what the verdict rests on."""
    found = Counter(each.status for each in result.checks)
    checks = counted(len(result.checks), "check")
    run = f"{counted(faults(result), 'fault')} in {duration(result.seconds)}"
    if not result.checks:
        return f"Nothing was checked, after {run}."
    if result.verdict is CheckStatus.GOOD:
        return f"{checks} passed, after {run}."
    if result.verdict is CheckStatus.FAILED:
        return f"{found[CheckStatus.FAILED]} of {checks} failed, after {run}."
    undecided = found[CheckStatus.INCONCLUSIVE]
    return f"Nothing wrong was seen, but {undecided} of {checks} could not be decided, after {run}."
