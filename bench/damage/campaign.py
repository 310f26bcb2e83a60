"""Runs the trials of many seeds, several at a time."""

import asyncio
import shutil
from collections.abc import Callable, Coroutine, Iterable
from contextlib import closing
from itertools import groupby
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory, mkdtemp
from typing import NamedTuple

from bench.damage.baseline import prepare
from bench.damage.nodes import TrialNodes
from bench.damage.results import SequenceResult, TrialResult
from bench.damage.sequence import run_sequence
from bench.damage.trial import PATIENCE_S, FileDamageTrial
from flo import FloError

SEEDS_PER_BASELINE = 20


class CampaignPlan(NamedTuple):
    are_real: bool = False
    jobs: int = 1
    directory: Path | None = None
    failures: Path | None = None
    """Gets the files and logs of failed trials."""


async def run_campaign(
    seeds: Iterable[int], plan: CampaignPlan, report: Callable[[TrialResult], None]
) -> None:
    """Raises RuntimeError if a cluster fails without damage."""
    groups = groupby(seeds, lambda seed: seed // SEEDS_PER_BASELINE)

    async def work() -> None:
        for number, group in groups:
            await _run_group(number, list(group), plan, report)

    await _run_jobs(work, plan.jobs)


async def run_sequences(
    seeds: Iterable[int],
    plan: CampaignPlan,
    report: Callable[[SequenceResult], None],
    *,
    may_mount: bool,
) -> None:
    left = iter(seeds)

    async def work() -> None:
        for seed in left:
            with TemporaryDirectory(prefix="flo-damage-", dir=plan.directory) as parent:
                report(await run_sequence(seed, Path(parent), plan.failures, may_mount=may_mount))

    await _run_jobs(work, plan.jobs)


async def _run_jobs(work: Callable[[], Coroutine[None, None, None]], count: int) -> None:
    jobs = [asyncio.create_task(work()) for _ in range(count)]
    try:
        await asyncio.gather(*jobs)
    finally:
        for job in jobs:
            job.cancel()
        await asyncio.wait(jobs)


async def _run_group(
    number: int, seeds: list[int], plan: CampaignPlan, report: Callable[[TrialResult], None]
) -> None:
    """One after another, since the files of a baseline have the ports of its nodes."""
    with (
        TemporaryDirectory(prefix="flo-damage-", dir=plan.directory) as parent,
        closing(TrialNodes(Path(parent, "trial"), are_real=plan.are_real)) as nodes,
    ):
        try:
            async with asyncio.timeout(PATIENCE_S):
                baseline = await prepare(nodes, Path(parent), Random(f"baseline {number}"))
        except (TimeoutError, FloError, RuntimeError) as error:
            nodes.close()
            _keep(nodes, plan, seeds[0])
            raise RuntimeError(
                f"the trial with seed {seeds[0]} failed before any damage was injected: {error!r}"
            ) from error
        for seed in seeds:
            result = await FileDamageTrial(seed, baseline, nodes).run()
            if result.is_failure:
                _keep(nodes, plan, seed)
            report(result)


def _keep(nodes: TrialNodes, plan: CampaignPlan, seed: int) -> None:
    if plan.failures is not None:
        target = mkdtemp(prefix=f"seed-{seed}-", dir=plan.failures)
        shutil.copytree(nodes.directory, target, dirs_exist_ok=True)
