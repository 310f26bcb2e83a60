"""Begins comparisons of the partitions that this node leads: when they are due, and for
`flo cluster verify`."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.comparison.coordinator import ReplicaComparison
from cluster.comparison.participant import NEEDS, TEXT, U16, U64
from cluster.gate.refusals import out_of_range
from flo.wire.admin.member_ops import COMPARE
from flo.wire.messages import comparison as wire
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.shapes import ListShape, NamedTupleShape
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from cluster.backup.node_calls import BackupRpcClient, Tell
    from cluster.backup.service import BackupDependencies
    from cluster.comparison.participant import ComparisonResponder
    from cluster.control.topology import Topology
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.repair.installer import SnapshotInstaller
    from cluster.routing.calls import Outcome

logger = logging.getLogger("flo.comparison")

FIRST_S: Final = 1_800.0
UNASKED_S: Final = 10.0
_LOOK_EVERY_S: Final = 5.0
_POLL_S: Final = 0.5
_ANSWER_S: Final = 3.0
_CODE: Final = OP_OF_REQUEST[wire.ReplicasCompare].code
_RESULTS: Final = ListShape(NamedTupleShape(wire.ReplicaComparisonResult, U16, TEXT, TEXT), 2**16)
_PROGRESS: Final = NamedTupleShape(wire.ReplicasCompared, TEXT, TEXT, U16, U64, U64, U64, _RESULTS)
_NO_LEADER: Final = wire.ReplicasCompared(wire.INTERRUPTED, b"the partition has no leader")


@dataclass(slots=True)
class _ComparisonJob:
    comparison: ReplicaComparison
    asked_at: float
    polls: list[Tell] = field(default_factory=list)


class ComparisonService:
    """Serves from its creation on. Call `tick` often, and `stop` before the node's data closes."""

    def __init__(
        self,
        topology: Topology,
        parts: BackupDependencies,
        calls: BackupRpcClient,
        participant: ComparisonResponder,
        node_heartbeats: NodeHeartbeats,
        *,
        installer: SnapshotInstaller,
    ) -> None:
        self.participant = participant
        self.stop = participant.stop
        self._topology = topology
        self._groups = parts.groups
        self._dispatcher = parts.dispatcher
        self._installer = installer
        self._calls = calls
        self._node_heartbeats = node_heartbeats
        self._jobs: dict[int, _ComparisonJob] = {}
        self._first_at = calls.now() + FIRST_S
        self._look_at = 0.0
        calls.serve(_CODE, COMPARE, self._serve, _PROGRESS, needs=NEEDS)
        parts.router.serve(wire.ReplicasCompare, self._pass_on)

    def tick(self) -> None:
        self.participant.tick()
        now = self._calls.now()
        for number, job in list(self._jobs.items()):
            comparison = job.comparison
            comparison.tick()
            if now >= job.asked_at + _POLL_S:
                _answer(job)
            is_unasked = now >= job.asked_at + UNASKED_S
            if not comparison.is_running if comparison.is_background else is_unasked:
                comparison.cancel(b"no client is waiting for the comparison's result")
                del self._jobs[number]
        if now >= self._look_at:
            self._look_at = now + _LOOK_EVERY_S
            self.participant.forget_retired()
            if not self._jobs:
                self._begin_due(now)

    def _begin_due(self, now: float) -> None:
        due = [
            (self.participant.due_at.get(number, self._first_at), number)
            for number, each in self._groups.items()
            if self._leads(number) and len(each.group.members.current.nodes) > 1
        ]
        if due and min(due)[0] <= now:
            self._begin(min(due)[1], is_background=True)

    def _begin(self, number: int, *, is_background: bool) -> _ComparisonJob:
        if number in self._jobs:
            self._jobs[number].comparison.cancel(b"another replica comparison has started")
        serial, ended = self.participant.next_serial(), partial(self._ended, number)
        comparison = ReplicaComparison(
            self._groups[number], self._calls, serial, ended, is_background=is_background
        )
        job = self._jobs[number] = _ComparisonJob(comparison, self._calls.now())
        comparison.tick()
        return job

    def _ended(self, number: int) -> None:
        job = self._jobs[number]
        for node, status, detail in job.comparison.progress.replicas:
            if status in (wire.DIFFERS, wire.DAMAGED):
                text = detail.decode(errors="replace")
                logger.error("partition %d: the replica on node %d: %s", number, node, text)
        _answer(job)

    def _leads(self, number: int) -> bool:
        partition = self._groups.get(number)
        return partition is not None and partition.serves and partition.group.is_leader

    def _leader_of(self, number: int) -> NodeId:
        if self._leads(number):
            return self._topology.node_id
        nodes = self._topology.configurations[number].nodes
        if len(nodes) == 1:
            return nodes[0]
        peers = self._node_heartbeats.peers.items()
        claims = [(peer.leads[number], node) for node, peer in peers if number in peer.leads]
        return max(claims)[1] if claims else self._dispatcher.leader_of(number)

    def _pass_on(self, asked: ClientRequest, done: DoneCallback) -> None:
        def answered(outcome: Outcome) -> None:
            if isinstance(outcome, Refusal):
                is_busy = outcome.reason == Reason.SHARD_BUSY
                stage = wire.INTERRUPTED if is_busy else wire.UNSUPPORTED
                done(wire.ReplicasCompared(stage, outcome.message.encode()))
            else:
                done(cast("Any", _PROGRESS.read(cast("Any", outcome)[1], "")))

        body = cast(wire.ReplicasCompare, asked.body)
        if body.partition not in self._topology.groups:
            done(out_of_range(f"the cluster has no partition {body.partition}"))
        elif body.node and body.node not in self._topology.document.nodes:
            done(_NO_LEADER)
        elif node := body.node or self._leader_of(body.partition):
            self._calls.ask((node, body.partition), _CODE, tuple(body), _ANSWER_S, answered)
        else:
            done(_NO_LEADER)

    def _without_leader(self, number: int) -> wire.ReplicasCompared:
        """An only replica that cannot be rebuilt may never lead again."""
        partition, own = self._groups.get(number), self._topology.node_id
        is_alone = self._topology.groups.get(number) == (own,)
        if partition is None or not is_alone or not self._installer.cannot_rebuild(number):
            return _NO_LEADER
        detail = partition.damage.encode()[: wire.DETAIL_BYTES_MAX]
        result = wire.ReplicaComparisonResult(own, wire.DAMAGED, detail)
        return wire.ReplicasCompared(wire.FINISHED, replicas=(result,))

    def _serve(self, asked: wire.ReplicasCompare, tell: Tell) -> None:
        """Clients that ask at the same time share a comparison."""
        job = self._jobs.get(asked.partition)
        if job is None or not _is_meant(job.comparison, asked):
            if not self._leads(asked.partition):
                tell((0, self._without_leader(asked.partition)))
                return
            job = self._begin(asked.partition, is_background=False)
        if not job.polls:
            job.asked_at = self._calls.now()
        job.polls.append(tell)
        if not job.comparison.is_running:
            _answer(job)


def _is_meant(comparison: ReplicaComparison, asked: wire.ReplicasCompare) -> bool:
    is_shared = comparison.is_running and not comparison.is_background
    return is_shared or asked.comparison == comparison.progress.comparison


def _answer(job: _ComparisonJob) -> None:
    while job.polls:
        job.polls.pop()((0, job.comparison.progress))
