"""Findings about one partition: its leader, its voters and its time."""

from collections.abc import Iterable

from cluster.findings.cluster_view import ClusterView, PartitionView
from cluster.findings.nodes import CLOCKS_DIFFER_MS
from cluster.findings.rows import (
    CAUSE_HIDDEN,
    RESTORE,
    FindingDetails,
    by_partition,
    dropping,
    listed,
    span,
)
from cluster.util.failure import DAMAGED, entry_in

AWAITS_COPY = "its state is damaged; it gets a copy from the other replicas"
"""Begins the reason of a replica that has stopped; the damage follows. Released nodes and command
lines match it in reports, so it must not change."""
LACKS_SPACE = "its disk has no space for two states, so it has deleted the outdated one for a copy"
"""Follows `AWAITS_COPY` for a replica without damage."""
SALVAGE = (
    "restore a backup, or stop the nodes and save all readable data with"
    " `flo restore DIR... --salvage --data-dir NEW`"
)


def awaits_copy(reason: str | None) -> bool:
    return reason is not None and reason.startswith(AWAITS_COPY)


def no_leader(known: ClusterView) -> list[FindingDetails]:
    if len(known.nodes) == 1 and known.nodes[0].vitals.learns_keys:
        return by_partition(known, _rejoining)
    moved_aside = {each.node for each in known.nodes if each.vitals.damaged_folders}
    outdated = {each.node for each in known.nodes if each.vitals.outdated}
    return by_partition(known, lambda each: _no_leader(each, moved_aside, outdated))


def _rejoining(partition: PartitionView) -> Iterable[FindingDetails]:
    """An emptied first node has given up its replicas because another node has dialed it. It knows
    only itself until that node accepts it."""
    if not partition.has_leader:
        yield FindingDetails(
            "no leader: this node has lost its data, and has not rejoined its cluster yet",
            "start the other nodes or keep them running: they accept it after `takeover_wait_s`."
            " Ask one of them for the state of the cluster",
        )


def _no_leader(
    partition: PartitionView, moved_aside: set[int], outdated: set[int]
) -> Iterable[FindingDetails]:
    if partition.has_leader:
        return
    if partition.lost and outdated.issuperset(partition.lost):
        yield _awaits_all_voters(partition)
        return
    able = len(partition.replicas) + len(partition.untold)
    if not partition.size:
        yield FindingDetails(
            "no leader: no reachable node has a replica",
            f"start the other nodes; if they are lost permanently, {RESTORE}",
        )
        return
    if able + len(partition.away) < partition.majority:
        yield _lost_majority(partition, sorted(moved_aside.intersection(partition.lost)))
        return
    if able < partition.majority:
        they, are = ("it", "is") if len(partition.away) == 1 else ("they", "are")
        yield FindingDetails(
            f"no leader: {listed('node', partition.away)} {are} unreachable,{_lost(partition)}"
            f" {partition.majority} of {partition.size} replicas are needed",
            f"start {listed('node', partition.away, last='or')}; if {they} {are} lost permanently,"
            f" {_way_out(able)}",
            partition.away,
        )
        return
    unfit = tuple(each.node for each in partition.replicas if not each.votes)
    if able - len(unfit) < partition.majority:
        yield FindingDetails(
            f"no leader: {listed('node', unfit)} cannot vote, {partition.majority} of"
            f" {partition.size} replicas are needed",
            "see the problems below; if the data of too many replicas is lost permanently,"
            f" {_way_out(able - len(unfit))}",
            unfit,
        )
    elif partition.leader in partition.away:
        yield FindingDetails(
            f"no leader: the previous leader, node {partition.leader}, is unreachable, and an "
            "election is in progress",
            "wait a few seconds",
            (partition.leader,),
        )
    else:
        yield FindingDetails("no leader: an election is in progress", "wait a few seconds")


def _awaits_all_voters(partition: PartitionView) -> FindingDetails:
    step = f"start {listed('node', partition.away)}" if partition.away else "wait a few seconds"
    return FindingDetails(
        f"no leader: {listed('node', partition.lost)} returned from an older copy of the data",
        f"{step}: the partition continues once all its voters run Flo 0.19.0 or newer on their"
        f" data. If one is lost permanently, {_way_out(len(partition.lost))}",
        partition.away or partition.lost,
    )


def _lost(partition: PartitionView) -> str:
    nodes = partition.lost
    has_lost = "has lost its" if len(nodes) == 1 else "have lost their"
    return f" {listed('node', nodes)} {has_lost} data," if nodes else ""


