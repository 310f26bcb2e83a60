"""Disks that fill up or are slow. They need the disks of `power`.

A node with a full disk neither stops nor needs a restart (docs/operate/monitoring.md#a-full-disk),
so freeing the space is all that heals it.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count, cycle

from bench.chaos.cluster import ChaosCluster
from bench.chaos.faults import Fault, FaultHadNoEffect, TargetPicker, until
from bench.chaos.waiting import EXPECTED
from flo.wire.routing import partition_of

_PATIENCE_S = 60.0
_WRITE_S = 0.2
_PAUSE_S = 0.005
_FILLER = bytes(8 << 10)


@dataclass
class FullDisk:
    """Nothing can be created or grow. With `copies_on_write` even the next write of the log fails;
    without, a node continues until it needs a snapshot, a segment or a page more."""

    busy: Sequence[int]
    copies_on_write: bool

    def __post_init__(self) -> None:
        self.majority = len(self.busy) == 1
        self.silenced: Sequence[int] = self.busy if self.copies_on_write else ()

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.busy:
            cluster.disks[node].fill(copies_on_write=self.copies_on_write)
        await self._write_until_refused(cluster)

    async def heal(self, cluster: ChaosCluster) -> None:
        for node in self.busy:
            cluster.disks[node].free()
        for node in self.busy:
            code = cluster.processes[node].poll()
            assert code is None, f"node {node} exited with code {code} while its disk was full"

    async def _write_until_refused(self, cluster: ChaosCluster) -> None:
        """A light load might take minutes to need more space. Of several disks one is enough, as
        its node may then keep writes from the others."""
        deadline = time.monotonic() + _PATIENCE_S
        async with cluster.reach.client() as client:
            fillers = key_in_each_partition(client.namespace, cluster.partitions, "filler")
            keys = cycle(fillers.values())
            while not any(cluster.disks[node].refused for node in self.busy):
                if time.monotonic() > deadline:
                    raise FaultHadNoEffect(
                        f"the disk-full fault had no effect: nodes {self.busy} rejected no write"
                    )
                with suppress(TimeoutError, *EXPECTED):
                    async with asyncio.timeout(_WRITE_S):
                        await client.kv.put(next(keys), _FILLER)
                await asyncio.sleep(_PAUSE_S)


@dataclass
class SlowSyncs:
    """Syncs take at least `sync_s`. The first sync of a file takes a tenth of that, since a small
    log needs new segments and snapshots far more often than a usual one."""

    busy: Sequence[int]
    sync_s: float
    silenced: Sequence[int] = ()
    majority: bool = True

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.busy:
            cluster.disks[node].slow_down(self.sync_s, first_s=self.sync_s / 10)

    async def heal(self, cluster: ChaosCluster) -> None:
        disks = [cluster.disks[node] for node in self.busy]
        await until("a disk sync is delayed", lambda: any(each.slowed for each in disks))
        for each in disks:
            each.speed_up()


def key_in_each_partition(namespace: str, partitions: int, prefix: str) -> dict[int, str]:
    found: dict[int, str] = {}
    keys = (f"{prefix}-{number}" for number in count())
    while len(found) < partitions:
        key = next(keys)
        found.setdefault(partition_of(namespace.encode(), key.encode(), partitions), key)
    return found


DISK_FAULTS: dict[str, Callable[[TargetPicker], Fault]] = {
    "fill the disk of a node": lambda draw: FullDisk([draw.one()], copies_on_write=True),
    "fill the disks of all": lambda draw: FullDisk(draw.nodes, copies_on_write=True),
    "let no file of a node grow": lambda draw: FullDisk([draw.one()], copies_on_write=False),
    "let no file of any node grow": lambda draw: FullDisk(draw.nodes, copies_on_write=False),
}
