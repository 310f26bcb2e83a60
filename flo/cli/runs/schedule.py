"""`flo schedule`: the schedules of functions and workflows."""

from collections.abc import Awaitable, Callable
from dataclasses import asdict

import click

from flo._util.display import moment
from flo._util.durations import UNITS_MS
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.runs.run_reports import print_end
from flo.client import FloClient
from flo.functions.schedule_types import ScheduleInfo
from flo.functions.schedules import ScheduleOperations

_HEADER = ("FUNCTION", "RULE", "ZONE", "STATE", "NEXT", "LAST", "NAME")
_COLOURS = {"active": "green", "paused": "yellow"}


@click.group("schedule", cls=CommandGroup)
def schedule_group() -> None:
    """List, pause and run the schedules of functions and workflows.

    A function gets its schedule from every= in its code, a workflow from schedule: in its
    definition. Here a workflow is named @workflow/NAME. Programs create further schedules with
    client.schedules.set; pass the NAME of such a schedule after its FUNCTION.

    \b
    Example: flo schedule ls
    """


@schedule_group.command("ls")
@click.argument("function", required=False)
@global_options
@pass_settings
def ls(settings: Settings, function: str | None) -> None:
    """List the schedules of FUNCTION, or all, with their next and last scheduled times.

    \b
    JSON: {"schedules": [{"function", "cron", "interval_ms", "timezone", "max_concurrent",
      "paused", "next_ms", "last_ms", "last_run", "skipped", "name", "tags"}]}

    \b
    Example: flo schedule ls
    """

    async def work(client: FloClient) -> int:
        found = await client.schedules.list(function)
        if settings.output_format == "json":
            output.print_json({"schedules": [asdict(each) for each in found]})
        elif found:
            width = None if any(each.name for each in found) else -1
            output.print_rows(_HEADER[:width], (_row(each)[:width] for each in found), _COLOURS)
        elif output.is_terminal("stdout"):
            whose = "in this namespace" if function is None else f"of {function!r}"
            echo(f"flo: there are no schedules {whose}", err=True)
        return EXIT_OK

    with_client(settings, work)


def _row(schedule: ScheduleInfo) -> tuple[str, ...]:
    return (
        schedule.function,
        schedule.cron or f"every {_exactly(schedule.interval_ms or 0)}",
        schedule.timezone,
        "paused" if schedule.paused else "active",
        *(moment(at) if at else "-" for at in (schedule.next_ms, schedule.last_ms)),
        schedule.name or "-",
    )


def _exactly(ms: int) -> str:
    unit = next(each for each in ("d", "h", "m", "s", "ms") if ms % UNITS_MS[each] == 0)
    return f"{ms // UNITS_MS[unit]}{unit}"


@schedule_group.command("pause")
@click.argument("function")
@click.argument("name", required=False)
@global_options
@pass_settings
def pause(settings: Settings, function: str, name: str | None) -> None:
    """Pause the schedule of FUNCTION; exit code 1 when it is paused already.

    Scheduled times are skipped until it is resumed, also across worker restarts and deployments.

    \b
    JSON: {"function", "changed"}

    \b
    Example: flo schedule pause report
    """
    _order(
        settings, function, name, ScheduleOperations.pause, "paused", why_not="is paused already"
    )


@schedule_group.command("resume")
@click.argument("function")
@click.argument("name", required=False)
@global_options
@pass_settings
def resume(settings: Settings, function: str, name: str | None) -> None:
    """Resume the schedule of FUNCTION at its next time; exit code 1 when it is not paused.

    \b
    JSON: {"function", "changed"}

    \b
    Example: flo schedule resume report
    """
    _order(settings, function, name, ScheduleOperations.resume, "resumed", why_not="is not paused")


@schedule_group.command("run")
@click.argument("function")
@click.argument("name", required=False)
@click.option("--wait", is_flag=True, help="Wait for the end of the run, and print its result.")
@global_options
@pass_settings
def run(settings: Settings, function: str, name: str | None, *, wait: bool) -> None:
    """Start a run of FUNCTION now, with the input of its schedule, and print its id.

    The scheduled times do not change. With --wait the exit code is 1 unless the run completes.

    \b
    JSON: {"id"}; with --wait as for flo run show

    \b
    Example: flo schedule run report
    """

    async def work(client: FloClient) -> int:
        started = await client.schedules.run(function, name)
        if wait:
            return await print_end(client, settings, started.id)
        output.print_result({"id": started.id}, started.id, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@schedule_group.command("delete")
@click.argument("function")
@click.argument("name", required=False)
@global_options
@pass_settings
def delete(settings: Settings, function: str, name: str | None) -> None:
    """Remove the schedule NAME of FUNCTION, or that of a FUNCTION whose code is gone.

    A worker that still has the function with every= sets that schedule again when it starts.

    \b
    JSON: {"function", "deleted"}

    \b
    Example: flo schedule delete report
    """

    async def work(client: FloClient) -> int:
        await client.schedules.delete(function, name)
        document = {"function": function, "deleted": True}
        output.print_result(document, "deleted", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _order(
    settings: Settings,
    function: str,
    name: str | None,
    give: Callable[[ScheduleOperations, str, str | None], Awaitable[bool]],
    done: str,
    *,
    why_not: str,
) -> None:
    async def work(client: FloClient) -> int:
        changed = await give(client.schedules, function, name)
        if changed or settings.output_format == "json":
            document = {"function": function, "changed": changed}
            output.print_result(document, done, settings.output_format)
        else:
            named = "" if name is None else f" {name!r}"
            echo(f"flo: the schedule{named} of {function!r} {why_not}", err=True)
        return EXIT_OK if changed else EXIT_NO

    with_client(settings, work)
