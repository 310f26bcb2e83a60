"""Prints a run's history, and the run as it was at a time."""

from dataclasses import asdict
from datetime import datetime

from flo.cli.common import output
from flo.cli.common.output import EXIT_OK
from flo.cli.common.settings import Settings
from flo.cli.runs import run_print
from flo.cli.runs.run_reports import find_run
from flo.client import FloClient
from flo.functions.run_types import RunEntry

_FORMER_CHARACTERS = 80
_COLOURS = {
    "run.completed": "green",
    **dict.fromkeys(("run.failed", "run.timed_out", "attempt.failed", "attempt.lost"), "red"),
    **dict.fromkeys(("step.failed", "step.timed_out", "saga.compensation.failed"), "red"),
    **dict.fromkeys(("run.paused", "step.patched", "step.injected"), "yellow"),
}


async def print_history(
    client: FloClient, settings: Settings, run_id: str, at_ms: int | None
) -> int:
    run, is_json = await find_run(client, run_id), settings.output_format == "json"
    if at_ms is not None:
        details = await run.details(at_ms)
        if is_json:
            output.print_json(run_print.fields(details, []))
        else:
            run_print.print_fact("at", _time(at_ms))
            run_print.print_run(details, [])
    elif is_json:
        output.print_json({"entries": list(map(_fields, await run.history()))})
    else:
        rows = map(_row, await run.history())
        output.print_rows(("WHEN", "TYPE", "STEP", "WHAT"), rows, _COLOURS)
    return EXIT_OK


def _fields(entry: RunEntry) -> dict[str, object]:
    found = asdict(entry)
    for name in ("output", "former"):
        if found[name] is not None:
            found.update(output.value_fields(found.pop(name), name))
    return found


def _row(entry: RunEntry) -> tuple[object, ...]:
    was = "" if entry.former is None else run_print.brief(entry.former, _FORMER_CHARACTERS)
    step = "-" if entry.step is None else entry.step
    return _time(entry.at_ms), entry.type, step, entry.summary + (was and f" (it was {was})")


def _time(at_ms: int) -> str:
    """As `--at` reads it."""
    return (
        f"{datetime.fromtimestamp(at_ms // 1000).astimezone():%Y-%m-%d %H:%M:%S}.{at_ms % 1000:03}"
    )
