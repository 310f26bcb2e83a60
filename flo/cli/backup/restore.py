"""`flo restore`: the data directories of a new cluster."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flo._backup.files import Advance
from flo._backup.manifests import CONTROL, PARTITIONS_MAX
from flo.cli.backup.reading import ADVICE
from flo.cli.backup.restore_report import print_report
from flo.cli.backup.shared import DIRECTORY, ProgressMeter, at_option, failures, warn
from flo.cli.common import output
from flo.cli.common.credentials import SECRET_FLAG
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings

if TYPE_CHECKING:
    from cluster.util.addresses import Member


@click.command("restore")
@click.argument("sources", metavar="DIR...", type=DIRECTORY, nargs=-1, required=True)
@click.option(
    "--data-dir",
    required=True,
    metavar="NEW",
    type=DIRECTORY,
    help="Empty or new directory to restore into. With --cluster, each node gets a "
    "subdirectory node-N.",
)
@at_option
@click.option(
    "--partitions",
    metavar="N",
    type=click.IntRange(1, PARTITIONS_MAX),
    help="Number of partitions of the new cluster. [same as the source]",
)
@click.option(
    "--processes",
    metavar="N",
    type=click.IntRange(1, 64),
    help="With --partitions: number of processes that write the new partitions. [one per "
    "core, at most 8; fewer for small backups]",
)
@click.option(
    "--drop-runs",
    is_flag=True,
    help="With --partitions: drop function runs if they cannot be moved to the new partitions.",
)
@click.option(
    "--cluster",
    metavar="NODES",
    help="Peer addresses of the new nodes, as H:P,H:P or 1=H:P@ZONE,2=H:P. [one node]",
)
@click.option(
    "--replication",
    metavar="N",
    type=click.IntRange(1),
    help="Replicas of each partition. [3, or the node count if lower]",
)
@click.option(
    "--allow-empty",
    is_flag=True,
    help="When restoring from data directories: create a partition empty if no directory has "
    "an intact copy of it.",
)
@click.option(
    "--allow-mismatch",
    is_flag=True,
    help="When restoring from a backup: warn instead of failing if the restored state "
    "differs from the checksum that the leader recorded.",
)
@click.option(
    "--salvage",
    is_flag=True,
    help="If a partition has no intact copy, recover its readable rows and list the dropped data.",
)
@click.option(
    "--stop-before",
    metavar="PARTITION:ENTRY",
    multiple=True,
    help="When restoring from data directories: drop this log entry, as reported by `flo "
    "doctor`, and all later entries of its partition. At most once per partition.",
)
@global_options
@pass_settings
def restore_command(
    settings: Settings,
    sources: tuple[Path, ...],
    *,
    data_dir: Path,
    at: int | None,
    partitions: int | None,
    processes: int | None,
    drop_runs: bool,
    cluster: str | None,
    replication: int | None,
    allow_empty: bool,
    allow_mismatch: bool,
    salvage: bool,
    stop_before: tuple[str, ...],
) -> None:
    """Create a new cluster from a backup, or from the data directories of nodes.

    DIR is a backup, or the data directory of a stopped node. With several data directories, the
    most up-to-date copy of each partition is used. No file in DIR changes. After an interruption,
    the same command resumes; pass --at if the backup still grows. It prints the commands that start
    the new nodes.

    \b
    JSON: {"cluster_id", "at_ms", "partitions", "replication", "manifest",
           "objects", "dropped_runs", "notes", "lost": [{"partition", "what"}],
           "nodes": [{"id", "data_dir", "command"}],
           "copies": [{"partition", "node", "entry", "at_ms", "unconfirmed"}],
           "dropped": [{"partition", "first_entry", "last_entry", "commands",
                        "unreadable"}]}

    \b
    Example: flo restore backups --data-dir restored --at 'yesterday 14:05'
    """
    output.need_server()
    from cluster.restore.restoring import RequestError, RestoreRequest, restore

    members = () if cluster is None else _members(cluster)
    request = RestoreRequest(
        sources,
        data_dir,
        at,
        partitions,
        members,
        replication,
        drop_runs,
        allow_empty,
        allow_mismatch,
        tuple(map(_place, stop_before)),
        processes,
        salvage,
    )
    with failures(settings, data_dir, advice=ADVICE):
        try:
            report = restore(request, _stage, warn)
        except RequestError as error:
            raise click.UsageError(str(error)) from error
    print_report(report, request, settings.key_flags.get(SECRET_FLAG), settings.output_format)


def _place(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(control|[0-9]{1,5}):([0-9]{1,19})", text)
    # Every log begins with an entry that no leader wrote.
    if found is None or int(found[2]) < 2:
        raise click.BadParameter(
            f"{text!r} is not a partition and an entry index of at least 2, such as 3:1207 or "
            "control:15",
            param_hint="--stop-before",
        )
    return CONTROL if found[1] == "control" else int(found[1]), int(found[2])


def _members(text: str) -> "tuple[Member, ...]":
    from cluster.util.addresses import AddressError, parse_members

    try:
        return parse_members(text)
    except AddressError as error:
        raise click.BadParameter(str(error), param_hint="--cluster") from error


@contextmanager
def _stage(what: str, total: int, things: str) -> Iterator[Advance]:
    if things == "bytes":
        with ProgressMeter(what, total) as meter:
            yield meter.advance
        return
    progress = Progress(what, things=things)
    try:
        yield lambda count: progress.add(count, f" of {total:,}" * bool(total))
    finally:
        progress.clear()
