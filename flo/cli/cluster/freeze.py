"""`flo cluster freeze` and `flo cluster unfreeze`."""

from typing import cast

import click

from flo.cli.cluster import calls as cluster_calls
from flo.cli.cluster.overview import listed
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_OK
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import UnavailableError
from flo.wire.messages.member import ClusterFreeze, FreezeState


@click.command("freeze")
@global_options
@pass_settings
def freeze(settings: Settings) -> None:
    """Refuse all writes until flo cluster unfreeze, also after restarts.

    Once this command has succeeded, a backup contains every write that was ever acknowledged. Reads
    continue, keys and leases still expire, and API keys and members can be changed. A cluster that
    is restored from the backup is not frozen. If the command fails or is interrupted, some
    partitions may be frozen: run it again, or unfreeze.

    \b
    JSON: {"frozen", "partition_count"}

    \b
    Example: flo cluster freeze
    """
    _run(settings, "frozen: writes are refused until `flo cluster unfreeze`", is_on=True)


@click.command("unfreeze")
@global_options
@pass_settings
def unfreeze(settings: Settings) -> None:
    """Accept writes again after flo cluster freeze.

    If a partition has no leader, the others are unfrozen and the exit code is 3: run it again.

    \b
    JSON: {"frozen", "partition_count"}

    \b
    Example: flo cluster unfreeze
    """
    _run(settings, "unfrozen: writes are accepted", is_on=False)


def _run(settings: Settings, line: str, *, is_on: bool) -> None:
    async def work(client: FloClient) -> int:
        await set_frozen(client, is_on=is_on)
        if settings.output_format == "json":
            count = client._open_caller().partition_count
            output.print_json({"frozen": is_on, "partition_count": count})
        else:
            echo(line)
        return EXIT_OK

    with_client(settings, work)


async def set_frozen(client: FloClient, *, is_on: bool) -> None:
    """Returns when all partitions have committed the order. Raises FloError."""

    async def order(serial: int) -> FreezeState:
        body = ClusterFreeze(is_on, serial)
        return cast("FreezeState", await cluster_calls.call(client, body, None))

    before = await order(0)
    all_failed = not before.serial and len(before.others) == client._open_caller().partition_count
    if before.problem and (is_on or all_failed):
        raise UnavailableError(f"nothing was changed: {before.problem}", outcome="not_applied")
    after = await order(before.serial + 1)
    if after.others:
        raise UnavailableError(
            f"{listed('partition', after.others)} may {'not' if is_on else 'still'} be frozen:"
            f" {after.problem or 'another freeze or unfreeze came first'}. Check `flo cluster"
            " status`, and repeat this command",
            outcome="unknown",
        )
