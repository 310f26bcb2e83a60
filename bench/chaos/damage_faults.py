"""A node returns with a damaged file, and must repair itself."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from bench.chaos import file_damage
from bench.chaos.cluster import ChaosCluster
from bench.chaos.disk_faults import key_in_each_partition
from bench.chaos.faults import FaultHadNoEffect, KillNodes, Kinds, TargetPicker
from bench.chaos.waiting import EXPECTED, eventually
from flo._verify import verify_cluster

if TYPE_CHECKING:
    from collections.abc import Sequence

_RESTARTS_MAX = 2


@dataclass
class CorruptFileFault:
    """kill -9, then the damage. Stale pages of a state are left to `flo bench damage`: they can
    give wrong responses until the replicas are compared."""

    node: int
    kind: str
    rng: Random = field(repr=False)
    majority: bool = True
    _restarts: int = 0

    def __post_init__(self) -> None:
        self.silenced: Sequence[int] = [self.node]
        self.busy = self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        directory = cluster.directory / f"node-{self.node}"
        files = await asyncio.to_thread(file_damage.read_files, directory)
        earlier = {
            n: data for n, data in files.items() if file_damage.role_of(n) != file_damage.STATE
        }
        await _write_to_each_partition(cluster)
        await cluster.settle()
        await KillNodes(self.silenced).inject(cluster)
        # After this, a majority without the node has all that it may lose.
        await _write_to_each_partition(cluster)
        if self.node in cluster.disks:
            await asyncio.to_thread(cluster.disks[self.node].sync)
        damage = partial(file_damage.damage_file, directory, self.kind, earlier, self.rng)
        if (done := await asyncio.to_thread(damage)) is None:
            raise FaultHadNoEffect(
                f"node {self.node} has no file to which the damage {self.kind!r} can be applied"
            )
        cluster.note(self.node, f"chaos: {done.kind} in {done.path} at byte {done.offset}")

    async def heal(self, cluster: ChaosCluster) -> None:
        with cluster.may_crash(self.node):
            await eventually(f"node {self.node} is repaired", partial(self._is_repaired, cluster))

    async def _is_repaired(self, cluster: ChaosCluster) -> bool:
        if not cluster.is_running(self.node):
            assert self._restarts <= _RESTARTS_MAX, cluster.with_log(self.node, "keeps ending")
            self._restarts += 1
            cluster.kill(self.node)
            await asyncio.to_thread(cluster.start, self.node)
        with suppress(*EXPECTED):
            async with cluster.reach.client() as client:
                report = await verify_cluster(client, repair_wait_s=5)
            return report.status == "intact" and cluster.is_running(self.node)
        return False


async def _write_to_each_partition(cluster: ChaosCluster) -> None:
    async def is_written() -> bool:
        with suppress(*EXPECTED):
            async with cluster.reach.client() as client:
                keys = key_in_each_partition(client.namespace, cluster.partitions, "filler")
                for key in keys.values():
                    await client.kv.put(key, b"")
            return True
        return False

    await eventually("each partition accepts a write", is_written)


def _drawn(kind: str, draw: TargetPicker) -> CorruptFileFault:
    return CorruptFileFault(draw.one(), kind, draw.another_rng())


DAMAGE_FAULTS: Kinds = {
    "truncate a file": partial(_drawn, file_damage.TRUNCATED),
    "flip a bit in a file": partial(_drawn, file_damage.FLIPPED),
    "zero a block of a file": partial(_drawn, file_damage.ZEROED),
    "revert a block of a file": partial(_drawn, file_damage.STALE),
    "delete a file": partial(_drawn, file_damage.DELETED),
}
