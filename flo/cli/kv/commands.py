"""`flo kv`: key-value commands."""

from pathlib import Path
from typing import TypedDict, Unpack

import click

from flo.cli.common import data, output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import (
    cas_option,
    file_option,
    limit_option,
    prefix_argument,
    ttl_option,
    txn_option,
    wait_option,
)
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.kv import delete as kv_delete
from flo.cli.kv import documents as kv_documents
from flo.cli.kv import listing
from flo.cli.kv import txn as kv_txn
from flo.cli.kv import updates as kv_updates
from flo.cli.kv import watch as kv_watch
from flo.client import FloClient
from flo.types import (
    Condition,
    GetOptions,
    GetResult,
    KVExistsOptions,
    KVMGetOptions,
    PutOptions,
    WaitFor,
)

_stale = click.option(
    "--stale", is_flag=True, help="Read from any replica; the result may be out of date."
)


@click.group("kv", cls=CommandGroup)
def kv_group() -> None:
    """Read and write keys.

    Key and namespace together have up to 4095 bytes. A value is any bytes, up to the limit of the
    nodes (1 MiB by default). Every command has --help, which also describes its JSON output.

    \b
    Example: flo kv set greeting hello
    """


for _command in (
    kv_delete.delete_keys,
    kv_documents.history,
    kv_documents.json_del,
    kv_documents.json_get,
    kv_documents.json_set,
    kv_txn.begin,
    kv_txn.commit,
    kv_txn.rollback,
    kv_updates.increment,
    kv_updates.persist_key,
    kv_updates.touch_key,
    kv_watch.time_to_live,
    kv_watch.watch_keys,
):
    kv_group.add_command(_command)


class _SetOptions(TypedDict):
    file: Path | None
    ttl: int | None
    nx: bool
    xx: bool
    cas: int | None
    txn: int | None


