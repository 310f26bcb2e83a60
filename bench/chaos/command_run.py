"""A run as `flo chaos` makes it: with progress, interrupts, a folder and an exit code."""

import asyncio
import logging
import os
import platform
import shlex
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

import click

from bench.chaos import report
from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.command_folder import REPEAT_FILE, leave
from bench.chaos.command_process import InterruptState
from bench.chaos.command_progress import ProgressDisplay
from bench.chaos.hooks_cluster import HookControlledCluster
from bench.chaos.load import Load
from bench.chaos.result import ChaosResult, CheckResult, CheckStatus, verdict_of
from bench.chaos.rounds import ChaosSettings
from bench.chaos.run import CLUSTER, STATE_FILE, ChaosRun
from flo import FloError
from flo._version import full_version
from flo.cli.common import output

LOG_FILE = "chaos.log"
_EXIT_CODES = {
    CheckStatus.GOOD: output.EXIT_OK,
    CheckStatus.FAILED: output.EXIT_NO,
    CheckStatus.INCONCLUSIVE: output.EXIT_FAILED,
}
_logger = logging.getLogger("flo.chaos")


@dataclass(frozen=True)
class ChaosRunPlan:
    """What the options come to."""

    settings: ChaosSettings
    loads: Sequence[type[Load]]
    subject: Callable[[Path], ClusterUnderTest]
    """Makes the cluster, with a directory of its own in the given one."""
    about: str
    """What is hurt, in a few words."""
    arguments: Sequence[str] = ()
    """Those that a repetition needs besides seed and rounds. No key is among them."""
    left_out: dict[str, str] = field(default_factory=dict)
    keep: bool = False
    as_json: bool = False


async def conduct(plan: ChaosRunPlan, folder: Path, interrupts: InterruptState) -> int:
    """Runs, fills the folder, prints the result, and returns the exit code."""
    cluster = plan.subject(folder)
    run = ChaosRun(cluster, plan.loads, plan.settings, _blank(plan))
    progress, result = ProgressDisplay(run.scene), run.result
    progress.tell(f"seed {result.seed}: {plan.about}")
    for group, reason in plan.left_out.items():
        progress.tell(f"skipping the fault group {group}: {reason}")
    with _logging_into(cluster.directory / LOG_FILE):
        is_cancelled = await _attend(run, progress, interrupts)
        if isinstance(cluster, HookControlledCluster):
            await _take_leave(cluster, result, progress, keep=plan.keep)
    again = ["--seed", str(result.seed), "--rounds", str(max(1, len(result.rounds)))]
    result.command = shlex.join(["flo", "chaos", *again, *plan.arguments])
    keep = plan.keep or result.verdict is not CheckStatus.GOOD
    try:
        leave(result, folder, cluster.directory, keep=keep)
    except OSError as error:
        progress.tell(f"cannot write the report into {folder}: {error.strerror}")
        _print(result, folder, as_json=plan.as_json)
        return _EXIT_CODES[result.verdict] or output.EXIT_FAILED
    progress.tell(f"the report is {folder / report.PAGE_FILE}")
    if keep:
        progress.tell(
            f"the report's folder also contains the histories, the logs and {REPEAT_FILE}"
        )
    _print(result, folder, as_json=plan.as_json)
    return output.EXIT_INTERRUPTED if is_cancelled else _EXIT_CODES[result.verdict]


def _blank(plan: ChaosRunPlan) -> ChaosResult:
    system = f"{platform.system()} {platform.release()} on {platform.machine()}"
    processors = len(os.sched_getaffinity(0))
    return ChaosResult(
        plan.settings.seed,
        command="",
        release=full_version(),
        machine=f"{system}, {processors} processors, Python {platform.python_version()}",
        cluster=plan.about,
        began=datetime.now().astimezone().isoformat(timespec="seconds"),
        left_out=plan.left_out,
    )


async def _attend(run: ChaosRun, progress: ProgressDisplay, interrupts: InterruptState) -> bool:
    """Leaves a result that can be reported, however the run ends. True if it was cancelled."""

    async def obey() -> None:
        await interrupts.finish.wait()
        run.scene.rounds.is_over = True
        progress.tell(
            "stopping after this round, then checking the results; press Ctrl-C again to cancel"
        )
        await interrupts.cancel.wait()
        progress.tell("cancelled: undoing the faults and stopping")
        going.cancel()

    going = asyncio.create_task(run.go(_logger.info))
    beside = [asyncio.create_task(each) for each in (obey(), progress.follow())]
    await asyncio.wait([going])
    for each in beside:
        each.cancel()
    await asyncio.wait(beside)
    if going.cancelled():
        _cut_short(run, "The run was cancelled, and nothing was checked.")
    elif error := going.exception():
        _logger.error("the chaos run ended early", exc_info=error)
        _cut_short(run, "".join(traceback.format_exception_only(error)).strip())
    return going.cancelled()


def _cut_short(run: ChaosRun, why: str) -> None:
    result = run.result
    claim = "The chaos run starts and completes."
    result.checks.append(CheckResult(CLUSTER, claim, "", CheckStatus.INCONCLUSIVE, why))
    result.rounds = run.scene.rounds.done
    result.seconds = float(len(result.timeline))
    result.verdict = verdict_of(result.checks)
    state = run.scene.cluster.directory / STATE_FILE
    with suppress(OSError), state.open("x") as file:
        file.write(f"Node status was not collected because the run ended early: {why}\n")


async def _take_leave(
    cluster: HookControlledCluster, result: ChaosResult, progress: ProgressDisplay, *, keep: bool
) -> None:
    if remedies := cluster.remedies():
        detail = "\n".join(
            [
                "Faults may still be active in the cluster. Run these commands to undo them:",
                *remedies,
            ]
        )
        result.checks.append(
            CheckResult(CLUSTER, "Every fault was healed.", "", CheckStatus.INCONCLUSIVE, detail)
        )
        result.verdict = verdict_of(result.checks)
    namespace = cluster.reach.namespace
    if keep or result.verdict is not CheckStatus.GOOD:
        progress.tell(f"the run's data is kept in the namespace {namespace}")
        return
    try:
        await cluster.clear()
    except FloError as error:
        progress.tell(f"the namespace {namespace} could not be emptied: {error}")


@contextmanager
def _logging_into(path: Path) -> Iterator[None]:
    """Clients warn of every lost connection, and here those are expected."""
    handler = logging.FileHandler(path, encoding="utf-8", errors="backslashreplace")
    handler.setFormatter(logging.Formatter("%(asctime)s %(name)s: %(message)s"))
    _logger.setLevel(logging.INFO)
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        with suppress(OSError):
            handler.close()


def _print(result: ChaosResult, folder: Path, *, as_json: bool) -> None:
    # The exit code tells the verdict also when nobody reads any more.
    with suppress(OSError):
        if as_json:
            output.print_json({**report.document(result), "folder": str(folder)})
        else:
            click.echo(report.summary(result))
        sys.stdout.flush()
