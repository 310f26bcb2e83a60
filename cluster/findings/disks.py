"""Findings about the disks of nodes."""

from collections.abc import Iterable

from cluster.findings.cluster_view import (
    SPACE_CRITICAL,
    SPACE_FULL,
    SPACE_LOW,
    ClusterView,
    NodeHealth,
    PartitionView,
)
from cluster.findings.rows import FindingDetails, by_partition, size, span

FULL_WITHIN_S = 86_400
SLOW_SYNC_S = 0.1
_NEARLY_USED = (
    ". The reserve is almost used up, so even locks and the results of running work are refused"
)
_NO_SNAPSHOTS = ", and no space for snapshots: only a backup can repair a damaged state"


def full(known: ClusterView) -> list[FindingDetails]:
    uses = {each.node: f" ({_use(each.vitals)})" for each in known.nodes if each.vitals.data_dir}

    def look(partition: PartitionView) -> Iterable[FindingDetails]:
        return [
            FindingDetails(
                f"node {each.node} refuses writes: its disk is full{uses.get(each.node, '')}",
                f"free space on the disk of node {each.node}; it then resumes automatically",
                (each.node,),
            )
            for each in partition.all_replicas
            if each.disk_full
        ]

    stopped = by_partition(known, look)
    told = {node for each in stopped for node in each.nodes}
    return stopped + [
        FindingDetails(
            f"the disk of node {each.node} is at its reserve of {size(each.vitals.reserve_bytes)}:"
            " a partition refuses new data unless a majority of its replicas has space"
            + (_NEARLY_USED if each.vitals.space == SPACE_CRITICAL else ""),
            f"consume or delete data, or free space on the disk of node {each.node}; writes then"
            " resume automatically",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.space in (SPACE_FULL, SPACE_CRITICAL) and each.node not in told
    ]


def low(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} has space for {size(each.vitals.headroom_bytes)} of new data"
            + (_NO_SNAPSHOTS if each.vitals.lacks_snapshots else ""),
            f"consume or delete data, or enlarge the disk of node {each.node}",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.space == SPACE_LOW or each.vitals.lacks_snapshots
    ]


def filling(known: ClusterView) -> list[FindingDetails]:
    are_full = {node for each in full(known) for node in each.nodes}
    return [
        FindingDetails(
            f"the disk of node {each.node} will be full in "
            f"{span(max(each.vitals.full_in_s, 120))} at the current rate: "
            f"{size(each.vitals.free_bytes)} are free ({_use(each.vitals)})",
            f"free space on the disk of node {each.node}, or enlarge it; if the state grows, look "
            "for backlogs with `flo queue ls` and `flo stream ls`",
            (each.node,),
        )
        for each in known.nodes
        if 0 < each.vitals.full_in_s <= FULL_WITHIN_S and each.node not in are_full
    ]


def no_room_to_compact(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} cannot reclaim the space of deleted data: a compaction needs "
            f"{size(each.vitals.compaction_lacks_bytes)} more free space",
            f"free space on the disk of node {each.node}; compaction is retried every minute",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.compaction_lacks_bytes
    ]


def repair_lacks_space(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} needs {size(each.vitals.repair_lacks_bytes)} more disk space to "
            "receive a replica",
            _space_remedy(known, each.node, each.vitals),
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.repair_lacks_bytes
    ]


def _space_remedy(known: ClusterView, node: int, vitals: NodeHealth) -> str:
    if vitals.blocking_files:
        return (
            f"on node {node}, run `rm -r {vitals.blocking_files}`. A majority has verified its "
            "data, but these files may hold writes that it lacks: to keep those, first copy the "
            "files to another disk"
        )
    lacking = {each.node for each in known.nodes if each.vitals.repair_lacks_bytes}
    for each in known.partitions:
        if node in each.unfit and each.size - len(lacking.intersection(each.unfit)) < each.majority:
            return (
                f"enlarge the disk of node {node}: it keeps its old files, since partition "
                f"{each.number} has no majority without the nodes that lack space"
            )
    if vitals.repair_awaits_majority:
        return (
            f"keep the other nodes running: node {node} deletes its old files once a majority "
            "without it, on Flo 0.19.0 or newer, has verified its data. Otherwise enlarge its disk"
        )
    return f"free space on the disk of node {node}, or enlarge it"


def _use(vitals: NodeHealth) -> str:
    return (
        f"{vitals.data_dir} has {size(vitals.state_bytes)} of state, {size(vitals.log_bytes)} of"
        f" log and {size(vitals.snapshot_bytes)} of snapshots"
    )


def slow_syncs(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"{each.vitals.slow_syncs_percent} % of the syncs of node {each.node} take more than"
            f" {SLOW_SYNC_S * 1000:.0f} ms, on {each.vitals.device or 'the disk'} with"
            f" {each.vitals.data_dir}: writes that wait for this node take as long",
            f"stop other processes that write to this disk, or move node {each.node} to a faster "
            "disk",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.slow_syncs_percent
    ]


def no_boot_id(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} rebuilt its state at startup, because the boot id cannot be read "
            "to rule out a reboot: every start after a crash will be this slow",
            f"let node {each.node} read /proc/sys/kernel/random/boot_id, and restart it",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.lacked_boot_id
    ]


def damaged_files(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} keeps {size(each.vitals.damaged_folder_bytes)} of files that it "
            f"moved aside after losing log entries: {each.vitals.damaged_folders}",
            "check its disk, and delete them once `flo cluster verify` finds all replicas intact; "
            "until then `flo restore` may need them",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.damaged_folders and not each.vitals.repair_lacks_bytes
    ]
