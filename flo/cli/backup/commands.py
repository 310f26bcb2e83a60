"""`flo backup`: the commands that talk to a cluster."""

import asyncio
import re
from pathlib import Path

import click

from flo._backup.checking import ContentVerifier
from flo._backup.following import ContinuousBackup
from flo._backup.manifests import RestorePoint
from flo._backup.recorder import BackupWriter
from flo._backup.source import SourceCluster
from flo._backup.target import TargetDirectory
from flo._util.display import escaped, moment, size
from flo._util.system import on_stop_signals
from flo.cli.backup.reading import check, list_sets
from flo.cli.backup.shared import DIRECTORY, ProgressMeter, failures, has_server, warn
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import duration_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.client import FloClient
from flo.exceptions import FloError
from flo.wire.messages.backup import EVERY_MS_MAX

_KEEP_MS_MAX = 100 * 366 * 86_400_000
_SECOND_MS = 1000


@click.group("backup", cls=CommandGroup, commands=[check, list_sets])
def backup_group() -> None:
    """Back up a running cluster to a directory, and check backups.

    A backup captures all partitions at one moment, its restore point (called a cut in the output).
    flo restore creates a new cluster from it. With API keys, a backup needs the admin permission in
    all namespaces. docs/operate/backup.md is the manual.

    \b
    Example: flo backup create backups
    """


@backup_group.command("create")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@duration_option(
    "--keep",
    "Delete backups in DIR that are older than this, for example 7d. [never]",
    metavar="AGE",
    least=_SECOND_MS,
    most=_KEEP_MS_MAX,
)
@duration_option(
    "--expect-every",
    "Expected seconds between backups; flo doctor reports a backup that is an hour late.",
    metavar="S",
    least=_SECOND_MS,
    most=EVERY_MS_MAX,
)
@global_options
@pass_settings
def create(settings: Settings, directory: Path, keep: int | None, expect_every: int | None) -> None:
    """Add a complete backup to DIR.

    The cluster stays available; writes pause twice, for at most 150 ms plus two round trips. A
    trial restore verifies the backup before it is marked complete, if DIR or TMPDIR has space for a
    partition. After an interruption, the same command resumes the backup.

    \b
    JSON: {"manifest", "at_ms", "bytes", "deleted_sets"}

    \b
    Example: flo backup create backups --keep 30d --expect-every 1d
    """

    async def work(client: FloClient) -> int:
        source = await _source_of(client, settings)
        with (
            failures(settings, directory),
            TargetDirectory(directory) as target,
            ProgressMeter("copied") as meter,
        ):
            teller = _BackupReporter(settings, meter)
            recorder = _recorder(source, target, meter, teller)
            cut = await recorder.create()
            deleted = 0 if keep is None else await recorder.remove_before(cut.at_ms - keep)
        try:
            await source.note(cut.at_ms, expect_every)
        except FloError as error:
            warn(f"the backup is complete, but the cluster's metrics do not show it: {error}")
        if not all(each.digest for each in cut.parts):
            warn(
                "the backup is complete, but a partition leader sent no checksum of its state, "
                "so `flo backup check --replay` cannot compare all partitions"
            )
        document = _document(cut)
        text = f"backed up the cut of {moment(cut.at_ms)} to {cut.path.parent}"
        text += f", {size(_bytes(cut))}"
        text += f"; deleted {deleted} older" * bool(deleted)
        output.print_result(
            {**document, "deleted_sets": deleted}, escaped(text), settings.output_format
        )
        return EXIT_OK

    with_client(settings, work)


@backup_group.command("follow")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@duration_option(
    "--every",
    "Seconds between restore points. [10]",
    metavar="S",
    least=_SECOND_MS,
    most=EVERY_MS_MAX,
    default=10,
)
@duration_option(
    "--keep",
    "How long restore points are kept. [30d]",
    metavar="AGE",
    least=_SECOND_MS,
    most=_KEEP_MS_MAX,
    default="30d",
)
@global_options
@pass_settings
def follow(settings: Settings, directory: Path, every: int, keep: int) -> None:
    """Copy the cluster's log to DIR continuously, with a restore point at each interval.

    It needs a reachable node to start, and later waits for nodes that are down. It runs until
    Ctrl-C or SIGTERM, and resumes where it stopped. flo restore --at restores any of its restore
    points.

    \b
    JSON: {"manifest", "at_ms", "bytes"} for each cut

    \b
    Example: flo backup follow backups --every 10s --keep 30d
    """

    async def record(client: FloClient) -> None:
        source = await _source_of(client, settings)
        with (
            failures(settings, directory),
            TargetDirectory(directory) as target,
            ProgressMeter("copied") as meter,
        ):
            teller = _BackupReporter(settings, meter)
            await ContinuousBackup(
                source,
                target,
                _recorder(source, target, meter, teller),
                every_ms=every,
                keep_ms=keep,
                on_cut=teller.stored,
                warn=teller.warn,
            ).run()

    async def work(client: FloClient) -> int:
        own = asyncio.current_task()
        assert own is not None
        on_stop_signals(own.cancel)
        try:
            await record(client)
        except asyncio.CancelledError:
            own.uncancel()
        return EXIT_OK

    with_client(settings, work)


@backup_group.command("forget")
@global_options
@pass_settings
def forget(settings: Settings) -> None:
    """Stop expecting regular backups, which clears the backup_late finding.

    No file is deleted.

    \b
    JSON: {"was_every_ms"}

    \b
    Example: flo backup forget
    """

    async def work(client: FloClient) -> int:
        source = await _source_of(client, settings)
        await source.note(source.plan.at_ms, 0)
        document = {"was_every_ms": source.plan.every_ms or None}
        output.print_result(document, "no backup is expected", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


async def _source_of(client: FloClient, settings: Settings) -> SourceCluster:
    """Raises FloError before anything is written, if the key or the release does not suffice."""
    source = SourceCluster(client._open_caller(), client._settings.endpoints, settings.timeout_ms)
    await source.refresh()
    return source


def _recorder(
    source: SourceCluster, target: TargetDirectory, meter: ProgressMeter, teller: "_BackupReporter"
) -> BackupWriter:
    verifier = ContentVerifier()
    if has_server():
        from cluster.restore.verifying import TrialRestoreVerifier

        verifier = TrialRestoreVerifier(target.path / ".verify.part", teller.warn)
    return BackupWriter(source, target, meter.advance, teller.warn, verifier)


def _bytes(cut: RestorePoint) -> int:
    return sum(nbytes for _, nbytes in cut.files)


def _document(cut: RestorePoint) -> dict[str, object]:
    return {"manifest": str(cut.path), "at_ms": cut.at_ms, "bytes": _bytes(cut)}


class _BackupReporter:
    """Prints each restore point, and each trouble once until the next restore point."""

    def __init__(self, settings: Settings, meter: ProgressMeter) -> None:
        self._format = settings.output_format
        self._meter = meter
        self._told: set[str] = set()

    def stored(self, cut: RestorePoint) -> None:
        self._told.clear()
        self._meter.restart()
        kind = "log" if cut.previous else f"snapshots in {cut.path.parent}"
        at = moment(cut.at_ms).partition(" (")[0]
        text = f"cut of {at}: {size(_bytes(cut))} of {kind}"
        output.print_result(_document(cut), escaped(text), self._format)
        output.flush()

    def warn(self, message: str) -> None:
        # Numbers of attempts and durations differ each time.
        kind = re.sub(r"[0-9.]+", "", message)
        if kind not in self._told and len(self._told) < 10:
            self._told.add(kind)
            self._meter.clear()
            warn(message)
