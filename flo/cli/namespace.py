"""`flo namespace`: namespaces and their settings."""

from dataclasses import asdict

import click

from flo._util.display import moment, now_ms
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import limit_option
from flo.cli.common.progress import Progress
from flo.cli.common.quotas import max_bytes_of, size
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.config.values import ValueProblemError, bytes_of
from flo.client import FloClient
from flo.namespace_types import (
    NamespaceConfigureOptions,
    NamespaceInfo,
    NamespaceListOptions,
    NamespaceUsage,
)
from flo.namespaces import HISTORY_BYTES_MAX
from flo.wire.limits import NAMESPACES_MAX

_RECENT_MS = 5000


@click.group("namespace", cls=CommandGroup)
def namespace_group() -> None:
    """List namespaces, and change their settings.

    A namespace exists while it has keys, queues, streams or settings of its own.

    \b
    Example: flo namespace list
    """


@namespace_group.command("list")
@limit_option
@global_options
@pass_settings
def list_namespaces(settings: Settings, limit: int) -> None:
    """List the namespaces that are in use, with their settings.

    HISTORY is the number of bytes of earlier versions that each key keeps.

    \b
    JSON: {"namespaces": [{"namespace", "history_bytes", "complete"}], "more"};
      history_bytes: null where a key keeps its last 64 versions of any size;
      complete: whether all partitions have the setting; more: whether --limit left some out

    \b
    Example: flo namespace list
    """

    async def work(client: FloClient) -> int:
        found, more = await _namespaces(client, limit)
        if settings.output_format == "json":
            output.print_json({"namespaces": [_fields(each) for each in found], "more": more})
        else:
            rows = [(each.name, _history(each)) for each in found]
            output.print_table(("NAMESPACE", "HISTORY"), rows, align=("<", "<"))
            output.print_more(limit, "namespaces", more=more)
        return EXIT_OK

    with_client(settings, work)


async def _namespaces(client: FloClient, limit: int) -> tuple[list[NamespaceInfo], bool]:
    found: list[NamespaceInfo] = []
    cursor: bytes | None = None
    while True:
        some = min(limit - len(found), NAMESPACES_MAX)
        page = await client.namespaces.list(NamespaceListOptions(limit=some, cursor=cursor))
        found += page.namespaces
        cursor = page.cursor
        if cursor is None or len(found) >= limit:
            return found, cursor is not None


def _fields(each: NamespaceInfo) -> dict[str, object]:
    return {
        "namespace": each.name,
        "history_bytes": each.history_bytes,
        "complete": each.complete,
    }


def _history(each: NamespaceInfo) -> str:
    text = "64 versions" if each.history_bytes is None else _size(each.history_bytes)
    return text if each.complete else f"{text}, less in some partitions: repeat `flo namespace set`"


def _size(nbytes: int) -> str:
    for name, unit in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if nbytes and nbytes % unit == 0:
            return f"{nbytes // unit} {name}"
    return f"{nbytes} bytes" if nbytes else "none"


def _bytes(_ctx: click.Context, _param: click.Parameter, value: str) -> int:
    try:
        nbytes = bytes_of(value)
    except ValueProblemError as error:
        raise click.BadParameter(str(error)) from error
    if nbytes > HISTORY_BYTES_MAX:
        raise click.BadParameter(f"{value} is more than 1024 GiB")
    return nbytes


@namespace_group.command("set")
@click.argument("name")
@click.option(
    "--history-bytes",
    metavar="N",
    required=True,
    callback=_bytes,
    help="Bytes of earlier versions that each key keeps, such as 64KiB; 0: none.",
)
@global_options
@pass_settings
def set_namespace(settings: Settings, name: str, *, history_bytes: int) -> None:
    """Change the settings of namespace NAME, in all partitions.

    A key keeps the newest of its last 64 versions that fit in --history-bytes; each counts as at
    least 1 KiB. A longer history is trimmed at the key's next write. With 0, deleted keys keep no
    history either. If the command fails, repeat it: some partitions may lack the setting.

    \b
    JSON: {"namespace", "history_bytes"}

    \b
    Example: flo namespace set cache --history-bytes 0
    """

    async def work(client: FloClient) -> int:
        options = NamespaceConfigureOptions(history_bytes=history_bytes)
        await client.namespaces.configure(name, options)
        document = {"namespace": name, "history_bytes": history_bytes}
        output.print_result(document, "set", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@namespace_group.command("limit")
@click.argument("name")
@click.option(
    "--max-bytes",
    metavar="N",
    required=True,
    callback=max_bytes_of,
    help="Maximum total size of the namespace's keys, queues, streams and runs, such as "
    "10GiB; 0: no limit.",
)
@global_options
@pass_settings
def limit_namespace(settings: Settings, name: str, *, max_bytes: int) -> None:
    """Limit the size of namespace NAME.

    At the limit, writes that add data are refused; consumers, deletes and running work continue.
    The limit is approximate. This needs the admin permission in all namespaces. If the command
    fails, repeat it: some partitions may lack the limit.

    \b
    JSON: {"namespace", "max_bytes"}

    \b
    Example: flo namespace limit cache --max-bytes 10GiB
    """

    async def work(client: FloClient) -> int:
        await client.namespaces.set_limit(name, max_bytes=max_bytes)
        document = {"namespace": name, "max_bytes": max_bytes}
        output.print_result(document, "set", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@namespace_group.command("usage")
@click.argument("name", required=False)
@limit_option
@global_options
@pass_settings
def usage(settings: Settings, name: str | None, limit: int) -> None:
    """Print the size and limit of namespace NAME, or of all, largest first.

    Nodes count the sizes in the background. The command waits for their first count, which takes a
    while with millions of keys. Later it may print an earlier count, and says so.

    \b
    JSON: {"namespaces": [{"namespace", "used_bytes", "key_bytes", "queue_bytes", "stream_bytes",
      "run_bytes", "max_bytes", "counted_at_ms", "complete"}], "more"};
      complete: whether all partitions have the same limit

    \b
    Example: flo namespace usage
    """

    async def work(client: FloClient) -> int:
        progress = Progress("still counting", things="partitions")
        while (result := await client.namespaces.usage(name)).uncounted:
            progress.add(result.uncounted - progress.count)
        progress.clear()
        found, more = result.namespaces[:limit], len(result.namespaces) > limit
        if settings.output_format == "json":
            rows = [{"namespace": row.pop("name"), **row} for row in map(asdict, found)]
            output.print_json({"namespaces": rows, "more": more})
            return EXIT_OK
        header = ("NAMESPACE", "KEYS", "QUEUES", "STREAMS", "RUNS", "TOTAL", "LIMIT")
        output.print_table(
            header, list(map(_usage_row, found)), align=("<", ">", ">", ">", ">", ">", "<")
        )
        output.print_more(limit, "namespaces", more=more)
        if found and found[0].counted_at_ms < now_ms() - _RECENT_MS:
            echo(f"flo: these sizes were counted at {moment(found[0].counted_at_ms)}", err=True)
        return EXIT_OK

    with_client(settings, work)


def _usage_row(each: NamespaceUsage) -> tuple[str, ...]:
    limit = size(each.max_bytes) if each.max_bytes else "none"
    if not each.complete:
        limit += ", not in all partitions: repeat `flo namespace limit`"
    elif each.max_bytes and each.used_bytes >= each.max_bytes:
        limit += ", reached"
    sizes = (each.key_bytes, each.queue_bytes, each.stream_bytes, each.run_bytes, each.used_bytes)
    return each.name, *map(size, sizes), limit
