"""`flo bench damage`."""

import logging
from dataclasses import asdict
from json import loads
from pathlib import Path
from typing import TypeVar

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import directory_option, json_option, keep, told_in_a_sentence
from bench.damage.campaign import CampaignPlan, run_campaign, run_sequences
from bench.damage.disks import allow_mounts
from bench.damage.results import SequenceResult, TrialResult, sequence_table, table
from bench.harness.progress import ProgressLine

_Result = TypeVar("_Result", TrialResult, SequenceResult)


@measurement("damage", "--trials 200 --json damage.json")
@click.option(
    "--trials",
    type=click.IntRange(1, 100_000),
    default=80,
    metavar="N",
    help="Number of trials, up to 100000.",
)
@click.option(
    "--seed", type=click.IntRange(0), default=0, metavar="N", help="Random seed of the first trial."
)
@click.option("--real", is_flag=True, help="Run `flo node` processes instead of embedded nodes.")
@click.option(
    "--operator",
    is_flag=True,
    help="Make each trial a sequence of incidents, which a simulated operator repairs.",
)
@click.option(
    "--jobs",
    type=click.IntRange(1, 32),
    default=4,
    metavar="N",
    help="Number of clusters to run in parallel, up to 32.",
)
@click.option(
    "--resume", is_flag=True, help="Skip the seeds that already have results in the --json file."
)
@click.option(
    "--logs",
    type=click.Path(exists=True, file_okay=False, writable=True, path_type=Path),
    metavar="DIR",
    help="Copy the files and logs of failed trials to this directory.",
)
@directory_option
@json_option
def damage(
    *,
    trials: int,
    seed: int,
    real: bool,
    operator: bool,
    jobs: int,
    resume: bool,
    logs: Path | None,
    directory: Path | None,
    json: Path | None,
) -> None:
    """Damage a file on one of three nodes, then check every response and a backup.

    Each trial has a flipped bit, a zeroed or stale block, a truncated or deleted file, or an old
    copy of the directory. A second node lags, and the seed chooses the start order.

    With --operator, three or five nodes lose disks, start without their volumes or on those of
    another cluster, are rolled back, cloned, moved, added and removed, while clients write.

    Exit code 1 means a wrong response, a lost write, a bad backup or a failed recovery. Damage that
    a node cannot detect from its own disk is counted separately.
    """
    if operator and real:
        raise click.UsageError("--operator runs only embedded nodes: omit --real")
    logging.getLogger("flo").addHandler(logging.NullHandler())  # Clients warn of each killed node.
    run = _run_sequences if operator else _run_trials
    plan = CampaignPlan(real, jobs, directory, logs)
    if failed := run(range(seed, seed + trials), plan, json, resume=resume):
        raise click.ClickException(
            f"{failed} trials failed: repeat one with --seed N --trials 1 --logs DIR"
        )


def _run_trials(wanted: range, plan: CampaignPlan, json: Path | None, *, resume: bool) -> int:
    results = _resumed(json, TrialResult, real=plan.are_real) if resume else []
    seeds = sorted(set(wanted) - {each.seed for each in results})
    progress = ProgressLine(len(seeds))

    def report(result: TrialResult) -> None:
        results.append(result)
        if result.is_failure:
            progress.clear()
            print(result, flush=True)
        progress.doing("trials")
        if len(results) % max(10, len(wanted) // 100) == 0:
            keep(json, [asdict(each) for each in results])

    try:
        with told_in_a_sentence():
            uvloop.run(run_campaign(seeds, plan, report))
    finally:
        progress.clear()
        keep(json, [asdict(each) for each in results])
    print(table(results))
    return sum(each.is_failure for each in results)


def _run_sequences(wanted: range, plan: CampaignPlan, json: Path | None, *, resume: bool) -> int:
    results = _resumed(json, SequenceResult, real=False) if resume else []
    seeds = sorted(set(wanted) - {each.seed for each in results})
    total = len(results) + len(seeds)
    if obstacle := allow_mounts():
        print(f"Disks have no size limit in this run, because no tmpfs can be mounted: {obstacle}")

    def report(result: SequenceResult) -> None:
        results.append(result)
        print(f"{len(results)}/{total} {result}", flush=True)
        keep(json, [asdict(each) for each in results])

    uvloop.run(run_sequences(seeds, plan, report, may_mount=not obstacle))
    print(sequence_table(results))
    return sum(bool(each.failure) for each in results)


def _resumed(path: Path | None, kind: type[_Result], *, real: bool) -> list[_Result]:
    if path is None:
        raise click.UsageError("--resume needs --json with the file of the interrupted run")
    if not path.exists():
        return []
    try:
        document = loads(path.read_bytes())
        was_real = document["header"]["settings"]["real"]
        results = [kind(**row) for row in document["rows"]]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise click.UsageError(
            f"{path} has no results of this command and --operator setting: pass another file"
        ) from error
    if was_real != real:
        raise click.UsageError(
            f"{path} was recorded with a different --real setting: change --real or --json"
        )
    return results
