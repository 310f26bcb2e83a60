"""`flo kv incr`, `touch` and `persist`: changes of existing keys."""

import click

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import ttl_option, txn_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.kv import txn as kv_txn
from flo.client import FloClient
from flo.exceptions import NoSuchTransactionError, NotFoundError
from flo.types import KVIncrOptions


@click.command("incr")
@click.argument("key")
@click.option("--by", default=1, show_default=True, type=int, metavar="N", help="Amount to add.")
@ttl_option()
@txn_option
@global_options
@pass_settings
def increment(settings: Settings, key: str, *, by: int, ttl: int | None, txn: int | None) -> None:
    """Add to the counter KEY, and print its new value. A new counter begins at 0.

    Only a new counter gets --ttl.

    \b
    JSON: {"key", "value", "version"}, with --txn {"key", "txn"}

    \b
    Example: flo kv incr visits --by 5
    """

    async def work(client: FloClient) -> int:
        if txn is not None:
            await client.kv.resume(txn).incr(key, by, ttl=(ttl or 0) / 1000)
            return kv_txn.print_held(settings, key, txn)
        counter = await client.kv.incr(key, KVIncrOptions(delta=by, ttl_ms=ttl))
        document = {"key": key, "value": counter.value, "version": counter.version}
        output.print_result(document, str(counter.value), settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@click.command("touch")
@click.argument("key")
@ttl_option(required=True)
@txn_option
@global_options
@pass_settings
def touch_key(settings: Settings, key: str, *, ttl: int, txn: int | None) -> None:
    """Set the time to live of KEY; exit code 1 when it does not exist.

    The value and version are unchanged.

    \b
    JSON: {"key", "ttl_ms"}, with --txn {"key", "txn"}

    \b
    Example: flo kv touch session:9 --ttl 60
    """
    _expire(settings, key, ttl, txn)


@click.command("persist")
@click.argument("key")
@txn_option
@global_options
@pass_settings
def persist_key(settings: Settings, key: str, *, txn: int | None) -> None:
    """Remove the time to live of KEY; exit code 1 when it does not exist.

    \b
    JSON: {"key", "ttl_ms": null}, with --txn {"key", "txn"}

    \b
    Example: flo kv persist session:9
    """
    _expire(settings, key, 0, txn)


def _expire(settings: Settings, key: str, ttl_ms: int, txn: int | None) -> None:
    async def work(client: FloClient) -> int:
        try:
            if txn is not None:
                await client.kv.resume(txn).expire(key, ttl_ms)
                return kv_txn.print_held(settings, key, txn)
            await client.kv.expire(key, ttl_ms)
        except NoSuchTransactionError:
            raise
        except NotFoundError:
            output.print_missing(key, settings.output_format)
            return EXIT_NO
        text = f"expires in {ttl_ms / 1000:g} s" if ttl_ms else "does not expire"
        output.print_result({"key": key, "ttl_ms": ttl_ms or None}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)
