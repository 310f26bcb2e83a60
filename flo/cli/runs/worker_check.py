"""`flo worker check`: replays the open runs against the code of an app."""

import sys
from contextlib import redirect_stdout
from dataclasses import asdict
from typing import NoReturn

from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo
from flo.cli.runs.worker_app import load_app
from flo.client import FloClient
from flo.exceptions import FloError
from flo.testing import CheckReport, check

_PHRASES = {
    "blocks": "would block",
    "repeats": "may repeat a step",
    "fails": "would fail",
    "unknown": "could not be checked",
}


def check_runs(settings: Settings, target: str) -> NoReturn:
    """What the app prints goes to stderr, so that stdout has only the report."""
    try:
        with redirect_stdout(sys.stderr):
            app = load_app(target)
    except FloError as error:
        output.print_error(error, settings.output_format)
        raise SystemExit(output.exit_code(error)) from None

    async def work(client: FloClient) -> int:
        progress = Progress("checked", things="runs")
        try:
            with redirect_stdout(sys.stderr):
                report: CheckReport = await check(
                    app, client, progress=lambda _, total: progress.add(1, f" of {total:,}")
                )
        finally:
            progress.clear()
        if settings.output_format == "json":
            output.print_json({"ok": report.ok, **asdict(report)})
        else:
            _print(report, client.namespace)
        return output.EXIT_OK if report.ok else output.EXIT_NO

    with_client(settings, work)


def _print(report: CheckReport, namespace: str) -> None:
    for run in report.problems:
        echo(escaped(f"{run.id} of {run.function} {_PHRASES[run.verdict]}: {run.reason}"))
    fitting = report.checked - len(report.problems)
    echo(f"{fitting:,} of {report.checked:,} open runs in namespace {namespace!r} match this code")
    if report.unmarked:
        echo(f"{report.unmarked:,} have steps from before 0.13, whose arguments are not compared")
