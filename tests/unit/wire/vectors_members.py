"""What `own_members.jsonl` says in our own types."""

from flo.wire.messages import member as members
from flo.wire.messages.comparison import ReplicaComparisonResult, ReplicasCompare, ReplicasCompared

_STEP = members.PartitionPlacementChange(7, (1, 2, 3), (), (1, 2, 4), (5,))
_NODE = members.MemberRow(3, "leaving", "a:9000", True, 14)

EXAMPLES = {
    "cluster.change": (
        members.MembersChange(members.SET, 0, 4, ((3, b"b"),), True),
        members.MembersChanged(True, (_STEP,), ("a note",)),
    ),
    "cluster.members": (
        members.MembersRead(),
        members.MembersState(True, (_NODE,), (_STEP,), (1, 2), 1, 13, 14, 14, False, "in 5 s"),
    ),
    "cluster.compact": (members.NodeCompact(2, True), members.NodeDiskUsage(900, 300, 1, b"why")),
    "cluster.freeze": (members.ClusterFreeze(True, 3), members.FreezeState(3, (1, 7), "why")),
    "cluster.verify": (
        ReplicasCompare(1, 2, 3),
        ReplicasCompared(
            b"finished", b"", 2, 3, 40, 900, (ReplicaComparisonResult(2, b"damaged", b"why"),)
        ),
    ),
}
