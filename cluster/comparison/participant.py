"""Answers a leader that compares this node's replicas with the others, and follows its verdict."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.backup.node_calls import refused
from cluster.comparison.coordinator import DIGEST, VERDICT, ComparisonResult
from cluster.comparison.ranges import END, LATE, RangeDigest, RangeDigests, RowRange, no_digest
from cluster.partition.status import ReplicaStatus
from flo._version import full_version
from flo.wire.messages import comparison as wire
from flo.wire.shapes import Blob, Bool, Int, ListShape, NamedTupleShape
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.backup.node_calls import BackupRpcClient, Tell
    from cluster.control.devices import NodeEnvironment
    from cluster.partition.partition import Partition
    from cluster.repair.peer_copy import ReplicaRepairer

NEEDS: Final = "a replica comparison needs Flo 0.18.0"
EVERY_S: Final = 86_400.0
AGAIN_S: Final = 3_600.0
"""After a comparison that has left a replica out, or a difference unresolved."""
AFTER_REPAIR_S: Final = 60.0

U16: Final = Int(0, 2**16 - 1)
U64: Final = Int(0, 2**64 - 1)
TEXT: Final = Blob(0, wire.DETAIL_BYTES_MAX)
_KEY: Final = Blob(0, 2**32)
_RANGE: Final = NamedTupleShape(RowRange, U16, U64, Int(0, END), _KEY, U64)
_DIGEST: Final = NamedTupleShape(RangeDigest, TEXT, TEXT, TEXT, Int(0, END), _KEY, U64, U64)
_VERDICT: Final = NamedTupleShape(
    ComparisonResult, U16, Bool(), Bool(), U16, U64, TEXT, TEXT, ListShape(U16, 2**16)
)


class ComparisonResponder:
    """Call `tick` often."""

    def __init__(
        self,
        groups: Mapping[int, Partition],
        calls: BackupRpcClient,
        repairs: ReplicaRepairer,
        devices: NodeEnvironment,
    ) -> None:
        self.release = full_version().encode()
        self.unresolved: set[int] = set()
        """The partitions whose replicas differ."""
        self.due_at: dict[int, float] = {}
        """When a partition is compared next. All replicas keep it, since any may lead by then."""
        self._groups = groups
        self._repairs = repairs
        self._clock = devices.clock
        self._digests = RangeDigests(devices)
        self.tick, self.stop = self._digests.tick, self._digests.stop
        self._instances: dict[int, tuple[Partition, int]] = {}
        self._serial = devices.clock.wall_ms() << 16
        calls.serve(DIGEST, _RANGE, self._digest, TEXT, U64, _DIGEST, needs=NEEDS)
        calls.serve(VERDICT, _VERDICT, self._follow, needs=NEEDS)

    def next_serial(self) -> int:
        """A number that this node has not used before, also before its start."""
        self._serial += 1
        return self._serial

    def forget_retired(self) -> None:
        self.unresolved.intersection_update(self._groups)
        instances = self._instances.items()
        self._instances = {at: each for at, each in instances if self._groups.get(at) is each[0]}

    def _instance_of(self, partition: Partition) -> int:
        """Changes with each restart and each installed snapshot."""
        known = self._instances.get(partition.partition_id)
        if known is None or known[0] is not partition:
            known = self._instances[partition.partition_id] = partition, self.next_serial()
        return known[1]

    def _digest(self, asked: RowRange, tell: Tell) -> None:
        partition = self._groups.get(asked.partition)
        if partition is None:
            tell(refused(Reason.SHARD_BUSY, "the node has no replica of this partition yet"))
            return
        instance = self._instance_of(partition)

        def done(digest: RangeDigest) -> None:
            detail = digest.detail.decode(errors="ignore").encode()  # It may end mid-character.
            tell((0, self.release, instance, tuple(digest._replace(detail=detail))))

        if repair := self._repairs.progress_of(partition):
            done(no_digest(wire.REPAIRING, repair))
        elif partition.is_stopped and partition.status is not ReplicaStatus.INSTALLING:
            done(no_digest(wire.UNCHECKED, f"the replica has stopped: {partition.stop_reason}"))
        elif not partition.serves:
            done(no_digest(LATE, "the replica is catching up"))
        else:
            self._digests.begin(partition, asked, done)

    def _follow(self, verdict: ComparisonResult, tell: Tell) -> None:
        number, partition = verdict.partition, self._groups.get(verdict.partition)
        # An only replica reports its damage itself.
        if verdict.is_unresolved and partition is not None and self._repairs.has_peers(number):
            self.unresolved.add(number)
        elif verdict.is_complete:
            self.unresolved.discard(number)
        pause_s = EVERY_S if verdict.is_complete and not verdict.is_unresolved else AGAIN_S
        pause_s = AFTER_REPAIR_S if verdict.replaced else pause_s
        self.due_at[number] = self._clock.monotonic() + pause_s
        is_own = partition is not None and verdict.replaced == partition.group.config.node_id
        if is_own and not self._replace(self._groups[number], verdict):
            tell(
                refused(
                    Reason.SHARD_BUSY,
                    "the node rejected the request to replace its replica with a peer's copy",
                )
            )
        else:
            tell((0,))

    def _replace(self, partition: Partition, verdict: ComparisonResult) -> bool:
        if verdict.instance != self._instance_of(partition):
            return False
        why, differs = verdict.detail.decode(errors="replace"), verdict.status == wire.DIFFERS
        if verdict.sources:
            self._repairs.replace(partition, verdict.sources, why, differs=differs)
            return True
        if partition.damage:  # It is degraded: the rebuild has been tried.
            return False
        partition.stop_damaged(why)
        return True