@kv_group.command("set")
@click.argument("key")
@click.argument("value", required=False)
@file_option
@ttl_option()
@click.option("--nx", is_flag=True, help="Only if the key does not exist.")
@click.option("--xx", is_flag=True, help="Only if the key exists.")
@cas_option
@txn_option
@global_options
@pass_settings
def set_key(
    settings: Settings, key: str, value: str | None, **options: Unpack[_SetOptions]
) -> None:
    """Store VALUE under KEY; `-` reads it from stdin.

    Without --ttl the key does not expire. Put two dashes before a VALUE that begins with a dash:
    flo kv set -- balance -5

    \b
    JSON: {"key", "version"}, with --txn {"key", "txn"}

    \b
    Example: flo kv set greeting hello --ttl 60
    """
    stored_value = data.value_of(value, options["file"])
    txn = options["txn"]
    if options["nx"] and options["xx"]:
        raise click.UsageError("--nx and --xx cannot be combined")
    condition = Condition.IF_ABSENT if options["nx"] else Condition.ALWAYS
    put = PutOptions(
        ttl_ms=options["ttl"],
        condition=Condition.IF_PRESENT if options["xx"] else condition,
        cas_version=options["cas"],
    )

    async def work(client: FloClient) -> int:
        if txn is not None:
            await client.kv.resume(txn).put(key, stored_value, put)
            return kv_txn.print_held(settings, key, txn)
        stored = await client.kv.put(key, stored_value, put)
        document = {"key": key, "version": stored.version}
        output.print_result(document, f"version {stored.version}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


class _GetOptions(TypedDict):
    block: int
    wait: int
    txn: int | None
    stale: bool


@kv_group.command("get")
@click.argument("key")
@wait_option("--block", "Wait this long until the key exists.")
@wait_option("--wait", "Wait this long for a newer version.")
@txn_option
@_stale
@global_options
@pass_settings
def get_key(settings: Settings, key: str, **options: Unpack[_GetOptions]) -> None:
    """Print the value of KEY; exit code 1 when it does not exist. A counter is printed as a number.

    --block waits until KEY exists, --wait until it has a newer version than now. If that does not
    happen in time, the exit code is 1.

    \b
    JSON: {"key", "value", "version"}; value_base64 instead of value if it is not UTF-8;
      of a counter also "counter", the number

    \b
    Example: flo kv get greeting
    """
    if sum(map(bool, (options["block"], options["wait"], options["stale"]))) > 1:
        raise click.UsageError("--block, --wait and --stale cannot be combined")
    if options["txn"] is not None and any((options["block"], options["wait"], options["stale"])):
        raise click.UsageError("--txn cannot be combined with --block, --wait or --stale")

    async def work(client: FloClient) -> int:
        found = await _get(client, key, options)
        if found is None:
            late = (
                f"no newer version of {key} was written in time"
                if options["wait"]
                else f"no such key: {key}"
            )
            output.print_not_found(late, settings.output_format)
            return EXIT_NO
        if settings.output_format == "json":
            output.print_json({"key": key, **output.read_fields(found), "version": found.version})
        else:
            output.print_value(output.read_text(found))
        return EXIT_OK

    with_client(settings, work)


async def _get(client: FloClient, key: str, options: _GetOptions) -> GetResult | None:
    if options["txn"] is not None:
        return await client.kv.resume(options["txn"]).get(key)
    wanted = GetOptions(
        wait_ms=options["block"] or options["wait"],
        wait_for=WaitFor.CHANGE if options["wait"] else WaitFor.EXISTS,
        stale=options["stale"],
    )
    return await client.kv.get(key, wanted)


@kv_group.command("mget")
@click.argument("keys", nargs=-1, required=True, metavar="KEY...")
@_stale
@global_options
@pass_settings
def get_keys(settings: Settings, keys: tuple[str, ...], stale: bool) -> None:
    """Print several keys with their values; exit code 1 when one is missing.

    Prints one line per result: key, tab, value. A missing key is printed without a value.

    \b
    JSON: {"entries": [{"key", "found": true, "value", "version"}, {"key", "found": false}]}

    \b
    Example: flo kv mget user:7 user:8
    """

    async def work(client: FloClient) -> int:
        entries = await client.kv.mget(keys, KVMGetOptions(stale=stale))
        if settings.output_format == "json":
            output.print_json({"entries": [listing.entry_fields(entry) for entry in entries]})
        else:
            for entry in entries:
                listing.print_entry(entry)
        return EXIT_OK if all(entry.found for entry in entries) else EXIT_NO

    with_client(settings, work)


@kv_group.command("list")
@prefix_argument
@limit_option
@click.option("--keys-only", is_flag=True, help="Print keys without values.")
@click.option("--start", metavar="KEY", help="Begin at this key, or at the next one.")
@_stale
@global_options
@pass_settings
def list_keys(
    settings: Settings, prefix: str, limit: int, *, keys_only: bool, start: str | None, stale: bool
) -> None:
    """List the keys that begin with PREFIX, in byte order, with their values.

    Prints one line per result: key, tab, value. Keys that are written or deleted meanwhile may or
    may not be listed.

    \b
    JSON: {"entries": [{"key", "found": true, "value", "version"}], "more"},
      with --keys-only {"keys": [...], "more"}; more: whether --limit left some out

    \b
    Example: flo kv list user: --keys-only
    """
    wanted = listing.ListQuery(prefix, limit, keys_only=keys_only, stale=stale, start=start)

    async def work(client: FloClient) -> int:
        if settings.output_format == "json":
            await listing.print_as_json(client, wanted)
        else:
            await listing.print_as_lines(client, wanted)
        return EXIT_OK

    with_client(settings, work)


@kv_group.command("exists")
@click.argument("key")
@txn_option
@_stale
@global_options
@pass_settings
def key_exists(settings: Settings, key: str, *, txn: int | None, stale: bool) -> None:
    """Print whether KEY exists: true, or false with exit code 1.

    \b
    JSON: {"key", "exists"}

    \b
    Example: flo kv exists greeting
    """
    if txn is not None and stale:
        raise click.UsageError("--txn and --stale cannot be combined")

    async def work(client: FloClient) -> int:
        if txn is None:
            exists = await client.kv.exists(key, KVExistsOptions(stale=stale))
        else:
            exists = await client.kv.resume(txn).exists(key)
        document = {"key": key, "exists": exists}
        output.print_result(document, "true" if exists else "false", settings.output_format)
        return EXIT_OK if exists else EXIT_NO

    with_client(settings, work)
