"""`flo action`: named jobs that workers in any language run."""

from typing import Unpack

import click

from flo._util.display import escaped, span
from flo.action_types import (
    ActionInfo,
    ActionInvokeOptions,
    ActionListOptions,
    ActionRegisterOptions,
)
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.data import STDIN
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import duration_option, limit_option, number_option, prefix_argument
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.runs.run_filters import Filters, state_option
from flo.cli.runs.run_inputs import StartOptions, input_of, start_options
from flo.cli.runs.run_reports import (
    follow_option,
    list_runs,
    print_end,
    run_argument,
    runs_limit_option,
    show_run,
)
from flo.client import FloClient
from flo.wire.limits import U32_MAX


@click.group("action", cls=CommandGroup)
def action_group() -> None:
    """Manage actions: named jobs for workers in any language.

    flo run cancels and retries their runs.

    \b
    Example: flo action invoke resize photo-7
    """


@action_group.command("register")
@click.argument("name")
@duration_option(
    "--timeout",
    "How long a worker may hold a run without renewing its lease; 0: no limit. [30000]",
    least=0,
    default=30_000,
)
@number_option(
    "--max-retries",
    "N",
    "Number of attempts, including the first. [3]",
    least=0,
    most=U32_MAX,
    default=3,
)
@click.option("--owner", help="Owner to show in the list of actions.")
@global_options
@pass_settings
def register(
    settings: Settings, name: str, timeout: int, max_retries: int, owner: str | None
) -> None:
    """Create an action, or replace its settings.

    Here --timeout is the action's timeout. Put the request's --timeout before the word action.

    \b
    JSON: {"action", "registered"}

    \b
    Example: flo action register resize --timeout 2m --max-retries 5
    """

    async def work(client: FloClient) -> int:
        options = ActionRegisterOptions(timeout_ms=timeout, max_retries=max_retries, owner=owner)
        await client.action.register(name, options=options)
        text = f"registered {escaped(name)}"
        output.print_result({"action": name, "registered": True}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


# The global --timeout gives way to the option that the official command line has here.
register.params = [each for each in register.params if each.name != "timeout_ms"]


@action_group.command("invoke")
@click.argument("name")
@click.argument("value", metavar="[INPUT]", required=False)
@start_options
@global_options
@pass_settings
def invoke(
    settings: Settings, name: str, value: str | None, **options: Unpack[StartOptions]
) -> None:
    """Start a run of an action, and print its id.

    INPUT is any text. A file, or stdin with -, must be JSON unless --raw is given. With --wait the
    exit code is 1 unless the run completes.

    \b
    JSON: {"id"}; with --wait as for flo run show

    \b
    Example: flo action invoke resize '{"width": 640}' --idempotency-key photo-7
    """
    data = input_of(value, options["file"], raw=options["raw"] or value not in (None, STDIN))

    async def work(client: FloClient) -> int:
        how = ActionInvokeOptions(
            labels=options["labels"],
            priority=options["priority"],
            delay_ms=options["delay"],
            idempotency_key=options["key"],
        )
        run_id = (await client.action.invoke(name, data, how)).run_id
        if options["wait"]:
            return await print_end(client, settings, run_id)
        output.print_result({"id": run_id}, run_id, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@action_group.command("status")
@run_argument
@follow_option
@global_options
@pass_settings
def status(settings: Settings, run_id: str, *, follow: bool) -> None:
    """Show a run, as flo run show does.

    \b
    JSON: {"id", "state", "output", "error", ...}, as for flo run show

    \b
    Example: flo action status r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    with_client(settings, lambda client: show_run(client, settings, run_id, follow=follow))


@action_group.command("runs")
@click.argument("name")
@state_option
@runs_limit_option
@global_options
@pass_settings
def runs(settings: Settings, name: str, states: tuple[str, ...], limit: int) -> None:
    """List the runs of an action, newest first.

    \b
    JSON: {"runs": [...], "more"}, as for flo run ls

    \b
    Example: flo action runs resize --state failed
    """
    filters = Filters(function=name, states=states)
    with_client(settings, lambda client: list_runs(client, settings, filters, limit))


@action_group.command("list")
@prefix_argument
@limit_option
@global_options
@pass_settings
def list_actions(settings: Settings, prefix: str, limit: int) -> None:
    """List the actions whose names begin with PREFIX.

    \b
    JSON: {"actions": [{"action", "timeout_ms", "max_retries", "owner"}], "more"}

    \b
    Example: flo action list image-
    """

    async def work(client: FloClient) -> int:
        page = await client.action.list(ActionListOptions(prefix=prefix))
        found = page.actions
        while page.cursor and len(found) <= limit:
            page = await client.action.list(ActionListOptions(prefix=prefix, cursor=page.cursor))
            found += page.actions
        actions, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"actions": [_fields(each) for each in actions], "more": more})
        else:
            output.print_rows(("ACTION", "TIMEOUT", "ATTEMPTS", "OWNER"), map(_row, actions))
            output.print_more(limit, "actions", more=more)
        return EXIT_OK

    with_client(settings, work)


@action_group.command("delete")
@click.argument("name")
@global_options
@pass_settings
def delete(settings: Settings, name: str) -> None:
    """Delete an action or function, with its trigger and schedule; its runs continue.

    \b
    JSON: {"action", "deleted"}

    \b
    Example: flo action delete resize
    """

    async def work(client: FloClient) -> int:
        await client.action.delete(name)
        text = f"deleted {escaped(name)}"
        output.print_result({"action": name, "deleted": True}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _fields(action: ActionInfo) -> dict[str, object]:
    return {
        "action": action.name,
        "timeout_ms": action.timeout_ms,
        "max_retries": action.max_retries,
        "owner": action.description,
    }


def _row(action: ActionInfo) -> tuple[object, ...]:
    timeout = span(action.timeout_ms) if action.timeout_ms else "-"
    return action.name, timeout, action.max_retries, action.description or "-"
