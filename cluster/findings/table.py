"""The table of findings."""

from collections.abc import Callable, Iterable

from cluster.findings import applications, progress, usage
from cluster.findings.access import (
    ENDING_DAYS,
    ended,
    ending,
    key_file_comment,
    keys_behind,
    keys_in_clear,
    learns_keys,
    open_to_network,
    unusable,
)
from cluster.findings.backups import UNFREEZE, frozen, late
from cluster.findings.cluster_view import ClusterView, PartitionView
from cluster.findings.comparison import VERIFY, differing, set_aside
from cluster.findings.disks import (
    damaged_files,
    filling,
    full,
    low,
    no_boot_id,
    no_room_to_compact,
    repair_lacks_space,
    slow_syncs,
)
from cluster.findings.functions import (
    DEPLOY_OR_CANCEL,
    RENAME,
    SERVE_OR_DELETE,
    blocked,
    contested,
    unserved,
)
from cluster.findings.maps import outgrown
from cluster.findings.members import (
    copies_waiting,
    join_missing,
    machines_needed,
    no_control_leader,
    no_spare,
    rolled_back,
    upgrade_awaited,
    writes_set_aside,
    zones_needed,
    zones_shared,
)
from cluster.findings.nodes import (
    DISTANT_MS,
    ONE_CLUSTER,
    apart,
    clocks,
    distant,
    duplicated,
    other_cluster,
    releases,
    unreachable,
)
from cluster.findings.partitions import (
    SALVAGE,
    degraded,
    learning,
    no_leader,
    not_accepted,
    stopped,
    time_ahead,
)
from cluster.findings.rows import Finding, FindingDetails, FindingRule, by_partition
from cluster.findings.skew import SKEW_RULE
from cluster.findings.slow_commands import HELD_UP, HELD_UP_MINUTES, SPLIT_WORK, held_up
from cluster.findings.work import BEHIND_MAX, behind, engine_failing, refusing, restarting, stalled


def find(known: ClusterView) -> list[Finding]:
    """Everything that is wrong, in the order of the table."""
    # Most partitions have nothing that any row could find.
    named = {number for each in known.nodes for number in each.vitals.behind}
    others = [each for each in known.partitions if not each.is_well or each.number in named]
    known = known._replace(partitions=others)
    return [finding for row in TABLE for finding in row.find(known)]


def _each(
    look: Callable[[PartitionView], Iterable[FindingDetails]],
) -> Callable[[ClusterView], list[FindingDetails]]:
    return lambda known: by_partition(known, look)


def _repairs(known: ClusterView) -> list[FindingDetails]:
    found = by_partition(known, learning)
    named = {node for each in found for node in each.nodes}
    keys = [] if no_control_leader(known) else learns_keys(known)
    return found + [each for each in keys if each.nodes[0] not in named]


def _copies(known: ClusterView) -> list[FindingDetails]:
    return stalled(known) + copies_waiting(known)


