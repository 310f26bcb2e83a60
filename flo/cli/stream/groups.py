"""`flo stream groups`: all consumer groups of a stream."""

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.stream import records
from flo.client import FloClient
from flo.stream_types import GroupSummary


@click.command("groups")
@click.argument("stream")
@global_options
@pass_settings
def groups(settings: Settings, stream: str) -> None:
    """List the consumer groups of STREAM.

    LAG is the number of records after the last delivered one, DEAD the number of dead letters. A
    group whose columns show dashes belonged to a deleted stream of this name, and only its settings
    are left: see flo stream group delete. Exit code 1 when there is no such stream, and no leftover
    group.

    \b
    JSON: {"stream", "groups": [{"group", "mode", "consumers", "pending", "lag", "dead", "kept"}]};
      kept: whether only the settings are left

    \b
    Example: flo stream groups events
    """

    async def work(client: FloClient) -> int:
        found = await client.stream.groups(stream)
        if not found and await records.find(client, stream) is None:
            output.print_not_found(f"no such stream: {stream}", settings.output_format)
            return EXIT_NO
        if settings.output_format == "json":
            output.print_json({"stream": stream, "groups": [_fields(each) for each in found]})
        else:
            _print_table(found)
        return EXIT_OK

    with_client(settings, work)


def _fields(group: GroupSummary) -> dict[str, object]:
    return {
        "group": group.name,
        "mode": _mode(group),
        "consumers": group.consumers,
        "pending": group.pending,
        "lag": group.lag,
        "dead": group.dead,
        "kept": group.kept,
    }


def _mode(group: GroupSummary) -> str:
    return group.mode.name.lower().replace("_", "-")


def _print_table(groups: list[GroupSummary]) -> None:
    rows: list[tuple[object, ...]] = []
    for each in groups:
        counts = (each.consumers, each.pending, each.lag, each.dead)
        rows.append((each.name, _mode(each), *(("-",) * 4 if each.kept else counts)))
    output.print_table(
        ("GROUP", "MODE", "CONSUMERS", "PENDING", "LAG", "DEAD"),
        rows,
        align=("<", "<", ">", ">", ">", ">"),
    )
