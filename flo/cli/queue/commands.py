"""`flo queue`: messages that are delivered until they are acknowledged."""

from pathlib import Path
from typing import TypedDict, Unpack

import click

from flo.cli.common import data, output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import block_option, duration_option, file_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.queue import dlq as queue_dlq
from flo.cli.queue import limits as queue_limits
from flo.cli.queue import settings as queue_settings
from flo.cli.queue.messages import SEQUENCES, print_asked, print_messages
from flo.client import FloClient
from flo.queue_types import (
    DequeueOptions,
    EnqueueOptions,
    NackOptions,
    QueueTouchOptions,
)
from flo.wire.limits import QUEUE_COUNT_MAX, TTL_MS_MAX

_count = click.option(
    "--count",
    default=1,
    show_default=True,
    type=click.IntRange(1, QUEUE_COUNT_MAX),
    metavar="N",
    help="Maximum number of messages.",
)


@click.group("queue", cls=CommandGroup)
def queue_group() -> None:
    """Enqueue and dequeue messages, and manage queues.

    The first enqueue creates a queue. A dequeued message is leased: acknowledging it deletes it;
    otherwise it is delivered again when the lease ends. After five deliveries it becomes a dead
    letter. Every command has --help, which also describes its JSON output.

    \b
    Example: flo queue enqueue mail 'to Ada'
    """


for _command in (
    queue_dlq.dlq_group,
    queue_limits.limit_queue,
    queue_limits.usage,
    queue_settings.configure,
    queue_settings.delete,
    queue_settings.info,
    queue_settings.list_queues,
    queue_settings.purge,
):
    queue_group.add_command(_command)


class _EnqueueOptions(TypedDict):
    file: Path | None
    priority: int
    delay: int
    dedup_key: str | None


@queue_group.command("enqueue")
@click.argument("queue")
@click.argument("payloads", nargs=-1, metavar="DATA...")
@file_option
@click.option(
    "--priority",
    default=0,
    show_default=True,
    type=click.IntRange(0, 255),
    metavar="N",
    help="Priority, 0 to 255; lower numbers are delivered first.",
)
@duration_option(
    "--delay", "Deliver the messages after this time.", least=0, most=TTL_MS_MAX, default=0
)
@click.option(
    "--dedup-key",
    metavar="K",
    help="Skip a message if one with this key was enqueued in the last five minutes.",
)
@global_options
@pass_settings
def enqueue(
    settings: Settings, queue: str, payloads: tuple[str, ...], **options: Unpack[_EnqueueOptions]
) -> None:
    """Put messages into QUEUE, and print their sequence numbers; `-` reads DATA from stdin.

    Up to 1,000 messages and 512 KiB are enqueued atomically. Put two dashes before DATA that begins
    with a dash: flo queue enqueue mail -- -5

    \b
    JSON: {"queue", "seqs"}; with --dedup-key also "repeated": whether an earlier message has it

    \b
    Example: flo queue enqueue mail 'to Ada' 'to Alan' --delay 60000
    """
    given = data.values_of(payloads, options["file"])
    if options["dedup_key"] is not None and len(given) > 1:
        raise click.UsageError("--dedup-key applies to one message: pass exactly one DATA argument")
    how = EnqueueOptions(
        priority=options["priority"], delay_ms=options["delay"], dedup_key=options["dedup_key"]
    )

    async def work(client: FloClient) -> int:
        repeated: dict[str, bool] = {}
        if len(given) == 1:
            only = await client.queue.enqueue(queue, given[0], how)
            sequences: list[int] = [only]
            if how.dedup_key is not None:
                repeated = {"repeated": only.repeated}
        else:
            sequences = await client.queue.enqueue_batch(queue, given, how)
        document = {"queue": queue, "seqs": sequences, **repeated}
        output.print_result(
            document, "\n".join(map(str, sequences)), settings.output_format, keep="\n"
        )
        return EXIT_OK

    with_client(settings, work)


