"""`flo stream group read`, `ack`, `nack`, `touch`, `pending` and `claim`: records of a group."""

from collections.abc import Callable, Sequence
from typing import TypeVar

import click

from flo.cli.common import output
from flo.cli.common import parameters as given
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import block_option, duration_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.stream import records
from flo.client import FloClient
from flo.stream_types import (
    FIRST_ID,
    StreamGroupNackOptions,
    StreamGroupReadOptions,
    StreamGroupTouchOptions,
    StreamID,
    StreamRecord,
)
from flo.wire.limits import READ_LIMIT_MAX

_C = TypeVar("_C", bound=Callable[..., object])

_ids = click.argument("ids", nargs=-1, required=True, metavar="ID...", callback=given.stream_ids)
_count = click.option(
    "--count",
    "--limit",
    "count",
    default=100,
    show_default=True,
    type=click.IntRange(1, READ_LIMIT_MAX),
    metavar="N",
    help="Maximum number of records.",
)


def names(*arguments: str) -> Callable[[_C], _C]:
    """Adds the arguments for stream, group and consumer to a command."""

    def named(command: _C) -> _C:
        for name in reversed(arguments):
            command = click.argument(name)(command)
        return command

    return named


@click.command("read")
@names("stream", "group", "consumer")
@_count
@block_option
@global_options
@pass_settings
def read(
    settings: Settings, stream: str, group: str, consumer: str, *, count: int, block: int
) -> None:
    """Read records for CONSUMER; exit code 1 when there are none.

    Prints one line per result: id, tab, payload. Records to be delivered again come first, then new
    ones. Acknowledge each record when it is processed; otherwise it is delivered again.

    \b
    JSON: {"stream", "group", "records": [{"id", "payload", "headers", "partition"}]};
      payload_base64 in the place of payload if it is not UTF-8

    \b
    Example: flo stream group read events billing worker-1 --count 10 --block 5000
    """
    options = StreamGroupReadOptions(count=count, block_ms=block)

    async def work(client: FloClient) -> int:
        found = (await client.stream.group_read(stream, group, consumer, options)).records
        return print_group_records(settings, {"stream": stream, "group": group}, found)

    with_client(settings, work)


@click.command("ack")
@names("stream", "group")
@_ids
@global_options
@pass_settings
def ack(settings: Settings, stream: str, group: str, ids: list[StreamID]) -> None:
    """Acknowledge records. IDs that are not pending are ignored.

    Exit code 1 when there is no such stream or group.

    \b
    JSON: {"stream", "group", "asked"}; asked: all given IDs, pending or not

    \b
    Example: flo stream group ack events billing 1700000000000-0
    """

    async def work(client: FloClient) -> int:
        await client.stream.group_ack(stream, group, ids)
        return _print_asked(settings, (stream, group), ids, "acknowledge {}")

    with_client(settings, work)


@click.command("nack")
@names("stream", "group")
@_ids
@duration_option("--delay", "Delay before redelivery.", least=0, default=0)
@global_options
@pass_settings
def nack(settings: Settings, stream: str, group: str, ids: list[StreamID], *, delay: int) -> None:
    """Return records, to be delivered again. IDs that are not pending are ignored.

    \b
    JSON: {"stream", "group", "asked"}; asked: all given IDs, pending or not

    \b
    Example: flo stream group nack events billing 1700000000000-0 --delay 5000
    """

    async def work(client: FloClient) -> int:
        options = StreamGroupNackOptions(delay_ms=delay)
        await client.stream.group_nack(stream, group, ids, options)
        return _print_asked(settings, (stream, group), ids, "give back {}")

    with_client(settings, work)


@click.command("touch")
@names("stream", "group")
@_ids
@duration_option("--extend", "New ack timeout, counted from now. [the group's ack timeout]")
@global_options
@pass_settings
def touch(
    settings: Settings, stream: str, group: str, ids: list[StreamID], *, extend: int | None
) -> None:
    """Extend the ack timeout of pending records. IDs that are not pending are ignored.

    \b
    JSON: {"stream", "group", "asked"}; asked: all given IDs, pending or not

    \b
    Example: flo stream group touch events billing 1700000000000-0 --extend 60000
    """

    async def work(client: FloClient) -> int:
        options = StreamGroupTouchOptions(extend_ms=extend)
        await client.stream.group_touch(stream, group, ids, options)
        return _print_asked(settings, (stream, group), ids, "keep {} pending for longer")

    with_client(settings, work)


@click.command("pending")
@names("stream", "group")
@click.option("--consumer", metavar="NAME", default="", help="Only records of this consumer.")
@global_options
@pass_settings
def pending(settings: Settings, stream: str, group: str, *, consumer: str) -> None:
    """List records that are delivered and not acknowledged, by id; at most 1,000.

    \b
    JSON: {"stream", "group", "pending": [{"id", "consumer", "delivery_count"}]}

    \b
    Example: flo stream group pending events billing --consumer worker-1
    """

    async def work(client: FloClient) -> int:
        entries = await client.stream.group_pending(stream, group, consumer)
        if settings.output_format == "json":
            shown = [
                {
                    "id": str(each.id),
                    "consumer": each.consumer,
                    "delivery_count": each.delivery_count,
                }
                for each in entries
            ]
            output.print_json({"stream": stream, "group": group, "pending": shown})
        else:
            rows = [(each.id, each.consumer, each.delivery_count) for each in entries]
            output.print_table(("ID", "CONSUMER", "DELIVERIES"), rows, align=("<", "<", ">"))
        return EXIT_OK

    with_client(settings, work)


@click.command("claim")
@names("stream", "group", "consumer")
@duration_option(
    "--min-idle",
    "Also claim records that were delivered to other consumers at least this long ago; 0: only "
    "this consumer's records.",
    least=0,
    default=0,
)
@click.option("--start", metavar="ID", callback=given.first_id, help="First record to claim.")
@_count
@global_options
@pass_settings
def claim(
    settings: Settings,
    stream: str,
    group: str,
    consumer: str,
    *,
    min_idle: int,
    start: StreamID | None,
    count: int,
) -> None:
    """Move pending records to CONSUMER; exit code 1 when there are none to move.

    \b
    JSON: {"stream", "group", "records": [{"id", "payload", "headers", "partition"}], "next"};
      next: the --start for the following pending records, null at the end

    \b
    Example: flo stream group claim events billing worker-2 --min-idle 60000
    """
    first = FIRST_ID if start is None else start

    async def work(client: FloClient) -> int:
        found = await client.stream.group_claim(stream, group, consumer, min_idle, first, count)
        next_id = None if found.done else str(found.next_cursor)
        document: dict[str, object] = {"stream": stream, "group": group, "next": next_id}
        return print_group_records(settings, document, found.records)

    with_client(settings, work)


def print_group_records(
    settings: Settings,
    document: dict[str, object],
    found: Sequence[StreamRecord],
    kind: str = "records",
) -> int:
    """Prints a line for each, or one JSON object; returns the exit code."""
    if settings.output_format == "json":
        output.print_json(document | {"records": [records.fields(each) for each in found]})
    else:
        records.print_lines(found)
    return records.exit_code(settings, str(document["group"]), len(found), kind)


def _print_asked(
    settings: Settings, group: tuple[str, str], ids: Sequence[StreamID], text: str
) -> int:
    asked = [str(each) for each in ids]
    document = {"stream": group[0], "group": group[1], "asked": asked}
    output.print_result(document, f"asked to {text.format(len(asked))}", settings.output_format)
    return EXIT_OK
