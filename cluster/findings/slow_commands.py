"""The finding about Redis commands that keep the other clients of a partition waiting."""

from typing import Final

from cluster.findings.cluster_view import ClusterView, FindingSubject
from cluster.findings.rows import FindingDetails

HELD_UP: Final = "partition_held_up"
HELD_UP_MINUTES: Final = 10
SPLIT_WORK: Final = (
    "split the command, transaction or script into smaller ones, or move the application to a "
    "Redis database in another partition"
)


def sentence_of(each: FindingSubject) -> str:
    return (
        f"partition {each.partition}: {each.name} of Redis client {each.detail} in namespace "
        f"{each.namespace} has blocked the partition for over {each.amount} s"
    )


def held_up(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            sentence_of(each),
            SPLIT_WORK,
            (node.node,),
            (each.partition,),
            (("namespace", each.namespace), ("command", each.name), ("client", each.detail)),
        )
        for node in known.nodes
        for each in node.vitals.affected
        # A node of an earlier release passes the entry on without its partition.
        if each.code == HELD_UP and each.partition >= 0
    ]
