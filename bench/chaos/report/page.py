"""The report as one HTML file, which needs neither a network nor scripts."""

import statistics
from collections import defaultdict
from collections.abc import Iterable, Sequence

from bench.chaos.histories import liveness
from bench.chaos.report import formatting, picture, style
from bench.chaos.report.columns import CLOSE_UP_S, end_s, minute_around
from bench.chaos.report.formatting import markup, tenths
from bench.chaos.report.picture import tone
from bench.chaos.result import ChaosResult, CheckStatus, PhaseResult, RoundResult

ROUNDS_MAX = 1000
"""Rows of the table of all rounds."""
_DETAIL_MAX = 20_000
_PAIRS_MAX = 8
"""So many combinations of faults get a row each; more of them share one."""
_POLICY = "default-src 'none'; style-src 'unsafe-inline'; img-src data:"
_LOGO = (
    '<svg width="26" height="26" viewBox="0 0 32 32" aria-hidden="true">'
    '<rect width="32" height="32" rx="8" fill="#0b7285"/><path d="M7 10.5c3-3 6-3 9 0s6 3 9 0M7 '
    '16.5c3-3 6-3 9 0s4 2.4 5.5 2.2M7 22.5c2-2 4-2.7 6-2" fill="none" stroke="#fff" '
    'stroke-width="2.6" stroke-linecap="round"/></svg>'
)
_CALLS = (
    "Calls are counted in the second in which they end. Calls may fail during a fault: the "
    "checks look for incorrect responses."
)
_GAP = (
    "The gap is the longest time in which some partition acknowledged no write, from the start of "
    "a fault until the next round. Each partition is written every 0.1 s, so 0.1 s means no gap. "
    "Recovery is the time from the healing until every partition has acknowledged a write."
)
_PHASES = (
    "Each running node is sent a write for each partition every 0.25 s. A wait lasts until that "
    f"write or a later one is acknowledged. The bound is {liveness.RULE}. A wait may exceed it by "
    f"its allowance: {liveness.ALLOWANCE}."
)
_SIDES = {
    True: (
        "majority",
        "With a majority",
        "most nodes were healthy and connected, so writes could continue",
    ),
    False: (
        "minority",
        "Without a majority",
        "writes had to wait, so the gap includes the fault",
    ),
}


def page_of(result: ChaosResult) -> str:
    parts = [
        "<!doctype html>",
        '<html lang="en"><head><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        f'<meta http-equiv="Content-Security-Policy" content="{_POLICY}">',
        f"<title>{result.verdict.capitalize()}: flo chaos, seed {result.seed}</title>",
        '<link rel="icon" href="data:,">',
        f"<style>{style.PAGE}</style></head><body><main>",
        f'<div class="brand">{_LOGO}<strong>Flo</strong><span class="muted">chaos</span></div>',
        f'<header class="{tone(result.verdict)}"><h1>{result.verdict.capitalize()}</h1>',
        f"<p>{formatting.outcome(result)}</p></header>",
        _findings(result),
        _figures(result),
        _card("Over time", _pictures(result, range(end_s(result))), _CALLS),
        _close_up(result),
        _gaps(result.rounds),
        _phases([phase for each in result.rounds for phase in each.phases]),
        _checks(result),
        _card("Skipped fault groups", _facts(result.left_out.items())) if result.left_out else "",
        _run(result),
        "</main></body></html>\n",
    ]
    return "\n".join(filter(None, parts))


def _card(title: str, body: str, remark: str = "") -> str:
    said = f"<p>{markup(remark)}</p>" if remark else ""
    return f'<section class="card"><h2>{title}</h2>{said}{body}</section>'


def _table(name: str, header: Sequence[str], rows: Iterable[str]) -> str:
    cells = "".join(f"<th>{each}</th>" for each in header)
    body = "\n".join(rows)
    return (
        f'<div class="scrolls"><table class="{name}"><thead><tr>{cells}</tr></thead>'
        f"<tbody>{body}</tbody></table></div>"
    )


def _row(*cells: str) -> str:
    return f"<tr>{''.join(f'<td>{each}</td>' for each in cells)}</tr>"


def _divider(title: str, header: Sequence[str]) -> str:
    return f'<tr><th colspan="{len(header)}">{title}</th></tr>'


