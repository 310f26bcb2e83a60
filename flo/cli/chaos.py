"""`flo chaos`: faults, mixed traffic, and a verdict. `bench.chaos` does the work."""

import sys
from pathlib import Path
from typing import Any

import click

from flo.cli.bench import need_benches
from flo.cli.common import output
from flo.cli.common.parameters import duration_option, number_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo

_HOURS_MAX = 6
"""The histories stay in memory until they are judged."""
_ROUNDS_MAX = 50_000
"""More than the longest duration has, so that its repetition is accepted."""


@click.command("chaos")
@duration_option(
    "--duration",
    f"How long to inject faults, from 1s to {_HOURS_MAX}h. [60s, or no limit with --rounds]",
    metavar="S",
    least=1_000,
    most=_HOURS_MAX * 3_600_000,
)
@number_option(
    "--rounds", "N", f"Stop after N rounds of faults; at most {_ROUNDS_MAX}.", most=_ROUNDS_MAX
)
@number_option(
    "--seed",
    "N",
    "Random seed; the same seed produces the same faults. [random]",
    least=0,
    most=(1 << 53) - 1,
)
@click.option(
    "--faults",
    metavar="GROUPS",
    multiple=True,
    help="Fault groups to inject, for example kill,cut. [all available]",
)
@click.option(
    "--loads",
    metavar="LOADS",
    multiple=True,
    help="Workloads to run, for example keys,queues. [all]",
)
@click.option(
    "--plant",
    metavar="DEFECT",
    help="Enable a deliberate bug in the nodes, to confirm that the checks detect it.",
)
@click.option(
    "--list", "lists", is_flag=True, help="List the available faults, workloads and defects."
)
@click.option(
    "--hurt",
    metavar="FILE",
    type=click.Path(readable=False, path_type=Path),
    help="Inject faults into the existing cluster at --host, using the commands in this TOML file.",
)
@click.option(
    "--out",
    metavar="FOLDER",
    type=click.Path(file_okay=False, path_type=Path),
    help="A new or empty folder for the report and the nodes' data. [flo-chaos-SEED]",
)
@click.option("--keep", is_flag=True, help="Keep histories, logs and data even if the run passes.")
@click.option("--json", "as_json", is_flag=True, help="The same as --format json.")
@global_options
@pass_settings
def chaos_command(settings: Settings, /, *, as_json: bool, **options: Any) -> None:  # noqa: ANN401
    """Inject faults into a cluster under load, and verify every response.

    Starts a cluster of its own. While clients use all primitives, it kills and freezes nodes, cuts
    links, fills disks, cuts the power, skews clocks and changes members. Then it heals everything,
    checks the responses that clients received, and writes a report. Only with --hurt does it touch
    another cluster. docs/reference/chaos.md is the manual.

    The groups lasting-links and lasting-disks sustain high latency, a broken link or slow syncs for
    10 s or more, and kill a node halfway. While a majority is connected, every partition must
    commit within 1 s + 6 round trips + 4 syncs after the kill (6 syncs before it), plus the
    measured time in which the machine did not run the nodes. These groups come after all others, so
    a short run may not reach them.

    A passing run keeps only the report; any other run also keeps histories, logs, data and
    repeat.sh. The first Ctrl-C ends the faults, and the run is checked; a second one cancels it.

    The exit code is 0 if all checks pass, 1 if a guarantee was violated, and 3 if the run is
    inconclusive or cannot start.

    \b
    JSON: {"format", "verdict", "seed", "command", "release", "machine", "cluster", "began",
      "seconds", "checks": [{"subject", "claim", "evidence", "status", "detail"}],
      "rounds": [{..., "phases": [...]}], "left_out": {group: reason}, "timeline": [...], "folder"};
      with --list {"faults": {group: [kinds]}, "loads": {name: text}, "defects": {name: text}}

    \b
    Example: flo chaos
    Example: flo chaos --duration 10m --faults kill,power --loads keys,queues
    Example: flo chaos --faults lasting-links,lasting-disks --rounds 4
    Example: flo chaos --plant stale-read
    Example: flo chaos --host a:9000,b:9000,c:9000 --hurt hooks.toml
    """
    if as_json:
        settings.output_format = "json"
    if problem := _why_not_here():
        if settings.output_format == "json":
            output.print_error_fields("CANNOT_START", problem)
        else:
            echo(f"flo: {problem}", err=True)
        raise SystemExit(output.EXIT_FAILED)
    need_benches()
    from bench.chaos.command import ChaosOptions, carry_out

    raise SystemExit(carry_out(settings, ChaosOptions(**options)))


def _why_not_here() -> str:
    system: str = sys.platform
    if system != "linux":
        return f"flo chaos needs Linux, and this is {system}: run it in a container or a VM"
    if sys.flags.optimize:
        return "the checkers of flo chaos use assert: run it without python -O and PYTHONOPTIMIZE"
    return ""
