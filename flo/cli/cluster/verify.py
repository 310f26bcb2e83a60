"""`flo cluster verify`."""

import click

from flo._util.display import escaped, size
from flo._verify import REPAIR_WAIT_S, VerifyProgress, VerifyReport, verify_cluster
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_FAILED, EXIT_NO, EXIT_OK
from flo.cli.common.parameters import duration_option
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient

_CONTROL = 65_535
_ENDINGS = {
    "intact": (EXIT_OK, "all replicas are intact and equal"),
    "repaired": (EXIT_OK, "all replicas are intact and equal now; check the repaired nodes' disks"),
    "unchecked": (EXIT_FAILED, "not all replicas were checked; see `flo doctor`"),
    "repairing": (EXIT_NO, "a repair is in progress; run this command again later"),
    "damaged": (EXIT_NO, "some replicas are still damaged; see `flo doctor`"),
    "differs": (EXIT_NO, "replicas differ; see `flo doctor`"),
}


@click.command("verify")
@click.argument("partitions", metavar="[PARTITION]...", nargs=-1, type=click.IntRange(0, _CONTROL))
@duration_option(
    "--wait",
    "How long to wait for the repairs of a partition.",
    least=0,
    most=86_400_000,
    default=f"{REPAIR_WAIT_S / 60:g}m",
)
@click.option("--json", "as_json", is_flag=True, help="The same as --format json.")
@global_options
@pass_settings
def verify(settings: Settings, partitions: tuple[int, ...], wait: int, *, as_json: bool) -> None:
    """Verify every row, compare the replicas, and repair those that differ.

    It checks all partitions or the named ones (65535 is the control partition) while the cluster
    stays available. A replica that is damaged, or differs from a majority, is set aside and
    replaced by a copy. Nodes also do this in the background once a day. Ctrl-C stops the
    comparison, but repairs in progress continue.

    The exit code is 0 if all replicas are intact and equal in the end, 1 if damage or a difference
    remains, and 3 if a replica could not be checked. A status is intact, repaired, unchecked,
    repairing, damaged or differs.

    \b
    JSON: {"status", "partitions": [{"partition", "status", "rows", "bytes",
           "replicas": [{"node", "status", "detail"}]}]}

    \b
    Example: flo cluster verify
    """
    if as_json:
        settings.output_format = "json"
    progress = Progress("verified", things="rows")

    def show(now: VerifyProgress) -> None:
        detail = f" ({size(now.nbytes)}), {now.finished} of {now.partitions} partitions"
        for each in now.repairing[:1]:
            detail += f"; repairing node {each.node}: {escaped(each.detail[:40])}"
        progress.add(now.rows - progress.count, detail)

    async def work(client: FloClient) -> int:
        try:
            report = await verify_cluster(
                client, partitions, repair_wait_s=wait / 1000, on_progress=show
            )
        finally:
            progress.clear()
        if settings.output_format == "json":
            output.print_json(_document(report))
        else:
            _print(report)
        return _ENDINGS[report.status][0]

    with_client(settings, work)


def _document(report: VerifyReport) -> dict[str, object]:
    partitions = [
        {
            "partition": each.partition,
            "status": each.status,
            "rows": each.rows,
            "bytes": each.nbytes,
            "replicas": [replica._asdict() for replica in each.replicas],
        }
        for each in report.partitions
    ]
    return {"status": report.status, "partitions": partitions}


def _print(report: VerifyReport) -> None:
    for each in report.partitions:
        name = "control partition" if each.partition == _CONTROL else f"partition {each.partition}"
        for node, status, detail in each.replicas:
            if status != "intact":
                echo(f"{name}, node {node}: {status}: {escaped(detail)}")
    rows = sum([each.rows for each in report.partitions])
    nbytes, count = sum([each.nbytes for each in report.partitions]), len(report.partitions)
    checked = f"{count} partition{'s' * (count != 1)}, {rows:,} rows, {size(nbytes)}"
    echo(f"{checked}: {_ENDINGS[report.status][1]}")