def _pairs(pairs: Iterable[tuple[str, object]], around: str = "{}") -> str:
    return "".join(around.format(f"<dt>{markup(a)}</dt><dd>{markup(b)}</dd>") for a, b in pairs)


def _facts(pairs: Iterable[tuple[str, object]]) -> str:
    return f'<dl class="inside facts">{_pairs(pairs)}</dl>'


def _badge(status: CheckStatus) -> str:
    return f'<span class="badge {tone(status)}">{formatting.mark(status)}</span>'


def _command(result: ChaosResult) -> str:
    return (
        '<div class="inside"><p class="muted">This command repeats the run, with the same faults '
        f'in the same order:</p><pre class="command">{markup(result.command)}</pre></div>'
    )


def _findings(result: ChaosResult) -> str:
    if result.verdict is CheckStatus.GOOD:
        return ""
    parts: list[str] = []
    for each in formatting.findings(result):
        title = f"{_badge(each.status)} {markup(each.subject)}: {markup(each.claim)}"
        detail = markup(formatting.explanation(each, _DETAIL_MAX), "\n\t")
        shown = f'<pre tabindex="0">{detail}</pre>' if detail else ""
        parts.append(f'<div class="inside"><h3>{title}</h3>{shown}</div>')
    title = (
        "What went wrong" if result.verdict is CheckStatus.FAILED else "What could not be decided"
    )
    return _card(title, "".join(parts) + _command(result))


def _figures(result: ChaosResult) -> str:
    kinds = {name for each in result.rounds for name in each.names}
    figures = [
        (f"Faults, of {formatting.counted(len(kinds), 'kind')}", f"{formatting.faults(result):,}"),
        ("Calls that succeeded", f"{formatting.calls(result):,}"),
        ("Calls that failed", f"{sum(each.failed for each in result.timeline):,}"),
        ("Longest gap with a majority", tenths(formatting.longest_gap_s(result))),
        ("Slowest recovery", _slowest_recovery(result.rounds)),
    ]
    return f'<dl class="figures">{_pairs(figures, "<div>{}</div>")}</dl>'


def _slowest_recovery(rounds: Sequence[RoundResult]) -> str:
    """A round without a recovery must not hide behind those with one."""
    times_s = [each.recovery_s for each in rounds if each.recovery_s is not None]
    return "not seen" if len(times_s) < len(rounds) else tenths(max(times_s, default=None))


def _pictures(result: ChaosResult, seconds: range) -> str:
    drawn = "\n".join(picture.inline(result, seconds, size) for size in style.WIDTHS)
    return f'<div class="inside">{drawn}</div>'


def _close_up(result: ChaosResult) -> str:
    """A long run has no space for names and single seconds, so one minute of it is shown
    again."""
    if end_s(result) <= 3 * CLOSE_UP_S or not result.rounds:
        return ""
    one = result.rounds[-1]
    if one.recovery_s is None:
        title, what = "The minute of the last round", "The last round"
    else:
        one = max(result.rounds, key=lambda each: (each.has_majority, each.gap_s or 0))
        title = "The minute of the longest gap"
        what = f"The longest gap{' with a majority' * one.has_majority}, {tenths(one.gap_s)},"
    remark = f"{what} came with \N{LEFT DOUBLE QUOTATION MARK}{formatting.kind(one)}"
    remark += f"\N{RIGHT DOUBLE QUOTATION MARK} at {formatting.clock(one.began_s)}."
    return _card(title, _pictures(result, minute_around(result, one.began_s)), remark)


def _checks(result: ChaosResult) -> str:
    header = ("Result", "Claim", "Evidence")
    rows: list[str] = []
    for subject, checks in formatting.by_subject(result.checks).items():
        rows.append(_divider(markup(subject), header))
        rows += (_row(_badge(c.status), markup(c.claim), markup(c.evidence)) for c in checks)
    return _card("What was checked", _table("checks", header, rows)) if rows else ""


