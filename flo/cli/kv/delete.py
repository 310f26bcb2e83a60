"""`flo kv delete`: of a key, of several, or of all with a prefix."""

from typing import TypedDict, Unpack

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import cas_option, txn_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.kv import txn as kv_txn
from flo.client import FloClient
from flo.types import DeleteOptions, ScanOptions
from flo.wire.limits import V1_SCAN_LIMIT_MAX


class _KeyDeleteOptions(TypedDict):
    prefix: str | None
    force: bool
    everything: bool
    cas: int | None
    txn: int | None


@click.command("delete")
@click.argument("key", required=False, metavar="KEY...")
@click.argument("more", nargs=-1, metavar="")
@click.option("--prefix", metavar="P", help="Delete all keys with this prefix; requires --force.")
@click.option(
    "--force", is_flag=True, help="With --prefix: delete the keys instead of counting them."
)
@click.option(
    "--everything", is_flag=True, help="Allow an empty --prefix: all keys of the namespace."
)
@cas_option
@txn_option
@global_options
@pass_settings
def delete_keys(
    settings: Settings, key: str | None, more: tuple[str, ...], **options: Unpack[_KeyDeleteOptions]
) -> None:
    """Delete keys; exit code 1 when one did not exist.

    With --prefix but without --force, it only counts the matching keys and exits with 1.

    \b
    JSON: {"key", "deleted"}, with --txn {"key", "txn"}; for several keys {"keys", "deleted": N},
      with --prefix {"prefix", "found": N} or {"prefix", "deleted": N}

    \b
    Example: flo kv delete greeting
    """
    keys = () if key is None else (key, *more)
    prefix, cas, txn = options["prefix"], options["cas"], options["txn"]
    if (prefix is None) == (not keys):
        raise click.UsageError("pass either KEY or --prefix")
    if (prefix is not None or len(keys) > 1) and (cas, txn) != (None, None):
        raise click.UsageError("--cas and --txn require exactly one KEY")
    if prefix is None and (options["force"] or options["everything"]):
        raise click.UsageError("--force and --everything require --prefix")
    if prefix == "" and not options["everything"]:
        raise click.UsageError(
            "--prefix is empty, which means all keys of the namespace: add --everything if you mean"
            " that"
        )

    async def work(client: FloClient) -> int:
        if prefix is not None:
            return await _delete_prefix(client, settings, prefix, force=options["force"])
        if len(keys) > 1:
            return await _delete_many(client, settings, keys)
        return await _delete(client, settings, keys[0], options)

    with_client(settings, work)


async def _delete(
    client: FloClient, settings: Settings, key: str, options: _KeyDeleteOptions
) -> int:
    how, txn = DeleteOptions(cas_version=options["cas"]), options["txn"]
    if txn is not None:
        await client.kv.resume(txn).delete(key, how)
        return kv_txn.print_held(settings, key, txn)
    deleted = await client.kv.delete(key, how)
    if settings.output_format == "json":
        output.print_json({"key": key, "deleted": deleted})
    elif deleted:
        echo("deleted")
    else:
        output.print_missing(key, settings.output_format)
    return EXIT_OK if deleted else EXIT_NO


async def _delete_many(client: FloClient, settings: Settings, keys: tuple[str, ...]) -> int:
    different = list(dict.fromkeys(keys))
    count = await client.kv.delete_many(different)
    document = {"keys": different, "deleted": count}
    text = f"deleted {count:,} of {len(different):,} keys"
    output.print_result(document, text, settings.output_format)
    return EXIT_OK if count == len(different) else EXIT_NO


async def _delete_prefix(client: FloClient, settings: Settings, prefix: str, *, force: bool) -> int:
    if force:
        count = await client.kv.delete_prefix(prefix, everything=True)
        document = {"prefix": prefix, "deleted": count}
        output.print_result(document, f"keys deleted: {count:,}", settings.output_format)
        return EXIT_OK
    count = await _count(client, prefix)
    text = f"keys to delete: {count:,}. Add --force"
    output.print_result({"prefix": prefix, "found": count}, text, settings.output_format)
    return EXIT_NO


async def _count(client: FloClient, prefix: str) -> int:
    count, cursor = 0, None
    while True:
        page = await client.kv.scan(prefix, ScanOptions(cursor=cursor, limit=V1_SCAN_LIMIT_MAX))
        count += len(page.names)
        cursor = page.cursor
        if cursor is None:
            return count
