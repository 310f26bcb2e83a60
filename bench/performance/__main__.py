"""`python -m bench.performance`, which `make performance` calls."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click

from bench.installation import NODE_PYTHON, ROOT, own_environment
from bench.performance import page
from bench.performance.origin import RefusedError, check_build, present_origin
from bench.performance.parts import OPTIONAL_PEERS, PARTS, Part, missing
from bench.performance.sections import Figures
from bench.performance.store import Store
from bench.scenarios.plot import CannotDrawError
from bench.scenarios.report import PageError
from bench.scenarios.results import ResultsError


@click.command("python -m bench.performance", context_settings={"max_content_width": 100})
@click.option(
    "--python",
    type=click.Path(dir_okay=False, path_type=Path),
    default=ROOT / ".apart" / "compiled" / "bin" / "python",
    help="The Python of the compiled build.  [default: that of `make compile`]",
)
@click.option(
    "--results",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="Directory for the results.  [default: bench/results/performance-COMMIT]",
)
@click.option(
    "--without",
    type=click.Choice(OPTIONAL_PEERS),
    multiple=True,
    help="Leave out the figures that need this system; may be repeated.",
)
@click.option(
    "--smoke",
    is_flag=True,
    help="Try every part with the smallest sizes, and write only copies of the pages.",
)
@click.option("--list", "lists", is_flag=True, help="Only print the command of each part.")
def main(
    *, python: Path, results: Path | None, without: tuple[str, ...], smoke: bool, lists: bool
) -> None:
    """Measure the performance page, and write its figures, its chart and the README's headline.

    It needs an idle machine, and prints an estimate of the time left. After an interruption, the
    same command measures the remaining parts. Delete the file of a part to measure it again.
    """
    parts = [part for part in PARTS if not set(part.peers) & set(without)]
    if lists:
        for part in parts:
            click.echo(f"{part.name:<16} python -m {' '.join(part.arguments(is_smoke=smoke))}")
        return
    try:
        page.check_writable(ROOT)
        if results is None:
            name = (
                f"{'smoke' if smoke else 'performance'}-{present_origin(is_smoke=True)['commit']}"
            )
            results = ROOT / "bench" / "results" / name
        store = Store(results)
        if pending := store.pending(parts):
            _check_peers(pending)
            _measure(store, pending, python.absolute(), is_smoke=smoke)
        _write(store, parts, without, is_smoke=smoke)
    except (RefusedError, PageError, CannotDrawError, ResultsError, OSError) as error:
        raise click.ClickException(str(error)) from error


def _check_peers(parts: Sequence[Part]) -> None:
    peers = dict.fromkeys(peer for part in parts for peer in part.peers)
    click.echo(f"checking other systems, and installing their packages: {', '.join(peers) or '-'}")
    faults = [
        f"{peer}: {reason}" + (f"; or pass --without {peer}" if peer in OPTIONAL_PEERS else "")
        for peer in peers
        if (reason := missing(peer))
    ]
    if faults:
        raise RefusedError("\n  ".join(["install the missing systems first:", *faults]))


def _measure(store: Store, parts: Sequence[Part], python: Path, *, is_smoke: bool) -> None:
    """A part that fails does not stop the others, as nobody watches a long run."""

    def run(part: Part, file: Path) -> bool:
        has_succeeded = _call(part, python, file, is_smoke=is_smoke)
        # Sources that changed meanwhile may have been measured.
        store.claim(present_origin(is_smoke=is_smoke))
        return has_succeeded

    origin = present_origin(is_smoke=is_smoke)
    check_build(python, is_smoke=is_smoke)
    store.claim(origin)
    click.echo(f"results are kept in {store.directory}")
    failed: list[str] = []
    for number, part in enumerate(parts):
        minutes = max(1, round(sum(each.seconds for each in parts[number:]) / 60))
        left = "" if is_smoke else f", about {minutes} min left"
        click.echo(f"\n== {number + 1}/{len(parts)} {part.name}{left}")
        begun = time.monotonic()
        is_kept = store.add(part, partial(run, part))
        outcome = "done" if is_kept else "FAILED"
        click.echo(f"== {part.name} {outcome} after {time.monotonic() - begun:.0f} s")
        if not is_kept:
            failed.append(part.name)
    if failed:
        raise RefusedError(
            f"no page was written, because these parts failed or lost a system: {', '.join(failed)}"
            ". Their output is above. The same command measures only them again"
        )


def _call(part: Part, python: Path, file: Path, *, is_smoke: bool) -> bool:
    environment = own_environment(os.environ) | {NODE_PYTHON: str(python)}
    if not part.is_compiled:
        del environment[NODE_PYTHON]
    environment.pop("PYTHONSAFEPATH", None)
    command = [sys.executable, "-m", *part.arguments(is_smoke=is_smoke), "--json", str(file)]
    # In its own session it is interrupted exactly once, and can stop its servers.
    with subprocess.Popen(command, cwd=ROOT, env=environment, start_new_session=True) as process:
        try:
            return process.wait() == 0
        except KeyboardInterrupt:
            process.send_signal(signal.SIGINT)
            process.wait()
            raise


def _write(store: Store, parts: Sequence[Part], without: Sequence[str], *, is_smoke: bool) -> None:
    origin, root = store.origin(), ROOT
    if is_smoke or origin["smoke"]:
        root = store.directory / "copy"
        for name in page.OUTPUTS:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, root / name)
    figures = Figures(
        origin["commit"],
        origin["machine"],
        {part.name: store.rows(part) for part in parts},
        {part.name: store.settings(part) for part in parts},
        without,
    )
    page.write(figures, root)
    for name in page.OUTPUTS:
        click.echo(f"wrote {root / name}")


if __name__ == "__main__":
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, signal.default_int_handler)
    main()
