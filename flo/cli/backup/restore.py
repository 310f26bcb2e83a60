"""`flo restore`: the data directories of a new cluster."""

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flo._backup.sets import chain_to, choose
from flo._display import escaped, moment
from flo.cli import output
from flo.cli.backup.reading import ADVICE
from flo.cli.backup.shared import DIRECTORY, Meter, at_option, failures
from flo.cli.settings import Settings, global_options, pass_settings

if TYPE_CHECKING:
    from cluster.addresses import Member


@click.command("restore")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@click.option(
    "--data-dir", required=True, metavar="NEW", type=DIRECTORY, help="An empty directory."
)
@at_option
@click.option("--cluster", metavar="NODES", help="Its nodes, as for flo node. [one node]")
@click.option("--replication", metavar="N", type=click.IntRange(1), help="[3, or all]")
@global_options
@pass_settings
def restore_command(
    settings: Settings,
    directory: Path,
    *,
    data_dir: Path,
    at: int | None,
    cluster: str | None,
    replication: int | None,
) -> None:
    """Make the data directory of a new cluster from a backup.

    \b
    JSON: {"cluster_id", "at_ms", "partitions", "nodes": [{"id", "data_dir", "command"}]}

    \b
    Example: flo restore backups --data-dir restored
    """
    output.need_server()
    from cluster.control.founding import FoundingParameters
    from cluster.restore.directories import write_directories
    from cluster.restore.replay import replayed
    from cluster.restore.staging import Staging

    members = _members(cluster)
    with failures(settings, data_dir, advice=ADVICE):
        chain = chain_to(choose(directory, at))
        names = {each.node_id: f"node-{each.node_id}" * bool(cluster) for each in members}
        with (
            Staging(data_dir) as staging,
            Meter("restored") as meter,
            replayed(chain, staging.work, meter.advance) as states,
        ):
            parameters = FoundingParameters(members, replication, states.partition_count)
            paths = {node: staging.result / name for node, name in names.items()}
            cluster_id = write_directories(states, parameters, paths, meter.advance)
            staging.publish()
    nodes = []
    for node, name in names.items():
        words = ["flo", "node", "--data-dir", str(data_dir / name)]
        words += ["--partitions", str(states.partition_count)]
        words += ["--id", str(node), "--cluster", cluster] if cluster else []
        words += ["--replication", str(replication)] if replication else []
        nodes.append({"id": node, "data_dir": str(data_dir / name), "command": shlex.join(words)})
    document = {
        "cluster_id": cluster_id,
        "at_ms": states.at_ms,
        "partitions": states.partition_count,
        "nodes": nodes,
    }
    lines = [f"restored the cut of {moment(states.at_ms)}. Start:"]
    lines += [f"  {each['command']}" for each in nodes]
    output.print_result(document, escaped("\n".join(lines), "\n"), settings.output_format)


def _members(text: str | None) -> "tuple[Member, ...]":
    from cluster.addresses import AddressError, parse_members

    try:
        return parse_members("localhost:9500" if text is None else text)
    except AddressError as error:
        raise click.BadParameter(str(error), param_hint="--cluster") from error
