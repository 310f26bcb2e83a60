"""What a node does for backups: it answers the requests of `flo.wire.messages.backup`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from cluster.backup import write_barriers
from cluster.backup.digests import StateDigestJobs
from cluster.backup.last_restore_point import LastRestorePoint, commit_of, read_last_cut
from cluster.backup.node_calls import BackupRpcClient
from cluster.backup.replica_reader import ReplicaReader
from cluster.backup.restore_points import RestorePointAttempt
from cluster.control.topology import CONTROL
from cluster.gate.refusals import out_of_range
from cluster.routing.calls import answering
from cluster.services.control_calls import control_relay
from cluster.services.relay import translating, without_session
from flo.wire.admin import backup_ops as shapes
from flo.wire.messages import backup as wire
from flo.wire.messages.core import Done
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.shapes import Blob, Int, Shape

if TYPE_CHECKING:
    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.gate.request import ClientRequest
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import DoneCallback
    from cluster.raft.configuration import Configuration
    from cluster.raft.timing import LatencyTracker
    from cluster.routing.dispatch import Dispatcher
    from cluster.routing.forwarding import CallForwarder
    from cluster.services.router import Router
    from cluster.upkeep.compaction import Compaction

_ANSWER_S: Final = 3.0
_DATA: Final[tuple[Shape, ...]] = (Blob(0, 2**32),)
_NEWEST: Final[tuple[Shape, ...]] = (*[Int(0, 2**64 - 1)] * 4, Blob(0, wire.DIGEST_BYTES))


class BackupDependencies(Protocol):
    """The parts of a node that backups use; `groups` are all its replicas."""

    groups: dict[int, Partition]
    compaction: Compaction
    dispatcher: Dispatcher
    forwarding: CallForwarder
    router: Router
    timing: LatencyTracker

    def request_turn(self, partition: int) -> None: ...


class BackupService:
    """Serves from its creation on. Call `tick` often, and `stop` before the node's data closes."""

    def __init__(
        self,
        topology: Topology,
        data: NodeStorage,
        devices: NodeEnvironment,
        parts: BackupDependencies,
    ) -> None:
        self._topology = topology
        self._directory = data.directory
        self._groups = groups = parts.groups
        self._dispatcher = parts.dispatcher
        self._rng = devices.rng
        self._control = control_relay(parts.dispatcher)
        self.calls = calls = BackupRpcClient(
            topology.node_id, groups, parts.forwarding, devices.clock, parts.timing
        )
        self._digests = StateDigestJobs(devices)
        self._holds = write_barriers.WriteBarriers(
            topology.node_id,
            groups,
            devices,
            parts.request_turn,
            self._digests,
            timing=parts.timing,
        )
        self._copies = copies = ReplicaReader(groups, data.wal, parts.compaction, devices.clock)
        calls.serve(
            write_barriers.LEADS, write_barriers.ORDER, self._holds.leads, write_barriers.LED
        )
        calls.serve(write_barriers.HOLD, write_barriers.ORDER, self._holds.hold)
        calls.serve(
            write_barriers.APPEND, write_barriers.ORDER, self._holds.append, write_barriers.MARKS
        )
        calls.serve(write_barriers.RELEASE, write_barriers.ORDER, self._holds.release)
        for shape, serve, fields in (
            (shapes.CUT_DIGEST, self._digests.tell, _DATA),
            (shapes.SNAPSHOT_TAKE, copies.serving(copies.take), _NEWEST),
            (shapes.SNAPSHOT_READ, copies.serving(copies.snapshot), _DATA),
            (shapes.LOG_READ, copies.serving(copies.log), _DATA),
        ):
            calls.serve(OP_OF_REQUEST[cast("Any", shape.kind)].code, shape, serve, *fields)
            parts.router.serve(shape.kind, self._at_node)
        parts.router.serve(wire.BackupSourcesRequest, self._plan)
        parts.router.serve(wire.RestorePointCreate, self._cut)
        parts.router.serve(wire.BackupCompletedNotice, self._note)

    @property
    def last_cut(self) -> LastRestorePoint:
        """As this node's replica of the control partition knows it."""
        control = self._groups.get(CONTROL)
        read = partial(read_last_cut, self._topology.cluster_id)
        return (None if control is None else control.read_applied(read)) or LastRestorePoint()

    def tick(self) -> None:
        self._holds.tick()
        self.calls.tick()
        self._digests.tick()
        self._copies.tick()

    def stop(self) -> None:
        self._digests.stop()
        self._copies.stop()

    @property
    def _has_control(self) -> bool:
        """Whether the cluster has a control partition; a new directory may lack its replica yet."""
        return CONTROL in self._groups or not self._directory.is_founder

    def _holders(self) -> list[wire.PartitionReplicas]:
        return [
            wire.PartitionReplicas(
                number, self._dispatcher.leader_of(number), _sources(configuration)
            )
            for number, configuration in self._topology.configurations.items()
            if number != CONTROL or self._has_control
        ]

    def _directories(self) -> tuple[tuple[int, int, bytes], ...]:
        """Those that have founded the cluster: one that replaces a lost disk is no sign of another
        cluster. A node that has met nobody yet may be such a one."""
        directory = self._directory
        is_unsure = directory.is_new and len(directory.founding.zones) > 1
        has_founded = directory.is_founder and not is_unsure
        return tuple(
            [
                (node, generation, name.encode())
                for node, generation, name in directory.incarnations()
                if has_founded or node != directory.node_id
            ]
        )

    def _plan(self, _asked: ClientRequest, done: DoneCallback) -> None:
        topology, last = self._topology, self.last_cut
        nodes = [
            wire.NodeAddress(node, address.encode())
            for node, address in topology.client_addresses.items()
            if self.calls.reaches(node)
        ]
        known = self._directories()
        identity = (topology.cluster_id.encode(), topology.partition_count)
        done(wire.BackupSources(*identity, tuple(self._holders()), tuple(nodes), *last, known))

    def _cut(self, asked: ClientRequest, done: DoneCallback) -> None:
        replicas, has_control = self._topology.groups, self._has_control
        with_digests = cast(wire.RestorePointCreate, asked.body).with_digests
        token = self._rng.getrandbits(64) | 1
        RestorePointAttempt(
            self.calls, replicas, token, done, with_digests=with_digests, has_control=has_control
        ).begin()

    def _at_node(self, asked: ClientRequest, done: DoneCallback) -> None:
        body: Any = asked.body
        if not self._may_hold(body.node, body.partition):
            done(out_of_range(f"node {body.node} has no replica of partition {body.partition}"))
            return
        op = OP_OF_REQUEST[type(body)]
        kind: Any = op.result
        answered = answering(lambda result: kind(*result[1:]), done)
        self.calls.ask((body.node, body.partition), op.code, tuple(body), _ANSWER_S, answered)

    def _may_hold(self, node: int, number: int) -> bool:
        """Once replicas move, the request may be right although this node knows otherwise."""
        document, nodes = self._topology.document, self._topology.groups.get(number)
        if nodes is None:
            return False
        is_member = node in document.nodes or (node > 0 and document.is_removed(node))
        has_changed = document.version > 0 or self._topology.configurations[number].entry > 0
        return node in nodes or (has_changed and is_member)

    def _note(self, asked: ClientRequest, done: DoneCallback) -> None:
        if not self._has_control:
            # Creating it would end the time in which the former release can be started again.
            done(Done())
            return
        commit = commit_of(
            self._topology.cluster_id,
            LastRestorePoint(*cast(wire.BackupCompletedNotice, asked.body)),
        )
        noted = translating(lambda _: Done(), done)
        self._control.send(commit, without_session(asked.context), noted)


def _sources(configuration: Configuration) -> tuple[int, ...]:
    """The nodes of the voters, but for those that get a new copy in place of a lost one."""
    copying = {each.node for each in configuration.learners}
    return tuple([each.node for each in configuration.voters if each.node not in copying])
