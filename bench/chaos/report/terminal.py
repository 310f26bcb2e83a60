"""What the terminal shows at the end of a run."""

import shutil
from io import StringIO
from textwrap import indent

import click
from rich.console import Console
from rich.table import Table
from rich.text import Text

from bench.chaos.report import formatting
from bench.chaos.result import ChaosResult, CheckResult, CheckStatus
from flo._util.display import escaped
from flo.cli.common.output import is_terminal

_COLOURS = {
    CheckStatus.GOOD: "green",
    CheckStatus.FAILED: "red",
    CheckStatus.INCONCLUSIVE: "yellow",
}
_DETAIL_MAX = 6000


def summary(result: ChaosResult) -> str:
    """A table with colours if stdout is a terminal, else plain lines. The last is the verdict."""
    has_colours = is_terminal("stdout")

    def coloured(text: str, status: CheckStatus) -> str:
        return click.style(text, fg=_COLOURS[status], bold=True) if has_colours else text

    parts = [_table(result.checks) if has_colours else "\n".join(map(_line, result.checks))]
    left_out = (escaped(f"left out: {group}: {why}") for group, why in result.left_out.items())
    parts.append("\n".join(left_out))
    for each in formatting.findings(result):
        title = coloured(escaped(f"{each.status}: {each.subject}: {each.claim}"), each.status)
        detail = indent(escaped(formatting.explanation(each, _DETAIL_MAX), "\n\t"), "    ")
        parts.append(f"{title}\n{detail}".rstrip())
    if result.verdict is not CheckStatus.GOOD:
        parts.append(f"This command repeats the run:\n    {escaped(result.command)}")
    ending = [
        formatting.outcome(result),
        _figures(result),
        coloured(result.verdict, result.verdict),
    ]
    return "\n\n".join(filter(None, [*parts, "\n".join(ending)]))


def _figures(result: ChaosResult) -> str:
    text = f"{formatting.counted(formatting.calls(result), 'call')} succeeded."
    if (gap_s := formatting.longest_gap_s(result)) is None:
        return text
    return f"{text} With a majority, the longest gap in writes was {formatting.tenths(gap_s)}."


def _line(check: CheckResult) -> str:
    cells = (formatting.mark(check.status), check.subject, check.claim, check.evidence)
    return "\t".join(map(escaped, cells))


def _table(checks: list[CheckResult]) -> str:
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(no_wrap=True)
    table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    for subject, its_checks in formatting.by_subject(checks).items():
        for index, each in enumerate(its_checks):
            said = Text(escaped(each.claim))
            if each.evidence:
                said.append(f"\n{escaped(each.evidence)}", "dim")
            name = Text("" if index else escaped(subject), "bold")
            table.add_row(name, Text(formatting.mark(each.status), _COLOURS[each.status]), said)
    text = StringIO()
    Console(file=text, force_terminal=True, width=shutil.get_terminal_size().columns).print(table)
    return "\n".join(each.rstrip() for each in text.getvalue().splitlines())
