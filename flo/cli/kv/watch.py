"""`flo kv ttl` and `flo kv watch`."""

from contextlib import aclosing
from typing import TypedDict, Unpack

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import number_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import NotFoundError
from flo.kv_types import KVChange


@click.command("ttl")
@click.argument("key")
@global_options
@pass_settings
def time_to_live(settings: Settings, key: str) -> None:
    """Print the remaining time to live of KEY; exit code 1 when it does not exist.

    \b
    JSON: {"key", "ttl_ms"}; null if it does not expire

    \b
    Example: flo kv ttl session:9
    """

    async def work(client: FloClient) -> int:
        try:
            left_ms = await client.kv.ttl(key)
        except NotFoundError:
            output.print_missing(key, settings.output_format)
            return EXIT_NO
        text = "does not expire" if left_ms is None else f"expires in {left_ms / 1000:g} s"
        output.print_result({"key": key, "ttl_ms": left_ms}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


class _WatchOptions(TypedDict):
    prefix: str | None
    after: str | None
    tail: bool
    limit: int | None


@click.command("watch")
@click.argument("key", required=False)
@click.option("--prefix", metavar="P", help="Watch all keys with this prefix.")
@click.option(
    "--after",
    metavar="POS",
    help="Resume after this position, taken from the JSON output of an earlier watch.",
)
@click.option("--tail", is_flag=True, help="Print only future changes, not the current values.")
@number_option("--limit", "N", "Stop after this number of changes. [never]")
@global_options
@pass_settings
def watch_keys(settings: Settings, key: str | None, **options: Unpack[_WatchOptions]) -> None:
    """Print the value of KEY and each change of it, until Ctrl-C.

    Prints one line per result: key, tab, value, or the number of a counter. A deleted or expired
    key is printed without a value. Several quick changes of a key may be printed as one.

    \b
    JSON: {"key", "value", "version", "position"} on a line for each; {"key", "deleted": true,
      "version", "position"}; {"compacted": true, "position"} if some changes are no longer known,
      and all current keys follow

    \b
    Example: flo kv watch --prefix config/
    """
    if (key is None) == (options["prefix"] is None):
        raise click.UsageError("pass either KEY or --prefix")

    async def work(client: FloClient) -> int:
        left = options["limit"]
        changes = client.kv.watch(
            key, prefix=options["prefix"], after=options["after"], tail=options["tail"]
        )
        async with aclosing(changes):
            async for change in changes:
                _print_change(settings, change)
                if left is not None and not change.compacted:
                    left -= 1
                    if not left:
                        break
        return EXIT_OK

    with_client(settings, work)


def _print_change(settings: Settings, change: KVChange) -> None:
    if settings.output_format == "json":
        output.print_json(_fields(change))
    elif change.compacted:
        echo(
            "flo: the watch missed changes that are no longer retained: all current keys follow, "
            "and any key that is not listed no longer exists",
            err=True,
        )
    elif change.value is None:
        output.print_name(change.key)
    else:
        output.print_name(change.key, end="\t")
        text = change.value if change.counter is None else b"%d" % change.counter
        output.print_raw(text + b"\n")
    output.flush()


def _fields(change: KVChange) -> dict[str, object]:
    if change.compacted:
        return {"compacted": True, "position": change.position}
    value: dict[str, object] = {"deleted": True}
    if change.value is not None:
        value = output.value_fields(change.value)
    if change.counter is not None:
        value["counter"] = change.counter
    return {
        "key": change.key,
        **value,
        "version": change.version,
        "position": change.position,
    }
