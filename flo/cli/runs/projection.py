"""`flo projection`: the states that workers build from events."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import asdict

import click

from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.functions.projection_types import ProjectionInfo
from flo.functions.projections import ProjectionOperations

_HEADER = ("NAME", "MODE", "STATE", "WORKER", "BEHIND", "DETAIL")
_COLOURS = {"active": "green", "paused": "yellow", "rebuilding": "yellow", "error": "red"}
_LOOK_S = 0.25


@click.group("projection", cls=CommandGroup)
def projection_group() -> None:
    """List, read, pause and rebuild projections.

    A worker defines and runs them, from @app.projection in its code or with Ironflow's SDK.

    \b
    Example: flo projection ls
    """


@projection_group.command("ls")
@global_options
@pass_settings
def ls(settings: Settings) -> None:
    """List the projections, how many events they are behind, and their errors.

    \b
    JSON: {"projections": [{"name", "mode", "state", "on", "version", "has_runner", "sequence",
      "behind", "error", "rebuild_total", "rebuild_done", "updated_ms"}]}

    \b
    Example: flo projection ls
    """

    async def work(client: FloClient) -> int:
        found = await client.projections.list()
        if settings.output_format == "json":
            output.print_json({"projections": [asdict(each) for each in found]})
        elif found:
            output.print_rows(_HEADER, map(_row, found), _COLOURS)
        elif output.is_terminal("stdout"):
            echo("flo: there are no projections in this namespace", err=True)
        return EXIT_OK

    with_client(settings, work)


def _row(info: ProjectionInfo) -> tuple[str, ...]:
    worker = "-" if info.mode == "sql" else "yes" if info.has_runner else "none"
    rebuilt = "" if info.rebuild_done is None else f"{info.rebuild_done} of {info.rebuild_total}"
    behind = "-" if info.behind is None else str(info.behind)
    return info.name, info.mode, info.state, worker, behind, info.error or rebuilt or "-"


@projection_group.command("get")
@click.argument("name")
@click.argument("key", required=False)
@global_options
@pass_settings
def get(settings: Settings, name: str, key: str | None) -> None:
    """Print the state of the projection NAME, or that of KEY; exit code 1 when it has none yet.

    \b
    JSON: {"name", "key", "state"}

    \b
    Example: flo projection get spent ada
    """

    async def work(client: FloClient) -> int:
        state = await client.projections.get(name, key)
        if state is None:
            which = "without a key" if key is None else f"for {key!r}"
            output.print_not_found(f"{name!r} has no state {which}", settings.output_format)
            return EXIT_NO
        text = escaped(json.dumps(state, ensure_ascii=False))
        output.print_result(
            {"name": name, "key": key, "state": state}, text, settings.output_format
        )
        return EXIT_OK

    with_client(settings, work)


@projection_group.command("rebuild")
@click.argument("name")
@click.option("--wait", is_flag=True, help="Show the progress until the rebuild has ended.")
@global_options
@pass_settings
def rebuild(settings: Settings, name: str, *, wait: bool) -> None:
    """Rebuild a projection by replaying all events. An external projection repeats its side
    effects.

    With --wait the exit code is 1 if an error or a pause stops it. Ctrl-C ends only the waiting.
    It does not wait for a SQL projection, which each node rebuilds when it is queried.

    \b
    JSON: {"name", "mode", "state", "on", "version", "has_runner", "sequence", "behind", "error",
      "rebuild_total", "rebuild_done", "updated_ms"}

    \b
    Example: flo projection rebuild spent
    """

    async def work(client: FloClient) -> int:
        info = await client.projections.rebuild(name)
        if wait:
            info = await _rebuilt(client, info)
        text = f"stops at {escaped(info.error)}" if info.error else info.state
        output.print_result(
            asdict(info),
            "rebuilt" if text == "active" and info.mode != "sql" else text,
            settings.output_format,
        )
        return EXIT_NO if wait and info.state != "active" else EXIT_OK

    with_client(settings, work)


async def _rebuilt(client: FloClient, info: ProjectionInfo) -> ProjectionInfo:
    progress = Progress("rebuilt", things="events")
    try:
        while info.state == "rebuilding":
            lack = "" if info.has_runner else "; waiting for a worker"
            done = (info.rebuild_done or 0) - progress.count
            progress.add(done, f" of {info.rebuild_total:,}{lack}")
            await asyncio.sleep(_LOOK_S)
            info = await client.projections.status(info.name)
    finally:
        progress.clear()
    return info


@projection_group.command("cancel")
@click.argument("name")
@global_options
@pass_settings
def cancel(settings: Settings, name: str) -> None:
    """Cancel a rebuild, and return to the previous states; exit code 1 when none is running.

    \b
    JSON: {"name", "changed"}

    \b
    Example: flo projection cancel spent
    """
    _order(settings, name, ProjectionOperations.cancel_rebuild, "cancelled", "is not being rebuilt")


@projection_group.command("pause")
@click.argument("name")
@global_options
@pass_settings
def pause(settings: Settings, name: str) -> None:
    """Pause the projection NAME; exit code 1 when it is paused already.

    \b
    JSON: {"name", "changed"}

    \b
    Example: flo projection pause spent
    """
    _order(settings, name, ProjectionOperations.pause, "paused", "is paused already")


@projection_group.command("resume")
@click.argument("name")
@global_options
@pass_settings
def resume(settings: Settings, name: str) -> None:
    """Resume the projection NAME at its next event; exit code 1 when it is not paused.

    \b
    JSON: {"name", "changed"}

    \b
    Example: flo projection resume spent
    """
    _order(settings, name, ProjectionOperations.resume, "resumed", "is not paused")


@projection_group.command("delete")
@click.argument("name")
@global_options
@pass_settings
def delete(settings: Settings, name: str) -> None:
    """Delete the projection NAME with its states; exit code 1 when there is none.

    The events stay. A worker that still has its code defines it again when it starts.

    \b
    JSON: {"name", "changed"}

    \b
    Example: flo projection delete spent
    """
    _order(settings, name, ProjectionOperations.delete, "deleted", "does not exist")


def _order(
    settings: Settings,
    name: str,
    give: Callable[[ProjectionOperations, str], Awaitable[bool]],
    done: str,
    why_not: str,
) -> None:
    async def work(client: FloClient) -> int:
        changed = await give(client.projections, name)
        if changed or settings.output_format == "json":
            output.print_result({"name": name, "changed": changed}, done, settings.output_format)
        else:
            echo(f"flo: the projection {name!r} {why_not}", err=True)
        return EXIT_OK if changed else EXIT_NO

    with_client(settings, work)
