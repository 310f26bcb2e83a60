"""The command `flo up`: its options, and the life of its processes."""

import asyncio
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import click

from cluster.config.node import PARTITIONS_MAX
from flo._util.stdio import ignore_write_errors
from flo._util.system import on_stop_signals
from flo.cli.common.output import EXIT_FAILED, EXIT_OK
from flo.cli.common.settings import option_of
from flo.cli.common.terminal import echo
from flo.cli.config.load import settings_of
from flo.cli.up import checks
from flo.cli.up.children import LocalNodeProcess
from flo.cli.up.errors import UpError
from flo.cli.up.monitor import LocalClusterMonitor
from flo.cli.up.ports import BASE_PORT_MIN, DEFAULT_BASE_PORT, HOST, PEER_PORT_DISTANCE
from flo.cli.up.screens import PlainScreen, Screen
from flo.exceptions import FloError

NODES_MAX = 99
_LOG_LEVEL = next(row for row in settings_of(["node"]) if row.name == "log_level")


@click.command("up")
@click.option(
    "--nodes",
    type=click.IntRange(1, NODES_MAX),
    metavar="N",
    help="Number of nodes; cannot change after the first start. [default: 3, or that of the "
    "existing cluster]",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(".flo"),
    show_default=True,
    help="Data directory of the nodes; existing data is reused.",
)
@click.option(
    "--base-port",
    default=DEFAULT_BASE_PORT,
    show_default=True,
    type=click.IntRange(BASE_PORT_MIN, 65_535 - PEER_PORT_DISTANCE - NODES_MAX),
    metavar="PORT",
    help="Client port of the first node; the other nodes use the next ports. A node's "
    "Ironflow port is its client port + 123, and its peer port is + 500.",
)
@click.option(
    "--partitions",
    type=click.IntRange(1, PARTITIONS_MAX),
    metavar="N",
    help="Number of partitions; cannot change after the first start. [default: 8, or that of "
    "the existing cluster]",
)
@click.option("--plain", is_flag=True, help="Print lines instead of a live table.")
@option_of(_LOG_LEVEL)
def up_command(
    nodes: int | None,
    data_dir: Path,
    base_port: int,
    partitions: int | None,
    plain: bool,
    *,
    log_level: str | None,
) -> NoReturn:
    """Run a cluster on this machine until Ctrl-C.

    On a terminal it shows a live table of the nodes. LEADS: how many of its partitions the node
    leads. LAG: committed log entries that it has not applied yet. WRITES/S and READS/S: requests to
    the partitions that it leads.

    \b
    Example: flo up --nodes 3 --data-dir /tmp/flo
    """
    ignore_write_errors(sys.stdout)  # The nodes continue, as in `flo up | head -1`.
    try:
        checks.check_plain()
        with checks.own(data_dir):
            size = checks.size_of(data_dir, nodes, partitions)
            secret = checks.secret_file(data_dir).absolute()
            children = [
                LocalNodeProcess(each, base_port, data_dir) for each in range(1, size.nodes + 1)
            ]
            checks.check_ports(base_port, size.nodes)
            members = ",".join(f"{each.node_id}={HOST}:{each.peer_port}" for each in children)
            founding = ("--cluster", members, "--partitions", str(size.partitions))
            level = () if log_level is None else (_LOG_LEVEL.flag, log_level)
            asyncio.run(_up(children, (*founding, *level), secret, plain=plain))
    except (UpError, FloError, OSError) as error:
        echo(f"flo: {error}", err=True)
        raise SystemExit(EXIT_FAILED) from error
    raise SystemExit(EXIT_OK)


async def _up(
    children: Sequence[LocalNodeProcess], arguments: Sequence[str], secret: Path, *, plain: bool
) -> None:
    """Runs until a signal arrives. Raises UpError if the cluster does not work."""
    this = asyncio.current_task()
    assert this is not None, "this coroutine must run in an asyncio task"
    stopping = False

    def stop() -> None:
        nonlocal stopping
        if not stopping:
            stopping = True
            this.cancel()
            return
        # A second signal kills the nodes at once.
        for child in children:
            child.kill()

    on_stop_signals(stop)
    try:
        await _run(children, arguments, secret, plain=plain)
    except asyncio.CancelledError:
        echo("stopped")


async def _run(
    children: Sequence[LocalNodeProcess], arguments: Sequence[str], secret: Path, *, plain: bool
) -> None:
    """Runs forever. At the end, all nodes are stopped, and the terminal is restored."""
    screen = _screen(plain=plain)
    cluster_monitor = LocalClusterMonitor(children, screen, secret)
    started: list[LocalNodeProcess] = []
    watches: list[asyncio.Task[None]] = []
    loop = asyncio.get_running_loop()
    try:
        with screen:
            for child in children:
                await child.start((*arguments, "--secret-file", str(secret)))
                started.append(child)
                watches.append(loop.create_task(child.watch(cluster_monitor.news)))
            await cluster_monitor.run()
    except asyncio.CancelledError:
        echo("stopping all nodes (Ctrl-C again kills them) ...")
        raise
    finally:
        await asyncio.gather(*(child.stop() for child in started), *watches)


def _screen(*, plain: bool) -> Screen:
    """A live table if the terminal supports it, otherwise plain lines."""
    dumb = os.environ.get("TERM", "dumb") in ("dumb", "unknown")
    if plain or dumb or "CI" in os.environ or not sys.stdout.isatty():
        return PlainScreen()
    from flo.cli.up.live import LiveScreen

    return LiveScreen()
