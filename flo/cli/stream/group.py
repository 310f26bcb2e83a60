"""`flo stream group`: consumer groups, which share the records of a stream."""

from collections.abc import Callable
from typing import TypedDict, TypeVar, Unpack

import click

from flo.cli.common import output
from flo.cli.common import parameters as given
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import StartPosition, duration_option, retry_options
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.stream import group_dlq, group_records
from flo.cli.stream.group_records import names
from flo.client import FloClient
from flo.exceptions import NotFoundError
from flo.stream_types import (
    FIRST_ID,
    GroupInfo,
    GroupMode,
    StreamGroupConfigureOptions,
    StreamGroupCreateOptions,
)

_C = TypeVar("_C", bound=Callable[..., object])

_MODES = {
    "shared": GroupMode.SHARED,
    "exclusive": GroupMode.EXCLUSIVE,
    "key-shared": GroupMode.KEY_SHARED,
}
_NAMES = {mode: name for name, mode in _MODES.items()}


_SETTINGS = (
    duration_option(
        "--ack-timeout",
        "Deliver unacknowledged records again after this time; 0: never. [330000]",
        least=0,
    ),
    click.option(
        "--max-deliver",
        metavar="N",
        type=click.IntRange(0, 255),
        help="Move a record to STREAM.dlq after N deliveries; 0: never. [10]",
    ),
    click.option(
        "--max-standbys",
        metavar="N",
        type=click.IntRange(0, (1 << 16) - 1),
        help="Maximum number of standby consumers in an exclusive group.",
    ),
    retry_options,
)


class _ConsumerGroupOptions(TypedDict):
    ack_timeout: int | None
    max_deliver: int | None
    max_standbys: int | None
    retry: int | None
    retry_max: int | None


def _setting_options(command: _C) -> _C:
    """Adds the options for the settings of a group."""
    for option in reversed(_SETTINGS):
        command = option(command)
    return command


@click.group("group", cls=CommandGroup)
def groups() -> None:
    """Read a stream with consumer groups.

    Each record is delivered to one consumer of the group, and again if it is not acknowledged in
    time. The first read creates group and consumer.

    \b
    Example: flo stream group read events billing worker-1
    """


for _command in (
    group_records.ack,
    group_records.claim,
    group_records.nack,
    group_records.pending,
    group_records.read,
    group_records.touch,
    group_dlq.dlq_group,
):
    groups.add_command(_command)