@queue_group.command("dequeue")
@click.argument("queue")
@_count
@block_option
@duration_option(
    "--visibility", "Lease duration (visibility timeout). [the queue's setting, 30000 by default]"
)
@global_options
@pass_settings
def dequeue(
    settings: Settings, queue: str, *, count: int, block: int, visibility: int | None
) -> None:
    """Take messages out of QUEUE; exit code 1 when there are none.

    Prints one line per result: sequence number, tab, payload. Acknowledge each message when it is
    processed; otherwise it is delivered again.

    \b
    JSON: {"queue", "messages": [{"seq", "payload", "priority", "delivery_count",
      "enqueued_at_ms"}]}; payload_base64 instead of payload if it is not UTF-8

    \b
    Example: flo queue dequeue mail --count 10 --block 5000
    """
    options = DequeueOptions(block_ms=block, visibility_ms=visibility)

    async def work(client: FloClient) -> int:
        taken = await client.queue.dequeue(queue, count, options)
        return print_messages(settings, queue, taken.messages)

    with_client(settings, work)


@queue_group.command("peek")
@click.argument("queue")
@_count
@global_options
@pass_settings
def peek(settings: Settings, queue: str, *, count: int) -> None:
    """Print the next messages of QUEUE without taking them; exit code 1 when there are none.

    Prints one line per result: sequence number, tab, payload.

    \b
    JSON: {"queue", "messages": [...]}, as of flo queue dequeue

    \b
    Example: flo queue peek mail --count 10
    """

    async def work(client: FloClient) -> int:
        found = await client.queue.peek(queue, count)
        return print_messages(settings, queue, found.messages)

    with_client(settings, work)


@queue_group.command("ack")
@click.argument("queue")
@SEQUENCES
@global_options
@pass_settings
def ack(settings: Settings, queue: str, sequences: tuple[int, ...]) -> None:
    """Acknowledge messages, which deletes them. Messages that are not leased are ignored.

    \b
    JSON: {"queue", "asked"}; asked: all given SEQ, leased or not

    \b
    Example: flo queue ack mail 1 2
    """

    async def work(client: FloClient) -> int:
        await client.queue.ack(queue, sequences)
        print_asked(settings, queue, sequences, f"acknowledge {len(sequences):,}")
        await queue_settings.say_if_missing(client, settings, queue)
        return EXIT_OK

    with_client(settings, work)


@queue_group.command("nack")
@click.argument("queue")
@SEQUENCES
@click.option("--dlq", is_flag=True, help="Move the messages to the dead-letter queue.")
@duration_option("--delay", "Delay before redelivery.", least=0, default=0)
@global_options
@pass_settings
def nack(
    settings: Settings, queue: str, sequences: tuple[int, ...], *, dlq: bool, delay: int
) -> None:
    """Return messages, to be delivered again. Messages that are not leased are ignored.

    \b
    JSON: {"queue", "asked"}; asked: all given SEQ, leased or not

    \b
    Example: flo queue nack mail 3 --dlq
    """
    if dlq and delay:
        raise click.UsageError("--dlq and --delay cannot be combined")

    async def work(client: FloClient) -> int:
        await client.queue.nack(queue, sequences, NackOptions(to_dlq=dlq, delay_ms=delay))
        count = f"{len(sequences):,}"
        text = f"put {count} to the dead letters" if dlq else f"give back {count}"
        print_asked(settings, queue, sequences, text)
        return EXIT_OK

    with_client(settings, work)


@queue_group.command("touch")
@click.argument("queue")
@SEQUENCES
@duration_option(
    "--extend", "New lease duration, counted from now. [the queue's setting, 30000 by default]"
)
@global_options
@pass_settings
def touch(
    settings: Settings, queue: str, sequences: tuple[int, ...], *, extend: int | None
) -> None:
    """Extend the lease of messages. Messages that are not leased are ignored.

    \b
    JSON: {"queue", "asked"}; asked: all given SEQ, leased or not

    \b
    Example: flo queue touch mail 3 --extend 60000
    """

    async def work(client: FloClient) -> int:
        await client.queue.touch(queue, sequences, QueueTouchOptions(extend_ms=extend))
        print_asked(settings, queue, sequences, f"keep {len(sequences):,} leased for longer")
        return EXIT_OK

    with_client(settings, work)