def _lost_majority(partition: PartitionView, moved_aside: list[int]) -> FindingDetails:
    """New replicas get no vote without a leader, so waiting does not help."""
    if moved_aside:
        left = (
            ", or all data directories together with the `damaged-N` folders of "
            f"{listed('node', moved_aside)}, which may have the latest writes. The cluster cannot "
            "repair itself"
        )
    elif partition.furthest:
        left = f", or the data directory of node {partition.furthest}, the best remaining replica"
    elif partition.away:
        left = f", or the data directory of {listed('node', partition.away, last='or')}"
    else:
        left = ""
    return FindingDetails(
        f"no leader:{_lost(partition)} {partition.majority} of {partition.size} replicas are"
        " needed",
        f"stop all nodes and {RESTORE}{left}",
        partition.lost,
    )


def _way_out(replicas_left: int) -> str:
    if not replicas_left:
        return RESTORE
    return f"stop the other nodes and {RESTORE}, or the data directories that are left"


def stopped(partition: PartitionView) -> Iterable[FindingDetails]:
    left = partition.size - sum(each.broken is not None for each in partition.replicas)
    for each in partition.all_replicas:
        if each.broken is not None:
            sentence = f"the replica on node {each.node} has stopped"
            yield FindingDetails(
                f"{sentence}: {LACKS_SPACE if each.broken.endswith(LACKS_SPACE) else each.broken}",
                _after_stop(partition.number, each.node, each.broken, left >= partition.majority),
                (each.node,),
                redacted=f"{sentence}: {CAUSE_HIDDEN}",  # The cause may quote a key.
            )


def degraded(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} has damaged data in {listed('partition', each.vitals.degraded)} and"
            " no intact copy: requests that need it fail, and so do full backups",
            f"check the disk of node {each.node}, whose log describes the damage; {SALVAGE}",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.degraded
    ]


def _after_stop(number: int, node: int, reason: str, has_majority: bool) -> str:
    entry = entry_in(reason)
    if reason.endswith(LACKS_SPACE):
        return "keep all other nodes running until the copy is complete"
    if awaits_copy(reason) and has_majority:
        return f"keep all other nodes running, and check the disk of node {node}"
    if awaits_copy(reason) and entry is None:
        return f"start all nodes; if no replica is intact, {_way_out(1)}"
    in_log = f"the log of node {node} names the file and the repair commands"
    is_damage = reason.startswith(DAMAGED)
    if entry is None or (is_damage and has_majority):
        return in_log
    if has_majority:
        return f"restart node {node}, with the release that the other nodes run"
    first = in_log if is_damage else "restart these nodes, with a release that can apply the entry"
    return f"{first}; if that does not help, {dropping(number, entry)}"


def not_accepted(partition: PartitionView) -> Iterable[FindingDetails]:
    others = partition.away
    for each in partition.all_replicas:
        if each.takes_part:
            continue
        if others:
            # It may be new, like the whole cluster: say nothing of lost data.
            yield FindingDetails(
                f"node {each.node} cannot participate until it has connected to "
                f"{listed('node', others)}",
                f"start {listed('node', others)}; if already running, see the log of node "
                f"{each.node}",
                (each.node,),
            )
        else:
            yield FindingDetails(
                f"node {each.node} cannot participate: not enough replicas have accepted its data "
                "directory (its log says why)",
                f"start node {each.node} with its previous data directory; if that is lost, use "
                "an empty one, which is accepted within seconds",
                (each.node,),
            )


def learning(partition: PartitionView) -> Iterable[FindingDetails]:
    for node in partition.being_repaired:
        # Without a majority of former replicas, nothing repairs it.
        if partition.size - len(partition.lost) >= partition.majority:
            yield FindingDetails(
                f"node {node} is being repaired, and does not vote yet",
                "keep the other nodes running until the repaired node has caught up",
                (node,),
            )


def time_ahead(partition: PartitionView) -> Iterable[FindingDetails]:
    ahead = [each for each in partition.replicas if each.time_ahead_ms > CLOCKS_DIFFER_MS]
    if ahead:
        # The leader's clock continues with it.
        first = min(ahead, key=lambda each: each.node != partition.leader)
        by = first.time_ahead_by
        whose = f"the clock of node {by}" if by else "the clock of a former leader"
        yield FindingDetails(
            f"partition time is {span(first.time_ahead_ms / 1000)} ahead, because {whose} was "
            "wrong; it advances at half speed until it is correct, so leases, delays and TTLs "
            "last longer",
            "run a time service such as chrony on all nodes",
            (by,) if by else (),
        )