@groups.command("create")
@names("stream", "group")
@click.option(
    "--mode",
    type=click.Choice(list(_MODES)),
    default="shared",
    show_default=True,
    help="shared: any consumer gets any record; exclusive: one consumer gets all records; "
    "key-shared: records with the same key go to the same consumer.",
)
@click.option(
    "--start",
    metavar="ID|$",
    callback=given.start,
    help="First record to deliver; $ for new records only. [first of the stream]",
)
@_setting_options
@global_options
@pass_settings
def create(
    settings: Settings,
    stream: str,
    group: str,
    *,
    mode: str,
    start: StartPosition,
    **options: Unpack[_ConsumerGroupOptions],
) -> None:
    """Create a consumer group with its own settings.

    Groups with default settings are created by their first read. Exit code 1 when the group exists
    in another mode.

    \b
    JSON: {"stream", "group", "mode"}

    \b
    Example: flo stream group create events billing --start $ --max-deliver 3
    """
    how = StreamGroupCreateOptions(
        mode=_MODES[mode],
        start=start.place,
        tail=start.tail,
        ack_timeout_ms=options["ack_timeout"],
        max_deliver=options["max_deliver"],
        max_standbys=options["max_standbys"],
        retry_ms=options["retry"],
        retry_max_ms=options["retry_max"],
    )

    async def work(client: FloClient) -> int:
        await client.stream.group_create(stream, group, how)
        document = {"stream": stream, "group": group, "mode": mode}
        output.print_result(document, "created", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@groups.command("configure")
@names("stream", "group")
@_setting_options
@global_options
@pass_settings
def configure(
    settings: Settings, stream: str, group: str, **options: Unpack[_ConsumerGroupOptions]
) -> None:
    """Change the settings of GROUP. Omitted settings are unchanged.

    Exit code 1 when there is no such stream or group.

    \b
    JSON: {"stream", "group", "ack_timeout_ms", "max_deliver", "max_standbys", "retry_ms",
      "retry_max_ms"}; null for what was not given

    \b
    Example: flo stream group configure events billing --max-deliver 3
    """
    if set(options.values()) == {None}:
        raise click.UsageError(
            "pass at least one of --ack-timeout, --max-deliver, --max-standbys or --retry"
        )
    how = StreamGroupConfigureOptions(
        ack_timeout_ms=options["ack_timeout"],
        max_deliver=options["max_deliver"],
        max_standbys=options["max_standbys"],
        retry_ms=options["retry"],
        retry_max_ms=options["retry_max"],
    )

    async def work(client: FloClient) -> int:
        await client.stream.group_configure(stream, group, how)
        given = {name: value for name, value in vars(how).items() if name != "namespace"}
        document = {"stream": stream, "group": group, **given}
        output.print_result(document, "configured", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@groups.command("join")
@names("stream", "group", "consumer")
@global_options
@pass_settings
def join(settings: Settings, stream: str, group: str, consumer: str) -> None:
    """Add CONSUMER to GROUP; the first read does that too.

    \b
    JSON: {"stream", "group", "consumer"}

    \b
    Example: flo stream group join events billing worker-1
    """

    async def work(client: FloClient) -> int:
        await client.stream.group_join(stream, group, consumer)
        document = {"stream": stream, "group": group, "consumer": consumer}
        output.print_result(document, "joined", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@groups.command("leave")
@names("stream", "group", "consumer")
@global_options
@pass_settings
def leave(settings: Settings, stream: str, group: str, consumer: str) -> None:
    """Remove CONSUMER from GROUP. Records it has not acknowledged stay pending.

    \b
    JSON: {"stream", "group", "consumer"}

    \b
    Example: flo stream group leave events billing worker-1
    """

    async def work(client: FloClient) -> int:
        await client.stream.group_leave(stream, group, consumer)
        document = {"stream": stream, "group": group, "consumer": consumer}
        output.print_result(document, "left", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@groups.command("info")
@names("stream", "group")
@global_options
@pass_settings
def info(settings: Settings, stream: str, group: str) -> None:
    """Print the position and the consumers of GROUP.

    CURSOR is the last delivered record, LAG the number of records after it. Exit code 1 when there
    is no such group.

    \b
    JSON: {"stream", "group", "mode", "cursor", "pending", "lag", "dead", "ack_timeout_ms",
      "max_deliver", "retry_ms", "retry_max_ms", "consumers": [{"consumer", "pending", "active"}],
      "more"}; more: whether there are consumers that are not listed

    \b
    Example: flo stream group info events billing
    """

    async def work(client: FloClient) -> int:
        found = await client.stream.group_info(stream, group)
        if not await _is_there(client, stream, group, found):
            output.print_not_found(f"no such group: {group}", settings.output_format)
            return EXIT_NO
        if settings.output_format == "json":
            output.print_json(_document(stream, group, found))
        else:
            _print(group, found)
        return EXIT_OK

    with_client(settings, work)


@groups.command("delete")
@names("stream", "group")
@global_options
@pass_settings
def delete(settings: Settings, stream: str, group: str) -> None:
    """Delete GROUP; the records stay. Exit code 1 when it did not exist.

    \b
    JSON: {"stream", "group", "deleted"}

    \b
    Example: flo stream group delete events billing
    """

    async def work(client: FloClient) -> int:
        deleted = await client.stream.group_delete(stream, group)
        if deleted or settings.output_format == "json":
            document = {"stream": stream, "group": group, "deleted": deleted}
            output.print_result(document, "deleted", settings.output_format)
        else:
            output.print_not_found(f"no such group: {group}", settings.output_format)
        return EXIT_OK if deleted else EXIT_NO

    with_client(settings, work)


async def _is_there(client: FloClient, stream: str, group: str, found: GroupInfo) -> bool:
    """Whether the group exists. The server describes a missing group like a new one."""
    if found.consumers or found.pending or found.cursor != FIRST_ID:
        return True
    try:
        # This acknowledges nothing, but fails if the group does not exist.
        await client.stream.group_ack(stream, group, [])
    except NotFoundError:
        return False
    return True


def _document(stream: str, group: str, found: GroupInfo) -> dict[str, object]:
    return {
        "stream": stream,
        "group": group,
        "mode": _NAMES[found.mode],
        "cursor": str(found.cursor),
        "pending": found.pending,
        "lag": found.lag,
        "dead": found.dead,
        "ack_timeout_ms": found.ack_timeout_ms,
        "max_deliver": found.max_deliver,
        "retry_ms": found.retry_ms,
        "retry_max_ms": found.retry_max_ms,
        "consumers": [
            {"consumer": each.name, "pending": each.pending, "active": each.active}
            for each in found.consumers
        ],
        "more": found.has_more,
    }


def _print(group: str, found: GroupInfo) -> None:
    output.print_table(
        ("GROUP", "MODE", "CURSOR", "PENDING", "LAG"),
        [(group, _NAMES[found.mode], found.cursor, found.pending, found.lag)],
        align=("<", "<", "<", ">", ">"),
    )
    if found.dead:
        echo(f"{found.dead:,} dead letters: see flo stream group dlq list")
    if not found.consumers:
        return
    echo()
    output.print_table(
        ("CONSUMER", "PENDING", "STATE"),
        [
            (each.name, each.pending, "active" if each.active else "stands by")
            for each in found.consumers
        ],
        align=("<", ">", "<"),
    )
    if found.has_more:
        echo("and others, which are not listed")
