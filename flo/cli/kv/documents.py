"""`flo kv history`, `jget`, `jset` and `jdel`: older versions, and parts of JSON documents."""

from datetime import UTC, datetime
from pathlib import Path

import click

from flo.cli.common import data, output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import file_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.client import FloClient
from flo.types import HistoryOptions, VersionEntry
from flo.wire.limits import HISTORY_ENTRIES_MAX


@click.command("history")
@click.argument("key")
@click.option(
    "--limit",
    default=10,
    show_default=True,
    type=click.IntRange(1, HISTORY_ENTRIES_MAX),
    metavar="N",
    help="Maximum number of versions.",
)
@global_options
@pass_settings
def history(settings: Settings, key: str, limit: int) -> None:
    """Print the last versions of KEY, newest first; exit code 1 when there are none.

    Prints one line per result: version, tab, time (UTC), tab, value. A key keeps up to 64 versions
    before the current one, as many as fit in 64 KiB; see flo namespace set. Those of a deleted key
    are kept for up to an hour.

    \b
    JSON: {"key", "entries": [{"version", "at_ms", "value"}]}; at_ms is unix milliseconds

    \b
    Example: flo kv history greeting --limit 3
    """

    async def work(client: FloClient) -> int:
        entries = await client.kv.history(key, HistoryOptions(limit=limit))
        if not entries:
            output.print_missing(key, settings.output_format)
            return EXIT_NO
        if settings.output_format == "json":
            output.print_json({"key": key, "entries": [_fields(entry) for entry in entries]})
        else:
            for entry in entries:
                value = output.read_text(entry)
                output.print_line(str(entry.version), _time(entry.at_ms), value=value)
        return EXIT_OK

    with_client(settings, work)


@click.command("jget")
@click.argument("key")
@click.argument("path", default="$")
@global_options
@pass_settings
def json_get(settings: Settings, key: str, path: str) -> None:
    """Print a part of the JSON document KEY; exit code 1 when there is no such part.

    PATH is $ for the whole document (the default), followed by any number of .field, ["field"] and
    [index]. Put it in single quotes in a shell. The part is printed exactly as it is stored.

    \b
    JSON: {"key", "path", "version", "value"}; value is the part itself, not text

    \b
    Example: flo kv jget user:7 '$.tags[0]'
    """

    async def work(client: FloClient) -> int:
        found = await client.kv.json_get(key, path)
        if found is None:
            output.print_not_found(
                f"no value at JSON path {path} of key {key}", settings.output_format
            )
            return EXIT_NO
        if settings.output_format == "json":
            document = {"key": key, "path": path, "version": found.version}
            output.print_with_json(document, "value", found.text)
        else:
            output.print_raw(found.text.removesuffix(b"\n") + b"\n")
        return EXIT_OK

    with_client(settings, work)


@click.command("jset")
@click.argument("key")
@click.argument("path")
@click.argument("value", metavar="JSON", required=False)
@file_option
@global_options
@pass_settings
def json_set(
    settings: Settings, key: str, path: str, value: str | None, *, file: Path | None
) -> None:
    """Set a part of the JSON document KEY; `-` reads JSON from stdin.

    PATH $ replaces the whole document, or creates it. For any other PATH the document and the
    parent of PATH must exist; otherwise the exit code is 1. The rest of the document and its time
    to live are unchanged.

    \b
    JSON: {"key", "path", "version"}

    \b
    Example: flo kv jset user:7 '$.name' '"Ada"'
    """
    part = data.value_of(value, file, "JSON", is_parsed=True)

    async def work(client: FloClient) -> int:
        stored = await client.kv.json_set(key, path, part)
        document = {"key": key, "path": path, "version": stored.version}
        output.print_result(document, f"version {stored.version}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@click.command("jdel")
@click.argument("key")
@click.argument("path", default="$")
@global_options
@pass_settings
def json_del(settings: Settings, key: str, path: str) -> None:
    """Delete a part of the JSON document KEY; without PATH delete the key.

    Exit code 1 when there is no such part.

    \b
    JSON: {"key", "path", "version"}; version is null when the key was deleted

    \b
    Example: flo kv jdel user:7 '$.tags[0]'
    """

    async def work(client: FloClient) -> int:
        left = await client.kv.json_del(key, path)
        version = None if left is None else left.version
        document = {"key": key, "path": path, "version": version}
        text = "deleted" if version is None else f"version {version}"
        output.print_result(document, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _fields(entry: VersionEntry) -> dict[str, object]:
    fields = output.read_fields(entry)
    return {"version": entry.version, "at_ms": entry.at_ms, **fields}


def _time(at_ms: int) -> str:
    at = datetime.fromtimestamp(at_ms / 1000, UTC)
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