TABLE: tuple[FindingRule, ...] = (
    FindingRule(
        "other_cluster",
        "critical",
        "nodes have the data of different clusters, and refuse each other",
        other_cluster,
        ONE_CLUSTER,
        pages=True,
        is_lasting=True,
    ),
    FindingRule(
        "node_unreachable",
        "warning",
        "a node is not connected to any reachable node",
        unreachable,
        "start the node; its log shows why it stopped",
    ),
    FindingRule(
        "not_connected",
        "warning",
        "two running nodes are not connected to each other",
        apart,
        "compare the nodes' addresses and cluster secrets",
    ),
    FindingRule(
        "no_leader",
        "critical",
        "a partition has no leader",
        no_leader,
        "start the missing nodes; if they are lost permanently, create a new cluster with `flo "
        "restore`, from a backup or from the remaining data directories",
        pages=True,
    ),
    FindingRule(
        "no_control_leader",
        "critical",
        "the control partition has no leader",
        no_control_leader,
        "start the missing nodes; until then members and API keys cannot be changed",
    ),
    FindingRule(
        "replica_stopped",
        "critical",
        "a replica stopped because of damage, or at an entry that it cannot apply",
        _each(stopped),
        "`flo doctor` shows the cause and the repair steps",
    ),
    FindingRule(
        "data_damaged",
        "critical",
        "a partition has damaged rows and no intact copy, and serves only its undamaged rows",
        degraded,
        SALVAGE,
    ),
    FindingRule(
        "disk_full",
        "critical",
        "a disk has only its reserved space left, or no space for the state or the log",
        full,
        "consume or delete data, or free space; the node then resumes automatically",
        pages=True,
    ),
    FindingRule(
        "map_full",
        "critical",
        "a partition's state has outgrown its memory map",
        outgrown,
        "restart the node, if possible with a higher limit on its address space",
        pages=True,
    ),
    FindingRule(
        "replicas_differ",
        "warning",
        "a replica comparison found replicas that differ or are damaged, and could not repair them",
        differing,
        VERIFY,
        is_lasting=True,
    ),
    FindingRule(
        "not_accepted",
        "warning",
        "a node's data directory is not recognized by the other nodes",
        _each(not_accepted),
        "start the node with its previous data directory, or with an empty one",
    ),
    FindingRule(
        "node_duplicated",
        "warning",
        "two nodes are running on copies of the same data directory",
        duplicated,
        "stop the node that runs on the copied directory; a new node needs an empty data directory",
    ),
    FindingRule(
        "no_spare_voter",
        "warning",
        "another failure would stop a partition",
        no_spare,
        "start the missing node, or add a node and run `flo cluster remove`; stop no other node "
        "until then",
    ),
    FindingRule(
        "replica_learning",
        "warning",
        "a replica is being rebuilt from other nodes after its disk was lost",
        _repairs,
        "keep the other nodes running until the repaired node has caught up",
    ),
    FindingRule(
        "upgrade_awaited",
        "warning",
        "a new replica cannot vote until a held or incomplete upgrade is finished",
        upgrade_awaited,
        "start the newest release on all nodes, and run `flo cluster upgrade --now`",
    ),
    FindingRule(
        "replica_behind",
        "warning",
        f"a replica lacks over {BEHIND_MAX} entries, or has not caught up for a minute",
        behind,
        "if the replica does not catch up, check its node's disk and network",
    ),
    FindingRule(
        "copy_stalled",
        "warning",
        "a replica transfer has made no progress for a minute, or its target node is unreachable",
        _copies,
        "start the node; free space for the replica on it, and check the network between the nodes",
    ),
    FindingRule(
        "copy_restarting",
        "advisory",
        "a replica has started three snapshot transfers without catching up",
        restarting,
        "the logs of both nodes say why; if the replica is too slow, reduce the write rate, or "
        "raise log_bytes_max",
    ),
    FindingRule(
        "zone_shared",
        "warning",
        "two replicas are in one zone, while another zone has none",
        zones_shared,
        "run `flo cluster rebalance`",
    ),
    FindingRule(
        "zone_needed",
        "advisory",
        "the loss of one zone would cost a partition its majority",
        zones_needed,
        "use three zones with the same number of nodes, and three or five replicas",
    ),
    FindingRule(
        "machine_needed",
        "advisory",
        "the loss of one machine would cost a partition its majority",
        machines_needed,
        "use three machines or more, and three or five replicas",
    ),
    FindingRule(
        "join_missing",
        "advisory",
        "a node's settings would bootstrap a second cluster after the loss of its disk",
        join_missing,
        "restart the node with the peer addresses of other nodes in `--join`",
        is_lasting=True,
    ),
    FindingRule(
        "writes_set_aside",
        "critical",
        "a node's `diverged-N` folder may hold acknowledged writes that the cluster lacks",
        writes_set_aside,
        "import the writes with the commands that `flo doctor` names, then move the folder away",
        pages=True,
    ),
    FindingRule(
        "rolled_back",
        "advisory",
        "the cluster has continued from older copies of its data, so writes may be lost",
        rolled_back,
        "check the latest writes, revoked API keys and whether keys are required, then delete"
        " `rolled-back.txt`",
        is_lasting=True,
    ),
    FindingRule(
        "partition_overloaded",
        "warning",
        "a partition is overloaded and keeps refusing requests",
        refusing,
        "reduce the clients' concurrency, or spread the load over more keys, queues or streams",
    ),
    FindingRule(
        "engine_failing",
        "warning",
        "a node's engine process has failed three times in a row, each time within a minute",
        engine_failing,
        "the node's log says why; if a run crashes the engine, cancel it with `flo run cancel`",
    ),
    FindingRule(
        "disk_filling",
        "warning",
        "a disk will be full within 24 hours at the current rate",
        filling,
        "free space, or enlarge the disk",
    ),
    FindingRule(
        "slow_syncs",
        "warning",
        "over 1 % of a node's syncs have taken more than 100 ms for three minutes",
        slow_syncs,
        "stop other processes that write to the disk, or use a faster disk",
    ),
    FindingRule(
        "no_boot_id",
        "warning",
        "a node rebuilt its state after a crash, because the kernel's boot id cannot be read",
        no_boot_id,
        "let the node read /proc/sys/kernel/random/boot_id, and restart it",
    ),
    FindingRule(
        "clocks_differ",
        "warning",
        "a clock is off by more than a second",
        clocks,
        "run a time service such as chrony on all nodes",
    ),
    FindingRule(
        "time_ahead",
        "warning",
        "a wrong clock has set a partition's time ahead",
        _each(time_ahead),
        "run a time service on all nodes; the time then corrects itself",
    ),
    FindingRule(
        "releases_differ",
        "warning",
        "nodes run different releases for over a day",
        releases,
        "start the newest release on all nodes, one after the other",
    ),
    FindingRule(
        "backup_late",
        "warning",
        "an expected backup is more than an hour late",
        late,
        "start `flo backup follow` again, or run the scheduled `flo backup create`; if no more"
        " backups are wanted, run `flo backup forget`",
    ),
    FindingRule(
        "open_to_network",
        "warning",
        "a node accepts clients from other machines without an API key",
        open_to_network,
        "create an API key with `flo key create`, and narrow trusted_networks; if the network is "
        "private, start with `flo node --open`",
        is_lasting=True,
    ),
    FindingRule(
        "keys_in_clear",
        "warning",
        "a node requires API keys, but has no TLS",
        keys_in_clear,
        "configure a certificate and its key in [tls], and connect clients over TLS",
        is_lasting=True,
    ),
    FindingRule(
        "keys_behind",
        "critical",
        "a node does not have the current API keys",
        keys_behind,
        "start a majority of all nodes; check the node's disk and its log",
    ),
    FindingRule(
        "certificate_ended",
        "critical",
        "a node's certificate has expired",
        ended,
        "replace the TLS certificate files; no restart is needed",
        is_lasting=True,
    ),
    FindingRule(
        "certificate_ending",
        "warning",
        f"a node's certificate expires within {ENDING_DAYS} days",
        ending,
        "replace the TLS certificate files; no restart is needed",
        is_lasting=True,
    ),
    FindingRule(
        "certificate_unusable",
        "warning",
        "a node cannot reload its changed TLS certificate files",
        unusable,
        "correct the file that the finding names, before the node is restarted",
        is_lasting=True,
    ),
    FindingRule(
        "cluster_frozen",
        "advisory",
        "partitions refuse writes after `flo cluster freeze`",
        frozen,
        UNFREEZE,
        is_lasting=True,
    ),
    FindingRule(
        usage.LARGEST,
        "advisory",
        "a disk is filling or full; the finding lists the three largest namespaces, queues and "
        "streams",
        usage.largest,
        usage.HELPS,
        is_logged=False,
    ),
    *progress.RULES,
    FindingRule(
        applications.FAILING,
        "advisory",
        "a function has failed or timed-out runs, the latest within"
        f" {applications.FAILING_HOURS} hours",
        applications.failing,
        applications.RETRY_RUNS,
        is_logged=False,
    ),
    FindingRule(
        applications.UNSERVED_RUNS,
        "advisory",
        "ready runs have waited for a minute, and no live worker has their function, version and"
        " labels",
        applications.unserved_runs,
        applications.START_WORKER,
        is_logged=False,
    ),
    FindingRule(
        applications.DEAD_MESSAGES,
        "advisory",
        "a queue has dead letters",
        applications.dead_messages,
        applications.REQUEUE_MESSAGES,
        is_logged=False,
    ),
    FindingRule(
        applications.DEAD_RECORDS,
        "advisory",
        "a consumer group has dead letters",
        applications.dead_records,
        applications.REQUEUE_RECORDS,
        is_logged=False,
    ),
    FindingRule(
        applications.STOPPED_PROJECTION,
        "advisory",
        "a projection fails at an event, or has had no worker for a minute",
        applications.stopped_projections,
        applications.RUN_PROJECTION,
        is_logged=False,
    ),
    FindingRule(
        applications.UNSERVED_FILTER,
        "advisory",
        "a function's trigger has a filter, and no running node has the library for filters",
        applications.unserved_filters,
        applications.INSTALL_CEL,
    ),
    FindingRule(
        "runs_blocked",
        "advisory",
        "runs are blocked until a worker has code that can replay their history, or until an"
        " operator acts on a value that cannot be stored",
        blocked,
        DEPLOY_OR_CANCEL,
    ),
    FindingRule(
        "function_unserved",
        "advisory",
        "no worker has served a function of an app for a minute",
        unserved,
        SERVE_OR_DELETE,
    ),
    FindingRule(
        "function_name_shared",
        "advisory",
        "live workers of different apps have a function with the same name",
        contested,
        RENAME,
    ),
    FindingRule(
        HELD_UP,
        "advisory",
        "a Redis command, transaction or script has blocked its partition for over a second, in "
        f"the last {HELD_UP_MINUTES} minutes",
        held_up,
        SPLIT_WORK,
        is_logged=False,
    ),
    SKEW_RULE,
    FindingRule(
        "distant_node",
        "advisory",
        f"round trips between two nodes have taken more than {DISTANT_MS} ms for a minute",
        distant,
        "if that is not intended, check the network and the load of the nodes",
    ),
    FindingRule(
        "disk_low",
        "advisory",
        "a disk is close to its reserve, or has no space for the snapshots that its node keeps",
        low,
        "consume or delete data, or enlarge the disk",
    ),
    FindingRule(
        "no_room_to_compact",
        "advisory",
        "a node has too little free disk space to compact its state and reclaim deleted data",
        no_room_to_compact,
        "free space for two copies of the partition's data",
    ),
    FindingRule(
        "repair_lacks_space",
        "advisory",
        "a node has too little free disk space to receive a replica",
        repair_lacks_space,
        "run the command that `flo doctor` names, if any; otherwise start all nodes, or free space",
    ),
    FindingRule(
        "state_set_aside",
        "advisory",
        "a node keeps a state file that was replaced because it differed from the other replicas",
        set_aside,
        "check the node's disk and memory, then delete `state/set-aside-*.mdb` in its directory",
        is_lasting=True,
    ),
    FindingRule(
        "damaged_files_kept",
        "advisory",
        "a node keeps the files that it moved aside after losing log entries",
        damaged_files,
        "check the node's disk, and delete its `damaged-N` folders once all replicas are intact",
        is_lasting=True,
    ),
    FindingRule(
        "key_file_comment",
        "advisory",
        "a node's key or secret file has a comment that earlier releases treated as key material",
        key_file_comment,
        "keep the line unchanged until all nodes are upgraded and the secrets are set again",
        is_lasting=True,
    ),
)
