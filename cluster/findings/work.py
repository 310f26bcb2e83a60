"""Findings about work that is not done in time: by followers, copies, leaders and engines."""

from cluster.findings.cluster_view import BusyPartition, ClusterView, NodeHealth, StalledSnapshot
from cluster.findings.rows import FindingDetails, about, size

BEHIND_MAX = 10_000
"""Committed entries that a replica may lack: what is known of it may be a few seconds old."""
ENGINE_FAILURES = 3


def behind(known: ClusterView) -> list[FindingDetails]:
    vitals = {each.node: each.vitals for each in known.nodes}
    for_long = {(each.node, number) for each in known.nodes for number in each.vitals.behind}
    lacks: dict[int, dict[int, int]] = {}
    for partition in known.partitions:
        # A new copy begins far behind.
        for each in (*partition.replicas, *[c for c in partition.copies if not c.learning]):
            is_behind = each.behind > BEHIND_MAX or (each.node, partition.number) in for_long
            if is_behind and each.broken is None:
                lacks.setdefault(each.node, {})[partition.number] = each.behind
    return [
        about(list(entries), _behind(node, max(entries.values()), vitals.get(node, NodeHealth())))
        for node, entries in lacks.items()
    ]


def _behind(node: int, entries: int, vitals: NodeHealth) -> FindingDetails:
    if entries > BEHIND_MAX:
        sentence = f"node {node} is more than {BEHIND_MAX} entries behind"
    else:
        sentence = (
            f"node {node} is not catching up with the leader, which is {entries} entries ahead"
        )
    if vitals.slow_syncs_percent:
        return FindingDetails(f"{sentence}: its syncs are slow", "see slow_syncs", (node,))
    return FindingDetails(
        sentence,
        "the replica catches up automatically; if LAG in `flo cluster status` grows, check "
        "its disk and network",
        (node,),
    )


def stalled(known: ClusterView) -> list[FindingDetails]:
    found: dict[FindingDetails, list[int]] = {}
    for each in known.nodes:
        for copy in each.vitals.stalled:
            found.setdefault(_stalled(each.node, copy), []).append(copy.partition)
    return [about(sorted(numbers), trouble) for trouble, numbers in found.items()]


def _stalled(leader: int, copy: StalledSnapshot) -> FindingDetails:
    if not copy.size_bytes:
        return FindingDetails(
            f"the replica transfer to node {copy.node} has stalled: node {leader} has no snapshot "
            "to send",
            f"the log of node {leader} says why; the disk of node {copy.node} needs space for a "
            "snapshot",
            (leader, copy.node),
        )
    how_far = f" at {size(copy.sent_bytes)} of {size(copy.size_bytes)}" if copy.sent_bytes else ""
    return FindingDetails(
        f"the replica transfer from node {leader} to node {copy.node} has stalled{how_far}",
        f"the log of node {copy.node} says why; its disk needs space for a snapshot, and the "
        "transfer must be faster than clients write",
        (leader, copy.node),
    )


def restarting(known: ClusterView) -> list[FindingDetails]:
    found: dict[FindingDetails, list[int]] = {}
    for each in known.nodes:
        for copy in each.vitals.restarting:
            trouble = FindingDetails(
                f"the replica transfer from node {each.node} to node {copy.node} keeps starting "
                "over",
                f"the logs of both nodes say why; if node {copy.node} is too slow, reduce the "
                f"write rate, or raise log_bytes_max on node {each.node}",
                (each.node, copy.node),
            )
            found.setdefault(trouble, []).append(copy.partition)
    return [about(sorted(numbers), trouble) for trouble, numbers in found.items()]


def _overloaded(node: int, busy: BusyPartition) -> FindingDetails:
    sentence = (
        f"node {node} refuses {busy.refused_per_s} requests a second, and completes"
        f" {busy.done_per_s}"
    )
    full = f"{sentence}; the busiest names: {busy.names}" if busy.names else sentence
    advice = (
        "reduce the clients' concurrency, or spread the load over more keys, queues or streams, so"
        " that more partitions share it"
    )
    return about([busy.partition], FindingDetails(full, advice, (node,), redacted=sentence))


def refusing(known: ClusterView) -> list[FindingDetails]:
    found = [_overloaded(each.node, busy) for each in known.nodes for busy in each.vitals.busy]
    return found + [
        FindingDetails(
            f"node {each.node} refuses writes to the partitions that it leads: its log is too long",
            f"the log messages of node {each.node} say what keeps old entries from being deleted",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.log_too_long
    ]


def engine_failing(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"the engine of node {each.node} has failed {each.vitals.engine_failures} times in a"
            f" row; the last one {each.vitals.engine_ending}",
            f"the log of node {each.node} says why; if a run crashes the engine, find it with "
            "`flo run ls --state running`, and cancel it with `flo run cancel RUN`",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.engine_failures >= ENGINE_FAILURES
    ]
