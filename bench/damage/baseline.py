"""The stopped cluster from which trials begin. One node lags, so only the node that will be damaged
and one other have the last writes."""

import asyncio
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from bench.chaos import inspection
from bench.damage.image import DirectoryImage
from bench.damage.model import ExpectedData
from bench.damage.nodes import IDS, POLL_S, TrialNodes


class BaselineCluster(NamedTuple):
    images: list[DirectoryImage]
    earlier: DirectoryImage
    """An older copy of the damaged node's data directory."""
    damaged: int
    lagging: int
    intact: int
    was_killed: bool
    model: ExpectedData


async def prepare(nodes: TrialNodes, parent: Path, rng: Random) -> BaselineCluster:
    """Leaves no node running, and their images in `parent`."""
    damaged, lagging, intact = rng.sample(IDS, 3)
    model, was_killed = ExpectedData(), rng.random() < 0.6

    async def write(rounds: int) -> None:
        async with nodes.client(intact) as client:
            for _ in range(rounds):
                await model.write(client, rng)

    nodes.directory.mkdir()
    await asyncio.gather(*map(nodes.start, IDS))
    await settle(nodes)
    await write(6)
    await nodes.stop(damaged)
    earlier = DirectoryImage(nodes.data_dir(damaged), parent / "earlier")
    await nodes.start(damaged)
    await write(rng.randint(2, 5))
    await settle(nodes)
    # It leaves snapshots on the nodes.
    if await nodes.flo("backup", "create", parent / "backup", "--host", nodes.hosts(*IDS)):
        raise RuntimeError("the backup of an undamaged cluster failed")
    await nodes.stop(lagging)
    await write(2)
    if rng.random() < 0.7:  # A checkpoint, which brings these writes into the state's file.
        await nodes.stop(damaged)
        await nodes.start(damaged)
    await write(rng.randint(1, 2))
    if not was_killed:
        await nodes.stop(damaged)
    nodes.kill(*IDS)
    images = [DirectoryImage(nodes.data_dir(node), parent / f"image-{node}") for node in IDS]
    return BaselineCluster(images, earlier, damaged, lagging, intact, was_killed, model)


async def settle(nodes: TrialNodes) -> None:
    """Returns when every replica runs, votes, and has applied as much as the others."""
    while True:
        with suppress(OSError, RuntimeError):
            statuses = {node: await inspection.status_of(nodes.port(node)) for node in IDS}
            rows = [row for status in statuses.values() for row in status["partitions"]]
            applied = {(row["partition"], row["applied_index"]) for row in rows}
            is_level = len(applied) * len(IDS) == len(rows)
            is_running = not any(row["broken"] for row in rows)
            if is_level and is_running and not inspection.unsettled(statuses):
                return
        await asyncio.sleep(4 * POLL_S)
