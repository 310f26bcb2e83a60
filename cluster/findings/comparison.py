"""The findings of the comparison of replicas."""

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails, about, size

VERIFY = "start all nodes with the same release, and run `flo cluster verify`"


def differing(known: ClusterView) -> list[FindingDetails]:
    numbers = sorted({number for each in known.nodes for number in each.vitals.differing})
    sentence = (
        "the last replica comparison found replicas that differ or are damaged, and could not "
        "repair them"
    )
    return [about(numbers, FindingDetails(sentence, VERIFY))] if numbers else []


def set_aside(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} keeps {size(each.vitals.set_aside_bytes)} of state files that were "
            "replaced because they differed from the other replicas",
            "check its disk and memory, then delete"
            f" {each.vitals.data_dir or 'DIR'}/state/set-aside-*.mdb",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.set_aside_bytes and not each.vitals.repair_lacks_bytes
    ]
