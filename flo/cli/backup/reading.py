"""`flo backup list` and `flo backup check`, which need no cluster."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from threading import current_thread, main_thread
from typing import NoReturn

import click

from flo._backup.checking import BackupChecker
from flo._backup.files import Advance, BackupError, DamagedError
from flo._backup.manifests import read_manifest, time_of
from flo._backup.sets import chain_to, choose, finished_sets, is_lost
from flo._util.display import moment, size
from flo.cli.backup.shared import (
    DIRECTORY,
    ProgressMeter,
    at_option,
    fail,
    failures,
    has_server,
    warn,
)
from flo.cli.common import output
from flo.cli.common.settings import Settings, global_options, pass_settings

ADVICE = (
    "Fetch the file from another copy of the backup, or choose an earlier restore point with "
    "--at. As a last resort, `flo restore --salvage` recovers the readable data"
)
_FAULTS_MAX = 20


@click.command("list")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@global_options
@pass_settings
def list_sets(settings: Settings, directory: Path) -> None:
    """List the restore points in DIR, with a line for each set of snapshots.

    \b
    JSON: {"sets": [{"set", "first_ms", "last_ms", "cuts", "bytes"}]}

    \b
    Example: flo backup list backups
    """
    with failures(settings, directory):
        found = finished_sets(directory)
        whole = ([path for path in each if not is_lost(path)] for each in found)
        sets = [
            (each[0].parent.name, time_of(each[0]), time_of(each[-1]), len(each), _bytes_of(each))
            for each in filter(None, whole)
        ]
    for each in found:
        if is_lost(each[-1]):
            warn(f"{each[-1]} is missing, so that restore point is not listed")
    if settings.output_format == "json":
        names = ("set", "first_ms", "last_ms", "cuts", "bytes")
        output.print_json({"sets": [dict(zip(names, each, strict=True)) for each in sets]})
        return
    rows = [
        (name, moment(first), moment(last), cuts, size(nbytes))
        for name, first, last, cuts, nbytes in sets
    ]
    header = ("SET", "FIRST CUT", "LAST CUT", "CUTS", "SIZE")
    output.print_table(header, rows, align=("<", "<", "<", ">", ">"), shorten=False)


@click.command("check")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@click.option(
    "--replay",
    is_flag=True,
    help="Fail if the trial restore cannot run here, and count the compared restore points.",
)
@at_option
@global_options
@pass_settings
def check(settings: Settings, directory: Path, *, replay: bool, at: int | None) -> None:
    """Verify that DIR can be restored; list damaged files and exit with 1 if not.

    It verifies every file and row, restores a few partitions at a time into TMPDIR, and compares
    the states with those that the nodes had. With --at it checks
    only what a restore to that time needs.

    \b
    JSON: {"sets", "cuts", "bytes", "last_ms", "compared_cuts"}

    \b
    Example: flo backup check backups --replay
    """
    if replay:
        output.need_server()
    restores = has_server()
    with failures(settings, Path(gettempdir())):
        sets = finished_sets(directory) if at is None else [chain_to(choose(directory, at))]
        sizes = [_bytes_of(each) for each in sets]
        compared: list[int] = []
        with ProgressMeter("checked", sum(sizes) * (1 + restores)) as meter:
            found = _faults(sets, meter.advance, compared if restores else None, is_required=replay)
            faults = list(islice(found, _FAULTS_MAX + 1))
        if faults:
            _refuse(settings, faults)
        nbytes = sum(each for each, (first, *_) in zip(sizes, sets, strict=True) if first.exists())
        sets = [each for each in sets if each[0].exists()]
        if not sets:
            raise BackupError(
                f"the backup in {directory} was deleted during the check: run the check again"
            )
    cuts, last_ms = sum(map(len, sets)), time_of(sets[-1][-1])
    document = {"sets": len(sets), "cuts": cuts, "bytes": nbytes, "last_ms": last_ms}
    text = f"intact: {cuts:,} cut{'s' * (cuts > 1)}, the last of {moment(last_ms)}"
    text += f"; replayed, and equal to the nodes' states at {sum(compared):,} of them" * replay
    document["compared_cuts"] = sum(compared) * replay
    output.print_result(document, text, settings.output_format)


def _bytes_of(manifests: list[Path]) -> int:
    total = 0
    # A writer may rename or delete files just now.
    with suppress(FileNotFoundError):
        for each in manifests[0].parent.iterdir():
            with suppress(FileNotFoundError):
                total += each.stat().st_size
    return total


def _faults(
    sets: list[list[Path]], advance: Advance, compared: list[int] | None, *, is_required: bool
) -> Iterator[DamagedError]:
    """With `compared`, whole sets are replayed too. A set that --keep deletes has no faults."""
    checker = BackupChecker(advance)
    for manifests in sets:
        faults = list(islice(checker.faults_of(manifests), _FAULTS_MAX + 1))
        if not faults and compared is not None:
            try:
                compared.append(_replay(manifests, advance, is_required=is_required))
            except DamagedError as error:
                faults = [error]
        if manifests[0].parent.exists():
            yield from faults


def _refuse(settings: Settings, faults: list[DamagedError]) -> NoReturn:
    lines = [str(each) for each in faults[:_FAULTS_MAX]]
    lines += ["further files are damaged"] * (len(faults) > _FAULTS_MAX)
    if settings.output_format == "json":
        fail(settings, "BACKUP_DAMAGED", "; ".join(lines), output.EXIT_NO)
    for line in lines:
        warn(line)
    advice = "fetch these files from another copy of the backup, or create a new backup"
    fail(settings, "BACKUP_DAMAGED", advice, output.EXIT_NO)


def _replay(manifests: list[Path], advance: Advance, *, is_required: bool) -> int:
    """The number of restore points whose digests were compared."""
    from cluster.restore.verifying import check_snapshots, try_restore

    try:
        with scratch() as folder:
            return try_restore(lambda: map(read_manifest, manifests), folder / "states", advance)
    except OSError as error:
        if is_required:
            raise
        warn(
            f"skipped the trial restore of {manifests[0].parent} ({error.strerror}), and verified "
            "only its files and rows: set TMPDIR to a directory with space for the largest "
            "partition"
        )
        check_snapshots(read_manifest(manifests[0]), advance)
        return 0


@contextmanager
def scratch() -> Iterator[Path]:
    """A folder in TMPDIR, which is removed also when a service manager or a closed terminal ends
    the command."""
    with ExitStack() as stack:
        if current_thread() is main_thread():
            for number in (signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) is signal.SIG_DFL:
                    stack.callback(signal.signal, number, signal.signal(number, _leave))
        yield Path(stack.enter_context(TemporaryDirectory(prefix="flo-backup-")))


def _leave(number: int, _frame: object) -> NoReturn:
    raise SystemExit(128 + number)
