"""`flo queue dlq`: the dead letters of a queue."""

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import SEQUENCE, duration_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.queue.messages import print_asked, print_messages
from flo.client import FloClient
from flo.queue_types import DlqListOptions, DlqRequeueOptions, Message
from flo.wire.limits import QUEUE_DLQ_LIMIT_MAX


@click.group("dlq", cls=CommandGroup)
def dlq_group() -> None:
    """Manage dead letters: messages that were not acknowledged after five deliveries.

    A queue keeps them until they are requeued or purged.

    \b
    Example: flo queue dlq list mail
    """


@dlq_group.command("list")
@click.argument("queue")
@click.option(
    "--limit",
    default=100,
    show_default=True,
    type=click.IntRange(1),
    metavar="N",
    help="Maximum number of results to print.",
)
@global_options
@pass_settings
def list_letters(settings: Settings, queue: str, limit: int) -> None:
    """List the dead letters of QUEUE, oldest first; exit code 1 when there are none.

    Prints one line per result: sequence number, tab, payload.

    \b
    JSON: {"queue", "messages": [...]}, as of flo queue dequeue

    \b
    Example: flo queue dlq list mail
    """

    async def work(client: FloClient) -> int:
        letters: list[Message] = []
        options = DlqListOptions()
        while len(letters) < limit:
            options.limit = min(limit - len(letters), QUEUE_DLQ_LIMIT_MAX)
            page = await client.queue.dlq_list(queue, options)
            letters += page.messages
            options.cursor = page.cursor
            if page.cursor is None:
                break
        code = print_messages(settings, queue, letters, "dead letters")
        if settings.output_format != "json":
            output.print_more(limit, "dead letters", more=options.cursor is not None)
        return code

    with_client(settings, work)


@dlq_group.command("requeue")
@click.argument("queue")
@click.argument("sequences", nargs=-1, type=SEQUENCE, metavar="[SEQ...]")
@click.option("--all", "everything", is_flag=True, help="Requeue all dead letters of the queue.")
@duration_option(
    "--delay", "Delay before the requeued dead letters are delivered.", least=0, default=0
)
@global_options
@pass_settings
def requeue(
    settings: Settings, queue: str, sequences: tuple[int, ...], *, everything: bool, delay: int
) -> None:
    """Put dead letters back into QUEUE, with a delivery count of 0.

    Messages that are not dead letters are ignored.

    \b
    JSON: {"queue", "asked"}; asked: all given SEQ, dead letters or not; with --all {"queue",
      "requeued"}, the number of dead letters

    \b
    Example: flo queue dlq requeue mail 3
    """
    if everything == bool(sequences):
        raise click.UsageError("pass either SEQ or --all")

    async def work(client: FloClient) -> int:
        options = DlqRequeueOptions(delay_ms=delay)
        count = await client.queue.dlq_requeue(queue, None if everything else sequences, options)
        if everything:
            document = {"queue": queue, "requeued": count}
            output.print_result(document, f"put back {count:,}", settings.output_format)
        else:
            print_asked(settings, queue, sequences, f"put back {len(sequences):,}")
        return EXIT_OK

    with_client(settings, work)


@dlq_group.command("purge")
@click.argument("queue")
@global_options
@pass_settings
def purge(settings: Settings, queue: str) -> None:
    """Delete all dead letters of QUEUE.

    \b
    JSON: {"queue", "removed"}

    \b
    Example: flo queue dlq purge mail
    """

    async def work(client: FloClient) -> int:
        removed = await client.queue.dlq_purge(queue)
        text = f"threw away {removed:,} dead letters"
        output.print_result({"queue": queue, "removed": removed}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)
