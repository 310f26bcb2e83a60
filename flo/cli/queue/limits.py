"""`flo queue limit` and `usage`."""

import asyncio
from dataclasses import asdict

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import limit_option, number_option, prefix_argument
from flo.cli.common.quotas import max_bytes_of, size
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.queue.settings import find_queues
from flo.client import FloClient
from flo.queue_types import QueueUsage
from flo.wire.limits import QUOTA_MAX

_AT_ONCE = 64


@click.command("limit")
@click.argument("queue")
@number_option(
    "--max-messages",
    "N",
    "Maximum number of messages in the queue; 0: no limit.",
    least=0,
    most=QUOTA_MAX,
)
@click.option(
    "--max-bytes",
    metavar="N",
    callback=max_bytes_of,
    help="Maximum total payload size, such as 512MiB; 0: no limit.",
)
@global_options
@pass_settings
def limit_queue(
    settings: Settings, queue: str, *, max_messages: int | None, max_bytes: int | None
) -> None:
    """Limit the size of QUEUE, and create it if needed.

    An enqueue that would exceed a limit is refused. Ready, delayed and leased messages count; dead
    letters do not. An omitted limit is unchanged. This needs the admin permission.

    \b
    JSON: {"queue", "max_messages", "max_bytes"}; null for what was not given

    \b
    Example: flo queue limit mail --max-messages 100000 --max-bytes 512MiB
    """
    if max_messages is None and max_bytes is None:
        raise click.UsageError("pass --max-messages or --max-bytes; 0 removes a limit")

    async def work(client: FloClient) -> int:
        await client.queue.set_limits(queue, max_messages=max_messages, max_bytes=max_bytes)
        document = {"queue": queue, "max_messages": max_messages, "max_bytes": max_bytes}
        output.print_result(document, "set", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@click.command("usage")
@prefix_argument
@limit_option
@global_options
@pass_settings
def usage(settings: Settings, prefix: str, limit: int) -> None:
    """List the queues whose names begin with PREFIX, with their sizes and limits.

    \b
    JSON: {"queues": [{"queue", "messages", "payload_bytes", "max_messages", "max_bytes"}], "more"};
      payload_bytes: null until the messages from before level 20 are counted

    \b
    Example: flo queue usage
    """

    async def work(client: FloClient) -> int:
        queues, more = await find_queues(client, prefix, limit)
        found: list[QueueUsage] = []
        for start in range(0, len(queues), _AT_ONCE):
            some = queues[start : start + _AT_ONCE]
            found += await asyncio.gather(*(client.queue.usage(each.name) for each in some))
        if settings.output_format == "json":
            rows = [{"queue": row.pop("name"), **row} for row in map(asdict, found)]
            output.print_json({"queues": rows, "more": more})
        else:
            header = ("QUEUE", "MESSAGES", "MAX MESSAGES", "BYTES", "MAX BYTES")
            output.print_table(header, list(map(_row, found)), align=("<", ">", ">", ">", ">"))
            output.print_more(limit, "queues", more=more)
        return EXIT_OK

    with_client(settings, work)


def _row(each: QueueUsage) -> tuple[object, ...]:
    used = "not counted" if each.payload_bytes is None else size(each.payload_bytes)
    max_bytes = size(each.max_bytes) if each.max_bytes else "none"
    return each.name, each.messages, each.max_messages or "none", used, max_bytes
