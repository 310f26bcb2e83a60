"""A backlog fills the volumes of all nodes, which are then killed. Only its consumer heals this."""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from bench.chaos import volumes
from bench.chaos.backlogs import BACKLOGS
from bench.chaos.cluster import ChaosCluster
from bench.chaos.faults import KillNodes, Kinds, TargetPicker
from bench.chaos.waiting import PATIENCE_S
from bench.harness.cluster_view import ask
from bench.harness.local_cluster import LocalCluster
from cluster.findings.cluster_view import SPACE_CRITICAL, SPACE_FULL
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest

_ADDED_BYTES = 28 << 20
"""For the backlog and the smallest reserve."""


async def is_full(cluster: LocalCluster) -> bool:
    """Whether a majority of three replicas says that it is at its reserve."""
    full = 0
    for port in cluster.client_ports.values():
        status = await asyncio.to_thread(ask, port, ClusterStatusRequest(), timeout_s=PATIENCE_S)
        assert isinstance(status, ClusterStatus), status
        full += json.loads(status.document)["vitals"]["space"] in (SPACE_FULL, SPACE_CRITICAL)
    return full >= min(2, len(cluster.client_ports))


@dataclass
class BacklogFillsDisks:
    busy: Sequence[int]
    kind: str
    silenced: Sequence[int] = ()
    majority: bool = False

    async def inject(self, cluster: ChaosCluster) -> None:
        """It includes the draining, so that its client has one scope."""
        # Other loads leave free pages, which the nodes release: a bigger backlog takes their place.
        size = max(map(volumes.used_bytes, cluster.data_directories)) * 3 // 2 + _ADDED_BYTES
        for folder in cluster.data_directories:
            volumes.resize(folder, size)
        reach = replace(cluster.reach, namespace="backlog")
        async with reach.client(int(PATIENCE_S * 1000)) as client:
            backlog = BACKLOGS[self.kind](reach, client)
            await backlog.fill(partial(is_full, cluster))
            kill = KillNodes(self.busy)
            await kill.inject(cluster)
            used = max(map(volumes.used_bytes, cluster.data_directories))
            assert used <= size, f"a node has written {used} bytes to a volume of {size}"
            await kill.heal(cluster)
            await backlog.empty(cluster.partitions)

    async def heal(self, cluster: ChaosCluster) -> None:
        for folder in cluster.data_directories:
            volumes.resize(folder, None)


def _of_all(kind: str, draw: TargetPicker) -> BacklogFillsDisks:
    return BacklogFillsDisks(draw.nodes, kind)


BACKLOG_FAULTS: Kinds = {f"fill all disks with {kind}": partial(_of_all, kind) for kind in BACKLOGS}
