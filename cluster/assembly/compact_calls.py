"""Answers `flo cluster compact`, for this node or by asking the node that it names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from cluster.gate.refusals import out_of_range
from cluster.routing.calls import answering
from flo.wire.admin.member_ops import COMPACT
from flo.wire.messages.member import NodeCompact, NodeDiskUsage
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.shapes import Blob, Int

if TYPE_CHECKING:
    from cluster.backup.node_calls import BackupRpcClient, Tell
    from cluster.control.topology import Topology
    from cluster.gate.request import ClientRequest
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import DoneCallback
    from cluster.services.router import Router
    from cluster.upkeep.reclaiming import SpaceReclaimer

_CODE: Final = OP_OF_REQUEST[NodeCompact].code
_ANSWER_S: Final = 3.0


class CompactionRequestHandler:
    def __init__(
        self,
        topology: Topology,
        partitions: dict[int, Partition],
        reclaiming: SpaceReclaimer,
        calls: BackupRpcClient,
        router: Router,
    ) -> None:
        self._topology = topology
        self._partitions = partitions
        self._reclaiming = reclaiming
        self._calls = calls
        count = Int(0, 2**63 - 1)
        fields = (count, count, count, Blob(0, 4096))
        calls.serve(_CODE, COMPACT, self._serve, *fields, needs="compaction needs Flo 0.14.0")
        router.serve(NodeCompact, self._ask)

    def _ask(self, asked: ClientRequest, done: DoneCallback) -> None:
        body = cast(NodeCompact, asked.body)
        held = [number for number, nodes in self._topology.groups.items() if body.node in nodes]
        if body.node not in self._topology.document.nodes:
            done(out_of_range(f"the cluster has no node {body.node}: see `flo cluster status`"))
        elif not held:
            done(NodeDiskUsage(0, 0, 0, b""))
        else:
            kind: Any = NodeDiskUsage
            answered = answering(lambda result: kind(*result[1:]), done)
            self._calls.ask((body.node, min(held)), _CODE, tuple(body), _ANSWER_S, answered)

    def _serve(self, asked: NodeCompact, tell: Tell) -> None:
        reclaiming = self._reclaiming
        if asked.begins:
            reclaiming.compact_all()
        spaces = [reclaiming.space_of(each) for each in self._partitions.values()]
        disk_bytes = sum([each.state_bytes + each.snapshot_bytes for each in spaces])
        live_bytes = sum([each.live_bytes for each in spaces])
        tell((0, disk_bytes, live_bytes, reclaiming.left, reclaiming.problem.encode()))
