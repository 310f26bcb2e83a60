"""`flo function`: the functions that workers have registered."""

import click

from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import limit_option, prefix_argument
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.client import FloClient
from flo.functions.run_types import FunctionInfo

_HEADER = ("FUNCTION", "APP", "STATE", "READY", "RUNNING", "WAITING", "DELAYED", "FAILED", "LIMITS")
_INTERNAL = "@"
"""The prefix of the functions that implement workflows, schedules and events."""


@click.group("function", cls=CommandGroup)
def function_group() -> None:
    """List and delete functions.

    A worker registers the functions of its app when it starts. Use flo run to manage their runs.

    \b
    Example: flo function ls
    """


@function_group.command("ls")
@prefix_argument
@limit_option
@global_options
@pass_settings
def ls(settings: Settings, prefix: str, limit: int) -> None:
    """List the functions whose names begin with PREFIX, with their run counts.

    Actions are listed too, without an app. A deleted function is listed while it still has runs.
    DELAYED includes blocked runs, and FAILED includes runs that timed out. LIMITS has the
    function's key, concurrency, throttle and debounce; throttle_ms is the time between two runs.

    \b
    JSON: {"functions": [{"function", "app", "deleted", "attempts", "counts", "limits"}], "more"}

    \b
    Example: flo function ls
    """

    async def work(client: FloClient) -> int:
        found = [
            each
            for each in await client.runs.functions()
            if each.name.startswith(prefix) and not each.name.startswith(_INTERNAL)
        ]
        functions, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"functions": list(map(_fields, functions)), "more": more})
        else:
            output.print_rows(_HEADER, map(_row, functions))
            output.print_more(limit, "functions", more=more)
        return EXIT_OK

    with_client(settings, work)


@function_group.command("delete")
@click.argument("name")
@global_options
@pass_settings
def delete(settings: Settings, name: str) -> None:
    """Delete the function NAME, with its event trigger and schedule.

    Existing runs continue; cancel them with flo run cancel --function NAME. A worker that still has
    the function registers it again when it starts. The exit code is 1 if there is no such function.

    \b
    JSON: {"function", "deleted"}

    \b
    Example: flo function delete checkout
    """

    async def work(client: FloClient) -> int:
        await client.action.delete(name)
        text = f"deleted {escaped(name)}"
        output.print_result({"function": name, "deleted": True}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _fields(function: FunctionInfo) -> dict[str, object]:
    return {
        "function": function.name,
        "app": function.app,
        "deleted": function.deleted,
        "attempts": function.attempts,
        "counts": function.counts,
        "limits": function.limits,
    }


def _row(function: FunctionInfo) -> tuple[object, ...]:
    counts = function.counts
    unfinished = counts["ready"], counts["running"], counts["waiting"], counts["delayed"]
    failed = counts["failed"] + counts["timed_out"]
    state = "deleted" if function.deleted else "active"
    limits = [name if it is True else f"{name}={it}" for name, it in function.limits.items()]
    return function.name, function.app or "-", state, *unfinished, failed, " ".join(limits) or "-"
