"""The commands of `flo workflow` that concern runs."""

import json
from dataclasses import asdict
from pathlib import Path
from typing import Any, TypedDict, Unpack

import click

from flo._util.display import escaped, moment, relative
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import file_option
from flo.cli.common.settings import Settings, global_options, idempotency_option, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.runs import run_print
from flo.cli.runs.run_inputs import input_of
from flo.cli.runs.run_reports import print_end, run_argument
from flo.client import FloClient
from flo.wire.messages.workflow import STATUSES
from flo.workflow_types import (
    WorkflowEvent,
    WorkflowHistoryOptions,
    WorkflowListRunsOptions,
    WorkflowRunInfo,
    WorkflowStartOptions,
)

_COLOURS = {**run_print.COLOURS, "pending": "yellow"}
_VALUE_CHARACTERS = 200

version_option = click.option(
    "--version", "-v", help="Use this workflow version instead of the newest."
)
limit_option = click.option(
    "--limit",
    "-l",
    default=100,
    show_default=True,
    type=click.IntRange(1, 1_000_000),
    metavar="N",
    help="Maximum number of results to print.",
)


class _StartOptions(TypedDict):
    given: str | None
    file: Path | None
    version: str | None
    key: str | None
    run_id: str | None
    wait: bool


def _json_of(argument: str | None, option: str | None, file: Path | None, name: str) -> bytes:
    if argument is not None and option is not None:
        raise click.UsageError(f"pass either {name} or --{name.lower()}")
    return input_of(option if argument is None else argument, file, raw=None, name=name)


@click.command("start")
@click.argument("name")
@click.argument("value", metavar="[INPUT]", required=False)
@click.option("--input", "given", metavar="JSON", help="Alternative to the INPUT argument.")
@file_option
@version_option
@idempotency_option(
    "--idempotency-key", "-k", text="Idempotency key: a second start returns the existing run."
)
@click.option(
    "--run-id",
    "-r",
    metavar="NAME",
    help="A name for the run, which commands accept instead of its id.",
)
@click.option("--wait", is_flag=True, help="Wait until the run ends, and print its output.")
@global_options
@pass_settings
def start(
    settings: Settings, name: str, value: str | None, **options: Unpack[_StartOptions]
) -> None:
    """Start a run of a workflow, and print its id.

    INPUT is JSON, by default {}; - reads stdin. With --wait the exit code is 1 unless the run
    completes.

    \b
    JSON: {"run_id"}; with --wait as of flo workflow status

    \b
    Example: flo workflow start order '{"amount": 40}' --run-id order-7
    """
    data = _json_of(value, options["given"], options["file"], "INPUT")

    async def work(client: FloClient) -> int:
        how = WorkflowStartOptions(None, options["key"], options["run_id"], options["version"])
        run_id = await client.workflow.start(name, data, how)
        if not options["wait"]:
            output.print_result({"run_id": run_id}, escaped(run_id), settings.output_format)
            return EXIT_OK
        if settings.output_format == "json":
            return await _show(client, settings, run_id, wait=True)
        return await print_end(client, settings, await client.workflow.id_of(run_id))

    with_client(settings, work)


@click.command("status")
@run_argument
@click.option("--wait", is_flag=True, help="Wait until the run ends before showing it.")
@global_options
@pass_settings
def status(settings: Settings, run_id: str, *, wait: bool) -> None:
    """Show a run: its step, what it waits for, and its output or error.

    With --wait the exit code is 1 unless the run completes.

    \b
    JSON: {"run_id", "workflow", "version", "status", "current_step", "input", "created_at",
      "started_at", "completed_at", "wait_signal", "output", "error", "search_attributes"}

    \b
    Example: flo workflow status order-7
    """
    with_client(settings, lambda client: _show(client, settings, run_id, wait=wait))


async def _show(client: FloClient, settings: Settings, run_id: str, *, wait: bool) -> int:
    run = await (client.workflow.wait if wait else client.workflow.status)(run_id)
    if settings.output_format == "json":
        fields = dict.fromkeys(("completed_at", "wait_signal", "output", "error")) | run
        for name in ("input", "output"):
            if name in run:
                del fields[name]
                fields |= output.value_fields(run[name], name)
        output.print_json({"search_attributes": {}} | fields)
    else:
        _print_run(run)
    return EXIT_NO if wait and run["status"] != "completed" else EXIT_OK


def _print_run(run: dict[str, Any]) -> None:
    fact, attributes = run_print.print_fact, run.get("search_attributes")
    fact("run", run["run_id"])
    fact("workflow", f"{run['workflow']}, version {run['version']}")
    fact("status", run["status"], _COLOURS.get(run["status"]))
    fact("step", run["current_step"])
    fact("signal", run.get("wait_signal"))
    for line in run.get("error", "").splitlines():
        fact("error", line, "red")
    for name in ("input", "output"):
        fact(name, run_print.brief(run.get(name, b""), _VALUE_CHARACTERS))
    fact("search", attributes and json.dumps(attributes, ensure_ascii=False))
    fact("created", moment(run["created_at"]))
    fact("ended", moment(run["completed_at"]) if "completed_at" in run else None)


