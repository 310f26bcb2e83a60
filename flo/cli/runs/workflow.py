"""`flo workflow`: workflows in YAML or JSON, and their runs."""

from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

import click

from flo._util.display import escaped, relative
from flo._validation.workflow_texts import WorkflowHeader, files_in, heading_of
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.data import STDIN, value_of
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo, echo_unescaped
from flo.cli.runs import workflow_runs
from flo.cli.runs.workflow_check import check, load_checker
from flo.cli.runs.workflow_runs import limit_option, version_option
from flo.client import FloClient
from flo.exceptions import BadRequestError, ValidationError
from flo.workflow_types import (
    WorkflowGetDefinitionOptions,
    WorkflowInfo,
    WorkflowListDefinitionsOptions,
)

_ALIASES = {
    **dict.fromkeys(("list", "ls"), "list-definitions"),
    **dict.fromkeys(("def", "show"), "definition"),
    "get": "status",
    "run": "start",
    "runs": "list-runs",
}


class _WorkflowCommandGroup(CommandGroup):
    """Also knows the other names that the official command line has."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, _ALIASES.get(cmd_name, cmd_name))


@click.group("workflow", cls=_WorkflowCommandGroup, commands=[check, *workflow_runs.COMMANDS])
def workflow_group() -> None:
    """Deploy workflows in YAML or JSON, and start, signal and inspect their runs.

    A RUN is an id, or the name that --run-id gave it. flo run pauses and resumes it.

    \b
    Example: flo workflow create order.yaml
    """


def _read(path: str) -> tuple[bytes, WorkflowHeader]:
    argument, file = (STDIN, None) if path == STDIN else (None, Path(path))
    source = value_of(argument, file, is_parsed=True)
    if b"cron" in source:
        # For its warnings, which the node only logs. Mistakes come with the node's response.
        with suppress(ImportError):
            load_checker()(source)
    try:
        return source, heading_of(source)
    except ValidationError as error:
        raise click.UsageError(escaped(f"{path}: {error}")) from None


@workflow_group.command("create")
@click.argument("path", metavar="[FILE]", required=False, type=click.Path(allow_dash=True))
@click.option(
    "--file", "-f", type=click.Path(allow_dash=True), help="Alternative to the FILE argument."
)
@global_options
@pass_settings
def create(settings: Settings, path: str | None, file: str | None) -> None:
    """Deploy the definition in FILE as its workflow's newest version; - reads stdin.

    Runs keep the definition that they began with.

    \b
    JSON: {"name", "version"}

    \b
    Example: flo workflow create order.yaml
    """
    if (path is None) == (file is None):
        raise click.UsageError("pass either FILE or --file; use - as FILE to read stdin")
    source, (name, version, _) = _read(path or file or "")

    async def work(client: FloClient) -> int:
        await client.workflow.create(name, source)
        text = escaped(f"created {name}, version {version}")
        output.print_result({"name": name, "version": version}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@workflow_group.command("sync")
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, type=click.Path(exists=True))
@global_options
@pass_settings
def sync(settings: Settings, paths: tuple[str, ...]) -> None:
    """Deploy each definition whose version differs from the newest deployed one.

    A PATH is a file, or a directory with .yaml and .yml files.

    \b
    JSON: {"name", "version", "description", "action"} on a line for each file

    \b
    Example: flo workflow sync workflows/
    """
    files = [str(each) for path in map(Path, paths) for each in _files_at(path)]
    sources = {file: _read(file)[0] for file in files}

    async def work(client: FloClient) -> int:
        for file, source in sources.items():
            try:
                done = await client.workflow.sync_bytes(source)
            except BadRequestError as error:
                output.print_error(error, settings.output_format, hint=f"The file is {file}")
                return output.exit_code(error)
            text = escaped(f"{done.action} {done.name}, version {done.version}")
            output.print_result(asdict(done), text, settings.output_format)
            if done.action == "unchanged":
                known = await client.workflow.get_definition(done.name)
                if known != source.decode(errors="replace"):
                    advice = "differs from the deployed definition: change its version"
                    echo(f"flo: {file} {advice}", err=True)
        return EXIT_OK

    with_client(settings, work)


def _files_at(path: Path) -> list[Path]:
    files = files_in(path) if path.is_dir() else [path]
    if not files:
        raise click.UsageError(f"{click.format_filename(path)} has no .yaml or .yml file")
    return files


@workflow_group.command("definition")
@click.argument("name")
@version_option
@global_options
@pass_settings
def definition(settings: Settings, name: str, version: str | None) -> None:
    """Print a definition as it was created.

    \b
    JSON: {"name", "definition"}

    \b
    Example: flo workflow definition order --version 1.0.0
    """

    async def work(client: FloClient) -> int:
        options = WorkflowGetDefinitionOptions(version=version)
        found = await client.workflow.get_definition(name, options)
        if found is None:
            which = f"{name}, version {version}" if version else name
            output.print_not_found(f"no such workflow: {which}", settings.output_format)
            return EXIT_NO
        if settings.output_format == "json":
            output.print_json({"name": name, "definition": found})
        elif output.is_terminal("stdout"):
            echo_unescaped(escaped(found.replace("\r\n", "\n").rstrip("\n"), keep="\n\t"))
        else:
            output.print_raw(found.encode())
        return EXIT_OK

    with_client(settings, work)


@workflow_group.command("list-definitions")
@limit_option
@global_options
@pass_settings
def list_definitions(settings: Settings, limit: int) -> None:
    """List the workflows by name, with their newest versions.

    \b
    JSON: {"definitions": [{"name", "version", "created_at", "disabled"}], "more"}

    \b
    Example: flo workflow list-definitions
    """

    async def work(client: FloClient) -> int:
        found: list[WorkflowInfo] = []
        options = WorkflowListDefinitionsOptions(limit=limit + 1)
        while len(found) <= limit:
            page = await client.workflow.definitions(options)
            found += page.definitions
            if page.cursor is None:
                break
            options.cursor = page.cursor
        shown, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"definitions": [asdict(each) for each in shown], "more": more})
        else:
            header = ("WORKFLOW", "VERSION", "STATE", "CREATED")
            output.print_rows(header, map(_row, shown), {"disabled": "yellow"})
            output.print_more(limit, "workflows", more=more)
        return EXIT_OK

    with_client(settings, work)


def _row(workflow: WorkflowInfo) -> tuple[str, ...]:
    state = "disabled" if workflow.disabled else "enabled"
    return workflow.name, workflow.version, state, relative(workflow.created_at)


@workflow_group.command("disable")
@click.argument("name")
@global_options
@pass_settings
def disable(settings: Settings, name: str) -> None:
    """Refuse new runs, and pause schedule and trigger; existing runs continue.

    \b
    JSON: {"name", "disabled"}

    \b
    Example: flo workflow disable order
    """
    _switch(settings, name, disabled=True)


@workflow_group.command("enable")
@click.argument("name")
@global_options
@pass_settings
def enable(settings: Settings, name: str) -> None:
    """Allow new runs again, and resume schedule and trigger.

    \b
    JSON: {"name", "disabled"}

    \b
    Example: flo workflow enable order
    """
    _switch(settings, name, disabled=False)


def _switch(settings: Settings, name: str, *, disabled: bool) -> None:
    async def work(client: FloClient) -> int:
        await (client.workflow.disable if disabled else client.workflow.enable)(name)
        text = f"{'disabled' if disabled else 'enabled'} {escaped(name)}"
        output.print_result({"name": name, "disabled": disabled}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)
