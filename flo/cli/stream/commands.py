"""`flo stream`: records that are kept in order until they are trimmed."""

from pathlib import Path
from typing import TypedDict, Unpack

import click

from flo.cli.common import data, output
from flo.cli.common import parameters as given
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import StartPosition, file_option, number_option, wait_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.stream import group as stream_group
from flo.cli.stream import groups as stream_groups
from flo.cli.stream import records
from flo.cli.stream import settings as stream_settings
from flo.cli.stream.records import ReadQuery
from flo.client import FloClient
from flo.stream_types import StreamAppendOptions, StreamID
from flo.wire.limits import STREAM_PARTITIONS_MAX

_LIMIT_DEFAULT = 100

partition_option = click.option(
    "--partition",
    metavar="N",
    type=click.IntRange(0, STREAM_PARTITIONS_MAX - 1),
    help="Partition number, from 0.",
)


@click.group("stream", cls=CommandGroup)
def streams() -> None:
    """Append records to streams, and read them.

    The first append creates a stream. Records stay until they are trimmed. An ID is a time in unix
    milliseconds, a dash, and a sequence number. Every command has --help, which also describes its
    JSON output.

    \b
    Example: flo stream append events created
    """


for _command in (
    stream_group.groups,
    stream_groups.groups,
    stream_settings.alter,
    stream_settings.create,
    stream_settings.delete,
    stream_settings.info,
    stream_settings.list_streams,
    stream_settings.trim,
):
    streams.add_command(_command)


class _AppendOptions(TypedDict):
    file: Path | None
    headers: dict[str, str] | None
    partition: int | None
    partition_key: str | None
    dedup_key: str | None


@streams.command("append")
@click.argument("stream")
@click.argument("payloads", nargs=-1, metavar="DATA...")
@file_option
@click.option(
    "-H",
    "--header",
    "headers",
    metavar="NAME=VALUE",
    multiple=True,
    callback=given.headers,
    help="Header to add to each record; may be repeated.",
)
@partition_option
@click.option(
    "--partition-key", metavar="K", help="Records with the same key go to the same partition."
)
@click.option(
    "--dedup-key",
    metavar="K",
    help="Skip a record if one with this key was appended in the last five minutes.",
)
@global_options
@pass_settings
def append(
    settings: Settings, stream: str, payloads: tuple[str, ...], **options: Unpack[_AppendOptions]
) -> None:
    """Append records to STREAM, and print their ids; `-` reads DATA from stdin.

    Up to 1,000 records and 512 KiB are appended atomically. Put two dashes before DATA that begins
    with a dash: flo stream append events -- -5

    \b
    JSON: {"stream", "ids"}; with --dedup-key also "repeated": whether an earlier record has it

    \b
    Example: flo stream append events created paid -H source=shop
    """
    items = data.values_of(payloads, options["file"])
    if options["partition"] is not None and options["partition_key"] is not None:
        raise click.UsageError("--partition and --partition-key cannot be combined")
    if options["dedup_key"] is not None and len(items) > 1:
        raise click.UsageError("--dedup-key applies to one record: pass exactly one DATA argument")
    how = StreamAppendOptions(
        headers=options["headers"],
        partition=options["partition"],
        partition_key=options["partition_key"],
        dedup_key=options["dedup_key"],
    )

    async def work(client: FloClient) -> int:
        repeated: dict[str, bool] = {}
        if how.dedup_key is None:
            ids = [str(each) for each in await client.stream.append_batch(stream, items, how)]
        else:
            only = await client.stream.append(stream, items[0], how)
            ids, repeated = [str(only.id)], {"repeated": only.repeated}
        document = {"stream": stream, "ids": ids, **repeated}
        output.print_result(document, "\n".join(ids), settings.output_format, keep="\n")
        return EXIT_OK

    with_client(settings, work)


class _ReadOptions(TypedDict):
    start: StartPosition
    end: StreamID | None
    limit: int | None
    block: int | None
    follow: bool
    partition: int | None


@streams.command("read")
@click.argument("stream")
@click.option(
    "--start",
    metavar="ID|$",
    callback=given.start,
    help="First record to print; $ for new records only.",
)
@click.option("--end", metavar="ID", callback=given.last_id, help="Last record to print.")
@number_option(
    "--limit", "N", f"Maximum number of records. [{_LIMIT_DEFAULT}, with --follow no limit]"
)
@wait_option("--block", "Wait this long for a first record.", default=None)
@click.option("--follow", is_flag=True, help="Print new records as they arrive, until Ctrl-C.")
@partition_option
@global_options
@pass_settings
def read(settings: Settings, stream: str, **options: Unpack[_ReadOptions]) -> None:
    """Print the records of STREAM, oldest first; exit code 1 when there are none.

    Prints one line per result: id, tab, payload. An ID may be a time alone, in unix milliseconds.
    --follow reconnects by itself when a node is lost.

    \b
    JSON: {"stream", "records": [{"id", "payload", "headers", "partition"}], "next"};
      payload_base64 instead of payload if it is not UTF-8; next: the --start for the following
      records, null when there were none; with --follow a line for each record

    \b
    Example: flo stream read events --start $ --follow
    """
    if options["follow"] and options["block"] is not None:
        raise click.UsageError("--follow and --block cannot be combined")
    if options["start"].tail and not (options["follow"] or options["block"]):
        raise click.UsageError("--start $ reads new records only: add --follow or --block")
    limit = options["limit"]
    if limit is None and not options["follow"]:
        limit = _LIMIT_DEFAULT
    wanted = ReadQuery(
        stream,
        options["start"],
        options["end"],
        options["partition"],
        limit,
        options["block"] or 0,
    )

    async def work(client: FloClient) -> int:
        await records.refuse_partition(client, wanted)
        if options["follow"]:
            return await records.follow(client, settings, wanted)
        return await records.print_found(client, settings, wanted)

    with_client(settings, work)