@click.command("signal")
@run_argument
@click.argument("words", metavar="[TYPE] [PAYLOAD]", nargs=-1)
@click.option("--type", "-t", "kind", metavar="TYPE", help="Alternative to the TYPE argument.")
@click.option("--payload", "-p", metavar="JSON", help="Alternative to the PAYLOAD argument.")
@file_option
@global_options
@pass_settings
def signal(
    settings: Settings,
    run_id: str,
    words: tuple[str, ...],
    *,
    kind: str | None,
    payload: str | None,
    file: Path | None,
) -> None:
    """Send a run a signal, which it keeps until a step waits for its type.

    PAYLOAD is JSON; - reads stdin. It becomes the output of that step.

    \b
    JSON: {"run_id", "sent"}

    \b
    Example: flo workflow signal order-7 approval '{"by": "Ada"}'
    """
    given = words if kind is None else (kind, *words)
    if len(given) not in (1, 2):
        raise click.UsageError("pass the signal's TYPE, and at most one PAYLOAD")
    data = _json_of(given[1] if given[1:] else None, payload, file, "PAYLOAD")

    async def work(client: FloClient) -> int:
        await client.workflow.signal(run_id, given[0], data)
        text = f"sent {escaped(given[0])}"
        output.print_result({"run_id": run_id, "sent": given[0]}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@click.command("cancel")
@run_argument
@click.option("--reason", "-r", help="Reason, stored in the run's history.")
@global_options
@pass_settings
def cancel(settings: Settings, run_id: str, reason: str | None) -> None:
    """Cancel a run and what it waits for; exit code 1 when it has already ended in another state.

    \b
    JSON: {"run_id", "status"}

    \b
    Example: flo workflow cancel order-7 --reason "out of stock"
    """

    async def work(client: FloClient) -> int:
        await client.workflow.cancel(run_id, reason)
        ended = (await client.workflow.status(run_id))["status"]
        if ended == "cancelled" or settings.output_format == "json":
            output.print_result({"run_id": run_id, "status": ended}, ended, settings.output_format)
        else:
            echo(f"flo: run {run_id} has ended already: {ended}", err=True)
        return EXIT_OK if ended == "cancelled" else EXIT_NO

    with_client(settings, work)


@click.command("history")
@run_argument
@limit_option
@global_options
@pass_settings
def history(settings: Settings, run_id: str, limit: int) -> None:
    """Print what has happened in a run, oldest first.

    \b
    JSON: {"events": [{"type", "detail", "timestamp"}], "more"}

    \b
    Example: flo workflow history order-7
    """

    async def work(client: FloClient) -> int:
        found: list[WorkflowEvent] = []
        options = WorkflowHistoryOptions(limit=limit + 1)
        while len(found) <= limit:
            page = await client.workflow.events(run_id, options)
            found += page.events
            if page.cursor is None:
                break
            options.cursor = page.cursor
        events, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"events": [asdict(each) for each in events], "more": more})
        else:
            rows = ((moment(each.timestamp), each.type, each.detail) for each in events)
            output.print_rows(("WHEN", "EVENT", "DETAIL"), rows)
            output.print_more(limit, "events", more=more)
        return EXIT_OK

    with_client(settings, work)


@click.command("list-runs")
@click.argument("name", required=False)
@click.option("--workflow", "-w", metavar="NAME", help="Alternative to the NAME argument.")
@click.option(
    "--status", "-s", "wanted", type=click.Choice(STATUSES), help="Only runs with this status."
)
@click.option(
    "--search",
    "-q",
    metavar="TEXT",
    help="Only runs with this text in their id, workflow, step, input or search attributes.",
)
@limit_option
@global_options
@pass_settings
def list_runs(
    settings: Settings,
    name: str | None,
    *,
    workflow: str | None,
    wanted: str | None,
    search: str | None,
    limit: int,
) -> None:
    """List the runs of the workflow NAME, or of all, newest first.

    \b
    JSON: {"runs": [{"run_id", "workflow", "status", "created_at"}], "more"}

    \b
    Example: flo workflow list-runs order --status waiting --search ada
    """
    if name is not None and workflow is not None:
        raise click.UsageError("pass either NAME or --workflow")
    options = WorkflowListRunsOptions(None, name or workflow, wanted, None, limit + 1, search)

    async def work(client: FloClient) -> int:
        found: list[WorkflowRunInfo] = []
        while len(found) <= limit:
            page = await client.workflow.runs(options)
            found += page.runs
            if page.cursor is None:
                break
            options.cursor = page.cursor
        only = options.workflow_name
        if only and not found and await client.workflow.get_definition(only) is None:
            output.print_not_found(f"no such workflow: {only}", settings.output_format)
            return EXIT_NO
        runs, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"runs": [asdict(each) for each in runs], "more": more})
        else:
            rows = (
                (run.run_id, run.workflow, run.status, relative(run.created_at)) for run in runs
            )
            output.print_rows(("RUN", "WORKFLOW", "STATUS", "CREATED"), rows, _COLOURS)
            output.print_more(limit, "runs", more=more)
        return EXIT_OK

    with_client(settings, work)


COMMANDS = (start, status, signal, cancel, history, list_runs)
