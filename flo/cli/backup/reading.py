"""`flo backup list` and `flo backup check`, which need no cluster."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir

import click

from flo._backup.files import Advance, DamagedError, verify
from flo._backup.manifests import Cut, read_manifest, time_of
from flo._backup.sets import chain_to, check_follows, check_one_cluster, choose, finished_sets
from flo._display import moment
from flo.cli import output
from flo.cli.backup.shared import DIRECTORY, Meter, at_option, failures, size
from flo.cli.settings import Settings, global_options, pass_settings

ADVICE = "Fetch it again from another copy, or choose an earlier cut with --at"


@click.command("list")
@click.argument("directory", metavar="DIR", type=DIRECTORY)
@global_options
@pass_settings
def list_sets(settings: Settings, directory: Path) -> None:
    """Show the times that DIR can restore: a line for each set of snapshots with its cuts.

    \b
    JSON: {"sets": [{"set", "first_ms", "last_ms", "cuts", "bytes"}]}

    \b
    Example: flo backup list backups
    """
    with failures(settings, directory):
        sets = [
            (each[0].parent.name, time_of(each[0]), time_of(each[-1]), len(each), _bytes_of(each))
            for each in finished_sets(directory)
        ]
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
    help="Also restore into TMPDIR, and compare the states with those that the nodes had.",
)
@at_option
@global_options
@pass_settings
def check(settings: Settings, directory: Path, *, replay: bool, at: int | None) -> None:
    """Verify the digest of every file in DIR; exit code 1 names the first damaged one.

    With --at it checks only what a restore to that time needs.

    \b
    JSON: {"sets", "cuts", "bytes", "last_ms", "compared_cuts"}

    \b
    Example: flo backup check backups --replay
    """
    with failures(settings, Path(gettempdir())):
        sets = finished_sets(directory) if at is None else [chain_to(choose(directory, at))]
        check_one_cluster(sets)
        compared: list[int] = []
        with Meter("checked", sum(map(_bytes_of, sets))) as meter:
            for manifests in sets:
                _check_chain(manifests)
                if replay:
                    compared += _replay(manifests, meter.advance)
                else:
                    for path in manifests:
                        for file, nbytes in read_manifest(path).files:
                            verify(file, nbytes, meter.advance)
    cuts, last_ms = sum(map(len, sets)), max(time_of(each[-1]) for each in sets)
    document = {"sets": len(sets), "cuts": cuts, "bytes": meter.nbytes, "last_ms": last_ms}
    text = f"intact: {cuts:,} cut{'s' * (cuts > 1)}, the last of {moment(last_ms)}"
    text += f"; replayed, and equal to the nodes' states at {len(compared):,} of them" * replay
    document["compared_cuts"] = len(compared)
    output.print_result(document, text, settings.output_format)


def _bytes_of(manifests: list[Path]) -> int:
    try:
        return sum(each.stat().st_size for each in manifests[0].parent.iterdir())
    except FileNotFoundError:
        return 0  # A writer has renamed or deleted a file just now.


def _check_chain(manifests: list[Path]) -> None:
    """Raises DamagedError unless they are all the cuts of one chain."""
    before: Cut | None = None
    for path in manifests:
        cut = read_manifest(path)
        if cut.previous and not path.with_name(cut.previous).exists():
            raise DamagedError(path.with_name(cut.previous), "is missing")
        if before is not None:
            check_follows(cut, before)
        before = cut


def _replay(manifests: list[Path], advance: Advance) -> list[int]:
    """The times of the cuts whose digests were compared."""
    output.need_server()
    from cluster.restore.replay import replayed

    compared: list[int] = []
    with (
        scratch() as folder,
        replayed(manifests, folder, advance, lambda cut: compared.append(cut.at_ms)),
    ):
        return compared


@contextmanager
def scratch() -> Iterator[Path]:
    with TemporaryDirectory(prefix="flo-backup-") as folder:
        yield Path(folder)
