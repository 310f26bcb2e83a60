"""`flo stream group dlq`: the dead letters of a consumer group."""

import click

from flo.cli.common import output
from flo.cli.common import parameters as given
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import duration_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.stream.group_records import names, print_group_records
from flo.client import FloClient
from flo.stream_types import FIRST_ID, StreamID
from flo.wire.limits import READ_LIMIT_MAX


@click.group("dlq", cls=CommandGroup)
def dlq_group() -> None:
    """Manage dead letters: records that were not acknowledged after ten deliveries.

    Copies of them are in STREAM.dlq, and stay there after a requeue or purge.

    \b
    Example: flo stream group dlq list events billing
    """


@dlq_group.command("list")
@names("stream", "group")
@click.option("--start", metavar="ID", callback=given.first_id, help="First record to print.")
@click.option(
    "--limit",
    default=100,
    show_default=True,
    type=click.IntRange(1, READ_LIMIT_MAX),
    metavar="N",
    help="Maximum number of results to print.",
)
@global_options
@pass_settings
def list_letters(
    settings: Settings, stream: str, group: str, *, start: StreamID | None, limit: int
) -> None:
    """List the dead letters of GROUP that are still in STREAM; exit code 1 when there are none.

    Prints one line per result: id, tab, payload.

    \b
    JSON: {"stream", "group", "records": [{"id", "payload", "headers", "partition"}], "next"};
      next: the --start for the following ones, null at the end

    \b
    Example: flo stream group dlq list events billing
    """

    async def work(client: FloClient) -> int:
        found = await client.stream.group_dlq_list(stream, group, start or FIRST_ID, limit)
        next_id = None if found.done else str(found.next_cursor)
        document: dict[str, object] = {"stream": stream, "group": group, "next": next_id}
        return print_group_records(settings, document, found.records, "dead letters")

    with_client(settings, work)


@dlq_group.command("requeue")
@names("stream", "group")
@click.argument("ids", nargs=-1, metavar="[ID...]", callback=given.stream_ids)
@click.option("--all", "everything", is_flag=True, help="Requeue all dead letters of the group.")
@duration_option(
    "--delay", "Delay before the requeued dead letters are delivered.", least=0, default=0
)
@global_options
@pass_settings
def requeue(
    settings: Settings,
    stream: str,
    group: str,
    ids: list[StreamID],
    *,
    everything: bool,
    delay: int,
) -> None:
    """Deliver dead letters to GROUP again, with a delivery count of 0.

    Records that are not dead letters are ignored.

    \b
    JSON: {"stream", "group", "asked", "requeued"}; asked: all given IDs, dead letters or not, null
      with --all; requeued: how many it asked for

    \b
    Example: flo stream group dlq requeue events billing --all --delay 60000
    """
    if everything == bool(ids):
        raise click.UsageError("pass either IDs or --all")

    async def work(client: FloClient) -> int:
        wanted = None if everything else ids
        count = await client.stream.group_dlq_requeue(stream, group, wanted, delay_ms=delay)
        asked = None if everything else [str(each) for each in ids]
        document = {"stream": stream, "group": group, "asked": asked, "requeued": count}
        output.print_result(document, f"asked to put back {count:,}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@dlq_group.command("purge")
@names("stream", "group")
@global_options
@pass_settings
def purge(settings: Settings, stream: str, group: str) -> None:
    """Clear the dead letters of GROUP. The records stay in STREAM and STREAM.dlq.

    \b
    JSON: {"stream", "group", "removed"}

    \b
    Example: flo stream group dlq purge events billing
    """

    async def work(client: FloClient) -> int:
        removed = await client.stream.group_dlq_purge(stream, group)
        document = {"stream": stream, "group": group, "removed": removed}
        text = f"threw away {removed:,} dead letters"
        output.print_result(document, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)
