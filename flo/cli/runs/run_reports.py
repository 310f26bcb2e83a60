"""Reads and prints runs, for `flo run` and `flo action` alike."""

from collections.abc import Sequence
from contextlib import aclosing, suppress

import click

from flo._util.display import escaped, relative, span
from flo.cli.common import output
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import number_option
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo, echo_unescaped
from flo.cli.runs import run_print
from flo.cli.runs.run_filters import Filters
from flo.client import FloClient
from flo.exceptions import NotFoundError, RequestTimeoutError, RunFailedError
from flo.functions._history.conversions import listed_fields
from flo.functions._history.reasons import read_reasons
from flo.functions.run import Run
from flo.functions.run_types import RunDetails, RunInfo
from flo.functions.runs import LIST_MAX

_QUIET_S = 2
"""After this time `--wait` tells a terminal what it waits for."""
_REASON_CHARACTERS = 120
_HEADER = (
    "RUN",
    "FUNCTION",
    "STATE",
    "CREATED",
    "TOOK",
    "STEPS",
    "BLOCKED",
    "KEY",
    "ERROR",
    "TAGS",
    "ROLLBACK",
)
_ALWAYS_SHOWN = _HEADER.index("BLOCKED")

run_argument = click.argument("run_id", metavar="RUN")
follow_option = click.option(
    "--follow", "-f", is_flag=True, help="Print changes until the run ends."
)
runs_limit_option = number_option(
    "--limit", "N", "Maximum number of runs to print. [100]", most=LIST_MAX - 1, default=100
)


async def list_runs(client: FloClient, settings: Settings, filters: Filters, limit: int) -> int:
    found = await client.runs.list(**filters, limit=limit + 1)
    runs, more = found[:limit], len(found) > limit
    if settings.output_format == "json":
        output.print_json({"runs": list(map(listed_fields, runs)), "more": more})
    else:
        rows = list(map(_row, runs))
        columns = _columns(rows)
        cells = (["-" if row[at] is None else row[at] for at in columns] for row in rows)
        output.print_rows([_HEADER[at] for at in columns], cells, run_print.COLOURS)
        output.print_more(limit, "runs", more=more)
    return EXIT_OK


def _columns(rows: Sequence[Sequence[object]]) -> Sequence[int]:
    """Leaves out the empty ones of the last columns. In a pipe, each column keeps its place."""
    last = range(_ALWAYS_SHOWN, len(_HEADER))
    shown = [*range(_ALWAYS_SHOWN), *(at for at in last if any(row[at] for row in rows))]
    return shown if output.is_terminal("stdout") else range(shown[-1] + 1)


def _row(run: RunInfo) -> tuple[object, ...]:
    took = span(run.ended_ms - run.created_ms) if run.ended_ms else "-"
    always = run.id, run.function, run_print.state_of(run), relative(run.created_ms), took
    blocked = run.blocked and run_print.brief(run.blocked, _REASON_CHARACTERS)
    error = run.error and run_print.brief(run.error, _REASON_CHARACTERS)
    return (
        *always,
        run.step_count,
        blocked,
        run.key,
        error,
        ",".join(run.tags) or None,
        run.rollback,
    )


async def find_run(client: FloClient, run_id: str) -> Run[object]:
    """The run with this id, or the run of a workflow with this name."""
    with suppress(NotFoundError):
        run_id = await client.workflow.id_of(run_id)
    return client.runs.get(run_id)


async def show_run(client: FloClient, settings: Settings, run_id: str, *, follow: bool) -> int:
    before: RunDetails | None = None
    async with aclosing((await find_run(client, run_id)).follow()) as changes:
        async for run in changes:
            why = await read_reasons(client, run)
            if settings.output_format == "json":
                output.print_json(run_print.fields(run, why))
            elif before is None:
                run_print.print_run(run, why)
            else:
                run_print.print_changes(before, run, why)
            if not follow or run.status.state == "completed":
                return EXIT_OK
            before = run
    return EXIT_NO


async def print_end(client: FloClient, settings: Settings, run_id: str) -> int:
    """Waits for the end of a run, and prints its result or error."""
    run = await _ended(client, run_id)
    if settings.output_format == "json":
        output.print_json(run_print.fields(run, []))
    elif run.output is None:
        failure = RunFailedError(run_id, run.status.state, run.error or "no reason was given")
        echo(f"flo: {failure}", err=True)
    elif output.is_terminal("stdout"):
        echo_unescaped(escaped(run.output, keep="\n\t"))
    else:
        output.print_raw(run.output)
    return EXIT_NO if run.output is None else EXIT_OK


async def _ended(client: FloClient, run_id: str) -> RunDetails:
    handle = client.runs.get(run_id)
    timeout = _QUIET_S if output.is_terminal("stderr") else None
    while True:
        with suppress(RunFailedError, RequestTimeoutError):
            await handle.result(timeout)
        run = await handle.details()
        if run.status.ended:
            return run
        if timeout is not None:
            why = await read_reasons(client, run)
            for line in (f"waiting for {run_id}, which continues after Ctrl-C", *why):
                echo(f"flo: {line}", err=True)
        timeout = None
