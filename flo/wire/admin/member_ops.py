"""The operations on the members of a cluster, which only our own client uses (v1 frames)."""

from __future__ import annotations

from typing import Final

from flo.wire.codec.op import Op, OpTraits
from flo.wire.codec.packed import node_row
from flo.wire.limits import U32_MAX
from flo.wire.messages import member as members
from flo.wire.messages.comparison import ReplicaComparisonResult, ReplicasCompare, ReplicasCompared
from flo.wire.shapes import Answer, Blob, Bool, Int, ListShape, NamedTupleShape, PairShape

_ZONE = PairShape(Int(1, members.NODE_ID_MAX), Blob(0, 4 * members.ZONE_LENGTH_MAX))
_CHANGE = NamedTupleShape(
    members.MembersChange,
    Int(members.REMOVE, members.UNDRAIN_MACHINE),
    Int(0, members.NODE_ID_MAX),
    Int(0, members.REPLICATION_MAX),
    ListShape(_ZONE, members.NODES_MAX),
    Bool(),
)
_STEPS = ListShape(Answer(members.PartitionPlacementChange), U32_MAX)
_CHANGED = Answer(members.MembersChanged, steps=_STEPS)
_STATE = Answer(
    members.MembersState, nodes=ListShape(Answer(members.MemberRow), U32_MAX), moving=_STEPS
)
COMPACT: Final = NamedTupleShape(members.NodeCompact, Int(1, members.NODE_ID_MAX), Bool())
_FREEZE = NamedTupleShape(members.ClusterFreeze, Bool(), Int(0, 2**63 - 1))
COMPARE: Final = NamedTupleShape(
    ReplicasCompare, Int(0, 2**16 - 1), Int(0, members.NODE_ID_MAX), Int(0, 2**64 - 1)
)
_COMPARED = Answer(ReplicasCompared, replicas=ListShape(Answer(ReplicaComparisonResult), U32_MAX))
_READ, _WRITE = OpTraits("read", "none", True), OpTraits("write", "none", True)

ROWS: Final[tuple[Op, ...]] = (
    node_row(0xF0B0, "cluster.change", _WRITE, _CHANGE, _CHANGED),
    node_row(0xF0B1, "cluster.members", _READ, NamedTupleShape(members.MembersRead), _STATE),
    node_row(0xF0B2, "cluster.compact", _READ, COMPACT, Answer(members.NodeDiskUsage)),
    node_row(0xF0B3, "cluster.freeze", _WRITE, _FREEZE, Answer(members.FreezeState)),
    node_row(0xF0B4, "cluster.verify", _READ, COMPARE, _COMPARED),
)
