"""Draws a cluster and its incidents from a seed, runs them, and checks the data after each."""

import asyncio
import shutil
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from tempfile import mkdtemp
from typing import NamedTuple

from bench.damage.deployment import Deployment
from bench.damage.disks import DISK_BYTES
from bench.damage.incidents import Incidents
from bench.damage.model import WrongAnswer
from bench.damage.operator import NoRecovery, Operator
from bench.damage.results import SequenceResult
from bench.damage.writers import MESSAGE_BYTES, Writers
from flo import FloError

PATIENCE_S = 300.0
"""For one incident, which may replace five nodes or import their data on a busy machine."""


class SequencePlan(NamedTuple):
    nodes: int
    replication: int
    backlog: float
    """As a share of one disk."""
    incidents: Sequence[Callable[[Incidents], Awaitable[None]]]


FIXED = (
    SequencePlan(3, 3, 0.2, [Incidents.rolling_replacement]),
    SequencePlan(3, 3, 0.6, [Incidents.lost_disk, Incidents.one_rollback]),
    SequencePlan(3, 3, 0.05, [Incidents.general_rollback, Incidents.general_rollback_in_place]),
    SequencePlan(3, 3, 0.05, [Incidents.clone]),
    SequencePlan(
        3, 3, 0.05, [Incidents.new_addresses, Incidents.grow_or_shrink, Incidents.new_addresses]
    ),
    SequencePlan(
        3, 3, 0.05, [Incidents.no_volumes, Incidents.foreign_volumes, Incidents.old_majority_first]
    ),
)
"""The first seeds. Each depends on one rule of recovery."""
_DRAWN = (
    *(Incidents.lost_disk, Incidents.rolling_replacement, Incidents.crash_during_repair),
    *(Incidents.one_rollback, Incidents.general_rollback, Incidents.general_rollback_in_place),
    *(Incidents.clone, Incidents.new_addresses, Incidents.lost_majority),
    *(Incidents.damaged_file, Incidents.grow_or_shrink) * 2,
    *(Incidents.no_volumes, Incidents.missing_volumes, Incidents.foreign_volumes) * 2,
    *(Incidents.old_majority, Incidents.old_majority_first) * 2,
)


def plan_of(seed: int) -> SequencePlan:
    if seed < len(FIXED):
        return FIXED[seed]
    rng = Random(f"plan {seed}")
    nodes, replication = rng.choice(((3, 3), (3, 3), (3, 3), (5, 3), (5, 5)))
    backlog = rng.choice((0.05, 0.05, 0.3, 0.5, 0.65, 0.8))
    return SequencePlan(nodes, replication, backlog, rng.choices(_DRAWN, k=rng.randint(2, 4)))


async def run_sequence(
    seed: int, directory: Path, failures: Path | None, *, may_mount: bool
) -> SequenceResult:
    """The logs of a failure are kept in `failures`, or else in a temporary directory."""
    plan, began = plan_of(seed), time.monotonic()
    nodes = Deployment(directory, plan.nodes, plan.replication, DISK_BYTES if may_mount else 0)
    operator, writers = Operator(nodes), Writers()
    incidents = Incidents(nodes, operator, writers, Random(seed))
    names: list[str] = []
    failure, used = "", 0.0
    with closing(nodes):
        try:
            async with asyncio.timeout(PATIENCE_S):
                used = await _prepare(nodes, operator, writers, plan.backlog)
            for incident in plan.incidents:
                names.append(incident.__name__.replace("_", " "))
                operator.note(f"incident: {names[-1]}")
                writers.start(nodes.hosts(*nodes.ids))
                async with asyncio.timeout(PATIENCE_S):
                    await incident(incidents)
                    await _check_recovery(nodes, operator, writers)
            async with asyncio.timeout(PATIENCE_S):
                await _check_end(nodes, operator, writers)
        except (WrongAnswer, NoRecovery, FloError, OSError) as error:
            reason = str(error) or f"no recovery in {PATIENCE_S:.0f} s: {operator.findings}"
            failure = f"FAILED: {reason} (logs: {_keep_logs(directory, seed, failures)})"
        finally:
            with suppress(WrongAnswer):  # Writers still run only after another failure.
                await writers.stop()
    seconds = time.monotonic() - began
    return SequenceResult(seed, plan.nodes, used, names, writers.writes, seconds, failure)


async def _prepare(nodes: Deployment, operator: Operator, writers: Writers, share: float) -> float:
    """Starts the nodes, and fills one queue up to `share` of a disk, or up to the reserve."""
    for node in nodes.ids:
        nodes.replace_disk(node)
    await nodes.start_all()
    await operator.wait()
    async with nodes.client(*nodes.ids) as client:
        await writers.check(client)
        while len(writers.backlog) * MESSAGE_BYTES < share * DISK_BYTES:
            try:
                await writers.add_to_backlog(client)
            except FloError:
                if not await operator.ask_doctor() and "disk_full" in operator.findings:
                    break
    await operator.wait()
    return nodes.disk_used()


async def _check_recovery(nodes: Deployment, operator: Operator, writers: Writers) -> None:
    await operator.wait()
    await operator.make_healthy()
    await writers.stop()
    async with nodes.client(*nodes.ids) as client:
        await writers.check(client)


async def _check_end(nodes: Deployment, operator: Operator, writers: Writers) -> None:
    await operator.compare_replicas()
    async with nodes.client(*nodes.ids) as client:
        await writers.consume_backlog(client)
    await operator.make_healthy()


def _keep_logs(directory: Path, seed: int, failures: Path | None) -> Path:
    target = Path(mkdtemp(prefix=f"flo-seed-{seed}-", dir=failures))
    for log in (*directory.glob("*.log"), *directory.glob("clone-*/*.log")):
        shutil.copy(log, target / "-".join(log.relative_to(directory).parts))
    return target
