"""`flo queue ls`, `info`, `configure`, `purge` and `delete`: operations on whole queues."""

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import (
    duration_option,
    limit_option,
    number_option,
    prefix_argument,
    retry_options,
)
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.client import FloClient
from flo.exceptions import FloError
from flo.queue_types import Delivery, QueueConfigureOptions, QueueInfo, QueueListOptions
from flo.wire.limits import QUEUE_LIST_LIMIT_MAX

_ATTEMPTS_MAX = (1 << 16) - 1
_LOOK_MS = 1_000


@click.command("ls")
@prefix_argument
@limit_option
@global_options
@pass_settings
def list_queues(settings: Settings, prefix: str, limit: int) -> None:
    """List the queues whose names begin with PREFIX, with their message counts.

    \b
    JSON: {"queues": [{"queue", "ready", "delayed", "leased", "dead", "delivery"}], "more"};
      more: whether --limit left some out

    \b
    Example: flo queue ls
    """

    async def work(client: FloClient) -> int:
        queues, more = await find_queues(client, prefix, limit)
        if settings.output_format == "json":
            output.print_json({"queues": [_fields(each) for each in queues], "more": more})
        else:
            _print_table(queues)
            output.print_more(limit, "queues", more=more)
        return EXIT_OK

    with_client(settings, work)


async def find_queues(client: FloClient, prefix: str, limit: int) -> tuple[list[QueueInfo], bool]:
    queues: list[QueueInfo] = []
    cursor: bytes | None = None
    while True:
        some = min(limit - len(queues), QUEUE_LIST_LIMIT_MAX)
        page = await client.queue.list(QueueListOptions(prefix=prefix, limit=some, cursor=cursor))
        queues += page.queues
        cursor = page.cursor
        if cursor is None or len(queues) >= limit:
            return queues, cursor is not None


@click.command("info")
@click.argument("queue")
@global_options
@pass_settings
def info(settings: Settings, queue: str) -> None:
    """Print how many messages of QUEUE are ready, delayed, leased and dead.

    All counts are 0 for a queue that does not exist.

    \b
    JSON: {"queue", "ready", "delayed", "leased", "dead", "delivery"}; delivery: lease or consume

    \b
    Example: flo queue info mail
    """

    async def work(client: FloClient) -> int:
        found = await client.queue.info(queue)
        if settings.output_format == "json":
            output.print_json(_fields(found))
        else:
            _print_table([found])
        await say_if_missing(client, settings, queue)
        return EXIT_OK

    with_client(settings, work)


@click.command("configure")
@click.argument("queue")
@click.option(
    "--delivery",
    type=click.Choice(["lease", "consume"]),
    help="lease: at least once; consume: deleted when dequeued, so at most once.",
)
@duration_option("--visibility", "Lease duration (visibility timeout) of dequeued messages.")
@number_option(
    "--max-attempts",
    "N",
    "Deliveries before a message becomes a dead letter.",
    most=_ATTEMPTS_MAX,
)
@retry_options
@global_options
@pass_settings
def configure(
    settings: Settings,
    queue: str,
    *,
    delivery: str | None,
    visibility: int | None,
    max_attempts: int | None,
    retry: int | None,
    retry_max: int | None,
) -> None:
    """Change the settings of QUEUE, or create it. Omitted settings are unchanged.

    \b
    JSON: {"queue", "delivery", "visibility_ms", "max_attempts", "retry_ms", "retry_max_ms"}; null
      for what was not given

    \b
    Example: flo queue configure mail --visibility 60000 --max-attempts 10
    """
    if {delivery, visibility, max_attempts, retry, retry_max} == {None}:
        raise click.UsageError(
            "pass at least one of --delivery, --visibility, --max-attempts or --retry"
        )
    options = QueueConfigureOptions(
        delivery=None if delivery is None else Delivery[delivery.upper()],
        visibility_ms=visibility,
        max_attempts=max_attempts,
        retry_ms=retry,
        retry_max_ms=retry_max,
    )

    async def work(client: FloClient) -> int:
        await client.queue.configure(queue, options)
        document = {
            "queue": queue,
            "delivery": delivery,
            "visibility_ms": visibility,
            "max_attempts": max_attempts,
            "retry_ms": retry,
            "retry_max_ms": retry_max,
        }
        output.print_result(document, "configured", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@click.command("purge")
@click.argument("queue")
@global_options
@pass_settings
def purge(settings: Settings, queue: str) -> None:
    """Delete all messages of QUEUE, leased ones too, but not the dead letters.

    \b
    JSON: {"queue", "removed"}

    \b
    Example: flo queue purge mail
    """

    async def work(client: FloClient) -> int:
        removed = await client.queue.purge(queue)
        text = f"threw away {removed:,} messages"
        output.print_result({"queue": queue, "removed": removed}, text, settings.output_format)
        if not removed:
            await say_if_missing(client, settings, queue)
        return EXIT_OK

    with_client(settings, work)


@click.command("delete")
@click.argument("queue")
@click.option("--force", is_flag=True, help="Also delete a queue with messages or dead letters.")
@global_options
@pass_settings
def delete(settings: Settings, queue: str, *, force: bool) -> None:
    """Delete QUEUE with its settings; exit code 1 when it did not exist.

    A queue with messages or dead letters is only deleted with --force; without it the exit code is
    1 too.

    \b
    JSON: {"queue", "deleted"}

    \b
    Example: flo queue delete mail --force
    """

    async def work(client: FloClient) -> int:
        deleted = await client.queue.delete(queue, force=force)
        if deleted or settings.output_format == "json":
            document = {"queue": queue, "deleted": deleted}
            output.print_result(document, "deleted", settings.output_format)
        else:
            output.print_not_found(f"no such queue: {queue}", settings.output_format)
        return EXIT_OK if deleted else EXIT_NO

    with_client(settings, work)


async def say_if_missing(client: FloClient, settings: Settings, queue: str) -> None:
    """Says on stderr that a queue does not exist. The server treats it as an empty one."""
    try:
        counted = await client.queue.info(queue, timeout_ms=_LOOK_MS)
        if counted.ready or counted.delayed or counted.leased or counted.dead:
            return
        # The list is sorted by name, so if the queue exists, it is the first one with this prefix.
        options = QueueListOptions(prefix=queue, limit=1)
        first = (await client.queue.list(options, timeout_ms=_LOOK_MS)).queues
    except FloError:
        return  # The command itself has succeeded.
    if not first or first[0].name != queue:
        output.print_not_found(f"no such queue: {queue}", settings.output_format)


def _fields(queue: QueueInfo) -> dict[str, object]:
    return {
        "queue": queue.name,
        "ready": queue.ready,
        "delayed": queue.delayed,
        "leased": queue.leased,
        "dead": queue.dead,
        "delivery": queue.delivery.name.lower(),
    }


def _print_table(queues: list[QueueInfo]) -> None:
    header = ("QUEUE", "READY", "DELAYED", "LEASED", "DEAD", "DELIVERY")
    output.print_table(
        header,
        [tuple(_fields(each).values()) for each in queues],
        align=("<", ">", ">", ">", ">", "<"),
    )