def _gaps(rounds: list[RoundResult]) -> str:
    if not rounds:
        return ""
    scale_s = max(each.gap_s or 0 for each in rounds) or 1
    header = ("Fault", "Rounds", "Median gap", "Longest gap", "Slowest recovery", "Median, longest")
    rows: list[str] = []
    for has_majority, (side, title, meaning) in _SIDES.items():
        kinds = _by_kind([each for each in rounds if each.has_majority == has_majority])
        if kinds:
            rows.append(_divider(f'{title}<span class="muted">: {meaning}</span>', header))
        rows += (_kind(name, its_rounds, side, scale_s) for name, its_rounds in kinds)
    return _card("The gap after each fault", _table("kinds", header, rows) + _rounds(rounds), _GAP)


def _by_kind(rounds: list[RoundResult]) -> list[tuple[str, list[RoundResult]]]:
    """The longest gaps first. Faults that came together count for neither of their kinds."""
    pairs = {formatting.kind(each) for each in rounds if len(each.names) > 1}
    kinds: dict[str, list[RoundResult]] = defaultdict(list)
    for each in rounds:
        is_pooled = len(each.names) > 1 and len(pairs) > _PAIRS_MAX
        kinds["several faults at once" if is_pooled else formatting.kind(each)].append(each)
    return sorted(kinds.items(), key=lambda pair: -max(each.gap_s or 0 for each in pair[1]))


def _kind(name: str, rounds: list[RoundResult], side: str, scale_s: float) -> str:
    gaps_s = [each.gap_s for each in rounds if each.gap_s is not None]
    median_s, longest_s = (statistics.median(gaps_s), max(gaps_s)) if gaps_s else (None, None)
    bar = ""
    if median_s is not None and longest_s:
        shares = f"width: {longest_s / scale_s:.1%}; --median: {median_s / longest_s:.0%}"
        bar = f'<div class="bar {side}" style="{shares}"></div>'
    figures = (f"{len(rounds):,}", tenths(median_s), tenths(longest_s), _slowest_recovery(rounds))
    return _row(markup(name), *figures, bar)


def _rounds(rounds: list[RoundResult]) -> str:
    shown, title = rounds, f"Every round ({len(rounds):,})"
    if len(rounds) > ROUNDS_MAX:
        worst = sorted(rounds, key=lambda each: (each.recovery_s is not None, -(each.gap_s or 0)))
        shown = sorted(worst[:ROUNDS_MAX], key=lambda each: each.began_s)
        title = f"The {ROUNDS_MAX:,} rounds with the longest gaps (report.json has {len(rounds):,})"
    header = ("Began", "Faults", "Nodes", "Majority", "Lasted", "Gap", "Recovery")
    rows = (
        _row(
            formatting.clock(each.began_s),
            markup(formatting.kind(each)),
            formatting.nodes(each) or formatting.NONE,
            "yes" if each.has_majority else "no",
            "never healed" if each.healed_s is None else tenths(each.healed_s - each.began_s),
            tenths(each.gap_s),
            _slowest_recovery([each]),
        )
        for each in shown
    )
    return f"<details><summary>{title}</summary>{_table('rounds', header, rows)}</details>"


def _phases(phases: list[PhaseResult]) -> str:
    if not phases:
        return ""
    shown = sorted(phases, key=lambda each: not liveness.is_late(each))[:ROUNDS_MAX]
    header = ("Began", "Conditions", "Lasted", "Bound", "Worst wait", "Allowance", "Result")
    rows = (
        _row(
            formatting.clock(each.began_s),
            markup(liveness.conditions(each)),
            tenths(each.ended_s - each.began_s),
            tenths(each.bound_s),
            tenths(each.worst.seconds if each.worst else None),
            tenths(each.worst.allowance_s if each.worst else None),
            _judged(each),
        )
        for each in shown
    )
    return _card("Under sustained faults", _table("rounds", header, rows), _PHASES)


def _judged(phase: PhaseResult) -> str:
    if liveness.could_fail(phase):
        return _badge(CheckStatus.FAILED if liveness.is_late(phase) else CheckStatus.GOOD)
    return "machine too busy" if phase.has_majority else "no majority"


def _run(result: ChaosResult) -> str:
    facts = {
        "Seed": str(result.seed),
        "Release": result.release,
        "Cluster": result.cluster,
        "Machine": result.machine,
        "Began": result.began,
        "Took": formatting.duration(result.seconds),
    }
    command = _command(result) if result.verdict is CheckStatus.GOOD else ""
    return _card("This run", _facts(pair for pair in facts.items() if pair[1]) + command)
