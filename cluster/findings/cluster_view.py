"""What nodes know of their cluster, in the form in which findings are looked for."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from cluster.findings.moves import LEAVING, PlacementProgress

ENGINE_STARTING: Final = "starting"
ENGINE_UP: Final = "up"
ENGINE_DOWN: Final = "down"
CONTROL_LED: Final = "led"
CONTROL_UNLED: Final = "unled"
SPACE_LOW: Final = "low"
SPACE_FULL: Final = "full"
SPACE_CRITICAL: Final = "critical"


class ReplicaView(NamedTuple):
    """One replica, by what its node told last."""

    node: int
    behind: int = 0
    """Committed entries that it has not applied."""
    takes_part: bool = True
    learning: bool = False
    disk_full: bool = False
    broken: str | None = None
    time_ahead_ms: int = 0
    """By how much the partition's time is ahead of the clock of this node."""
    time_ahead_by: int = 0
    """The node whose clock was wrong; 0 if that is not known."""

    @property
    def votes(self) -> bool:
        return self.takes_part and not self.learning and self.broken is None


_WELL: Final = tuple(ReplicaView(0))[1:]


class PartitionView(NamedTuple):
    """One partition. `leader` is 0 if no node knows one. All but `copies` are about its voters."""

    number: int
    leader: int
    replicas: tuple[ReplicaView, ...]
    away: tuple[int, ...] = ()
    """Nodes with a replica that nobody is connected to."""
    untold: tuple[int, ...] = ()
    """Nodes with a replica that are there, but have not told its state."""
    cut: tuple[int, ...] = ()
    """Nodes with a replica that run without a connection to the leader."""
    lost: tuple[int, ...] = ()
    """Nodes that run without the replica that votes: a new one does not stand for it."""
    copies: tuple[ReplicaView, ...] = ()
    """Replicas that do not vote."""
    level: int = 0
    """The highest of its replicas; 0 if none has told it."""
    furthest: int = 0
    """The node with the longest log, of those that run with all their data."""

    @property
    def is_well(self) -> bool:
        """Whether it has a leader, and every replica has told the defaults."""
        if not self.leader or self.away or self.untold or self.cut or not self.replicas:
            return False
        return not self.lost and all(each[1:] == _WELL for each in self.all_replicas)

    @property
    def all_replicas(self) -> tuple[ReplicaView, ...]:
        return self.replicas + self.copies

    @property
    def being_repaired(self) -> tuple[int, ...]:
        """Nodes that have lost a voter, and get a new copy."""
        return tuple(sorted({*self.lost, *[each.node for each in self.replicas if each.learning]}))

    @property
    def size(self) -> int:
        return len(self.replicas) + len(self.away) + len(self.untold) + len(self.lost)

    @property
    def majority(self) -> int:
        return self.size // 2 + 1

    @property
    def has_leader(self) -> bool:
        """Whether the leader is known and there. If no replica has told anything, a majority that
        is there is taken to have one."""
        if not self.replicas and len(self.untold) >= self.majority:
            return True
        stopped = {each.node for each in self.replicas if each.broken is not None}
        return self.leader != 0 and self.leader not in stopped.union(self.away, self.lost)

    @property
    def unfit(self) -> tuple[int, ...]:
        """Nodes with a replica on which the leader cannot count."""
        silent = [each.node for each in self.replicas if not each.votes]
        return tuple(sorted({*self.away, *self.cut, *self.lost, *silent}))

    @property
    def spare_voters(self) -> int:
        """How many more replicas may fail; negative if too many have."""
        return self.size - len(self.unfit) - self.majority


def partition_of(
    number: int,
    leader: int,
    voters: Sequence[int],
    rows: Mapping[int, Mapping[str, Any]],
    *,
    there: Collection[int],
    heard: Collection[int],
    cut: Collection[int],
) -> PartitionView:
    """`rows` are those of the status document, by node. Of the nodes that are `there`, the `heard`
    ones have told all their replicas; the `cut` ones have no connection to the leader."""
    commit = max([row["commit_index"] for row in rows.values()], default=0)
    told = [
        ReplicaView(
            node,
            behind=commit - row["applied_index"],
            takes_part=row["takes_part"] is not False,
            learning=row["learning"] is True,
            disk_full=row["disk_full"] is True,
            broken=row["broken"],
            time_ahead_ms=row["time_ahead_ms"],
            time_ahead_by=row["time_ahead_by"],
        )
        for node, row in sorted(rows.items())
    ]
    voting = {node for node in voters if node in rows and rows[node].get("votes") is not False}
    others = sorted([node for node in voters if node not in voting])
    whole = [each.node for each in told if each.votes]
    levels = [row["level"] for row in rows.values() if type(row["level"]) is int]
    return PartitionView(
        number,
        leader,
        tuple([each for each in told if each.node in voting]),
        away=tuple([node for node in others if node not in there]),
        untold=tuple([node for node in others if node in there and node not in heard]),
        cut=tuple([node for node in sorted(cut) if node in voters]),
        lost=tuple([node for node in others if node in there and node in heard]),
        copies=tuple([each for each in told if each.node not in voting]),
        level=max(levels, default=0),
        furthest=-max([(rows[node]["last_index"], -node) for node in whole], default=(0, 0))[1],
    )


class BusyPartition(NamedTuple):
    """A partition whose leader has been refusing work."""

    partition: int = 0
    done_per_s: int = 0
    refused_per_s: int = 0
    names: str = ""
    """Keys, queues or streams that stand out among the refused requests."""


class StalledSnapshot(NamedTuple):
    """A snapshot that a leader does not get through to a follower."""

    partition: int = 0
    node: int = 0
    sent_bytes: int = 0
    size_bytes: int = 0
    """0 if the leader has no snapshot to send."""


class RepeatedSnapshots(NamedTuple):
    """A follower to which a leader sends one snapshot after the other."""

    partition: int = 0
    node: int = 0
    starts: int = 0


class FindingSubject(NamedTuple):
    """A function, queue, group or projection that a finding is about."""

    code: str = ""
    namespace: str = ""
    name: str = ""
    group: str = ""
    """Set for a group; `name` is then its stream."""
    amount: int = 0
    """Runs or dead letters."""
    detail: str = ""
    partition: int = -1
    """Set for a Redis command, with seconds as `amount` and its client as `detail`."""
    run: str = ""
    step: int = 0
    """The run that `detail` describes, and the number of its failed compensation."""


class NodeHealth(NamedTuple):
    """What a node has noticed of itself. With the defaults, nothing is wrong."""

    data_dir: str = ""
    device: str = ""
    free_bytes: int = 0
    state_bytes: int = 0
    log_bytes: int = 0
    snapshot_bytes: int = 0
    led_bytes: int = -1
    """The live data of the partitions that it leads; -1 for a release before 0.19.0."""
    full_in_s: int = 0
    """When its disk is full at the present rate; 0 if the free space does not shrink steadily."""
    slow_syncs_percent: int = 0
    """0 unless syncs have been slow for minutes."""
    lacked_boot_id: bool = False
    """Whether it rebuilt a state at its start, since it could not tell if the machine restarted."""
    log_too_long: bool = False
    rests: bool = False
    """Whether it stops, or was asked to lead nothing for now."""
    missing: tuple[int, ...] = ()
    """Nodes that it has no connection to."""
    behind: tuple[int, ...] = ()
    """Partitions in which it has not been level with the leader for long."""
    busy: tuple[BusyPartition, ...] = ()
    stalled: tuple[StalledSnapshot, ...] = ()
    restarting: tuple[RepeatedSnapshots, ...] = ()
    engine: str = ""
    """One of `ENGINE_STARTING`, `ENGINE_UP` and `ENGINE_DOWN`; empty while it has needed none."""
    engine_restarts: int = 0
    engine_failures: int = 0
    """Ends of its engine since one last worked for a minute."""
    engine_ending: str = ""
    """How the latest of these came about."""
    has_filters: bool = False
    """Whether its engine can evaluate the filters of triggers."""
    open_address: str = ""
    """Where it serves other machines without a key, unless its operator has accepted that."""
    open_network: str = ""
    """Set if that is so because it trusts this network, which has every address."""
    keys_in_clear: bool = False
    """Whether it requires keys, and has no TLS."""
    certificate_ends_ms: int = 0
    """Of the certificate in force; 0 without TLS."""
    certificate_left_s: int = 0
    """Until then, by its own clock."""
    certificate_problem: str = ""
    """Why its files are not in force."""
    lacks_keys: bool = False
    """Whether another node has newer API keys, so that this one serves no data."""
    learns_keys: bool = False
    """Whether its replica of the control partition is new, and has to catch up."""
    control_stopped: bool = False
    """Whether its replica of the control partition has stopped."""
    control_failed_at: int = -1
    """The entry at which it has stopped; 0 for one of several, -1 if no entry was the cause."""
    last_cut_ms: int = 0
    """The time of the last cut that a backup has stored; 0 for none."""
    last_cut_age_s: int = 0
    """Since then, by its own clock."""
    backup_every_ms: int = 0
    """After how long the next one is expected; 0 for never."""
    control: str = ""
    """`CONTROL_LED` or `CONTROL_UNLED`; empty without a replica of the control partition."""
    uncopied: tuple[int, ...] = ()
    """Partitions that the plan gives it, while it gets no further with their copies."""
    copy_problem: str = ""
    """Why."""
    duplicates: tuple[int, ...] = ()
    """Peers that run twice, with the same directory identity."""
    other_cluster: str = ""
    """Names the nodes and their identities, if it has heard of more than one."""
    legacy_secret: bool = False
    """Whether releases up to 0.12.0 take another secret from its secret file."""
    legacy_key: bool = False
    """Whether they take another key from the file of its encryption key."""
    distant: tuple[int, ...] = ()
    """Nodes with a long round trip, once there have been such for a minute."""
    round_trip_ms: int = 0
    """To the farthest of them."""
    unserved: int = 0
    """Functions in the partitions that it leads which have had no worker for a minute."""
    unserved_names: str = ""
    contested: int = 0
    """Those that workers of different apps serve."""
    contested_names: str = ""
    blocked: int = 0
    """Blocked runs in the partitions that it leads."""
    blocked_names: str = ""
    """Those of their functions."""
    affected: tuple[FindingSubject, ...] = ()
    """The worst cases in the partitions that it leads."""
    full_maps: tuple[int, ...] = ()
    """Partitions whose states have outgrown their memory maps."""
    space: str = ""
    """`SPACE_LOW` near its reserve, `SPACE_FULL` at it, `SPACE_CRITICAL` with little of it left."""
    reserve_bytes: int = 0
    headroom_bytes: int = 0
    """What its data may grow by before the reserve."""
    lacks_snapshots: bool = False
    """Whether it has no space for the snapshots from which it would rebuild damaged states."""
    compaction_lacks_bytes: int = 0
    """The free space that it lacks to compact a state."""
    damaged: tuple[int, ...] = ()
    """Partitions in whose state it has found damage that is not repaired."""
    degraded: tuple[int, ...] = ()
    """Those of them that it serves nevertheless, since no intact copy exists."""
    frozen: tuple[int, ...] = ()
    """The frozen ones of the partitions that it leads."""
    differing: tuple[int, ...] = ()
    """Its partitions in which a comparison has left a difference."""
    set_aside_bytes: int = 0
    damaged_folders: str = ""
    """The paths of its `damaged-N` folders."""
    damaged_folder_bytes: int = 0
    repair_lacks_bytes: int = 0
    repair_awaits_majority: bool = False
    """Whether old files stay only until a majority has verified its states."""
    blocking_files: str = ""
    """The paths that an operator must delete for a repair, quoted for a shell."""
    bootstraps_alone: bool = False
    """Whether its settings would make it bootstrap a new cluster on an empty directory."""
    unready: tuple[int, ...] = ()
    """The planned partitions without a ready replica on this node."""
    incoming: tuple[int, ...] = ()
    """The `unready` partitions that a new plan has added after the node was ready."""
    unmet: tuple[int, ...] = ()
    """The earlier members that it has not met since it joined with a new id."""
    plan_revision: int = -1
    """The revision of the plan that `unready` refers to; -1 for a release before 0.19.0."""
    outdated: bool = False
    """Whether it has returned from an older copy, and has replicas that wait for their votes."""
    rollback_files: str = ""
    """The paths of its `rolled-back.txt` and `diverged-N`."""

    def last_backup(self) -> dict[str, int | None] | None:
        """For the status document."""
        if not self.last_cut_ms:
            return None
        return {"at_ms": self.last_cut_ms, "every_ms": self.backup_every_ms or None}

    def document(self) -> dict[str, object]:
        """For reports and the status document."""
        return {
            **self._asdict(),
            "missing": list(self.missing),
            "behind": list(self.behind),
            "unready": list(self.unready),
            "incoming": list(self.incoming),
            "unmet": list(self.unmet),
            "uncopied": list(self.uncopied),
            "damaged": list(self.damaged),
            "degraded": list(self.degraded),
            "distant": list(self.distant),
            "full_maps": list(self.full_maps),
            "frozen": list(self.frozen),
            "differing": list(self.differing),
            "busy": [each._asdict() for each in self.busy],
            "stalled": [each._asdict() for each in self.stalled],
            "restarting": [each._asdict() for each in self.restarting],
            "affected": [each._asdict() for each in self.affected],
        }


class Node(NamedTuple):
    """One node of the cluster."""

    node: int
    away: str | None = None
    """Why it counts as unreachable; None if any node that answers is connected to it."""
    version: str | None = None
    ahead_ms: int = 0
    """By how much its clock is ahead of that of the node that tells; negative if behind."""
    apart: tuple[int, ...] = ()
    """Nodes that run as well, to which it has no connection."""
    vitals: NodeHealth = NodeHealth()
    state: str = "active"
    zone: str = ""
    machine: str = ""


class ClusterView(NamedTuple):
    """What one or several nodes know of their cluster at one moment."""

    nodes: Sequence[Node]
    partitions: Sequence[PartitionView]
    releases_differ_s: float = 0.0
    """For how long nodes of different releases have been seen."""
    plan: PlacementProgress = PlacementProgress()

    @property
    def machines(self) -> list[list[Node]]:
        """The nodes of each machine."""
        found: dict[str | int, list[Node]] = {}
        for each in self.nodes:
            found.setdefault(each.machine or each.node, []).append(each)
        return list(found.values())

    @property
    def tolerated_failures(self) -> int:
        """How many further nodes may fail, whichever they are, without stopping a partition. The
        control partition has at most five voters, so more than two never may."""
        spare = [min(each.spare_voters, 2 - len(each.unfit)) for each in self.partitions]
        return max(0, min(spare, default=0))

    @property
    def leaving(self) -> list[int]:
        """The nodes that are being removed."""
        return [each.node for each in self.nodes if each.state == LEAVING]


def newest_cut(told: Iterable[NodeHealth]) -> NodeHealth:
    """The vitals of the node that knows most about the last backup."""
    # `flo backup forget` keeps the time of the cut. A clock that is ahead shall not make it late.
    return max(
        told,
        key=lambda each: (each.last_cut_ms, not each.backup_every_ms, -each.last_cut_age_s),
        default=NodeHealth(),
    )


def vitals_of(document: object) -> NodeHealth:
    """Reads `NodeHealth.document`. What a node of another release leaves out, adds, or tells in
    another form is passed over."""
    told = _fields(document, NodeHealth())
    of_nodes = ("missing", "distant", "duplicates", "unmet")
    of_damage = ("damaged", "degraded", "differing")
    of_plan = ("uncopied", "unready", "incoming")
    for name in (*of_nodes, *of_damage, *of_plan, "behind", "frozen", "full_maps"):
        told[name] = tuple(each for each in _items(told, name) if type(each) is int)
    told["busy"] = tuple(
        BusyPartition(**_fields(each, BusyPartition())) for each in _items(told, "busy")
    )
    told["stalled"] = tuple(
        StalledSnapshot(**_fields(each, StalledSnapshot())) for each in _items(told, "stalled")
    )
    told["restarting"] = tuple(
        RepeatedSnapshots(**_fields(each, RepeatedSnapshots()))
        for each in _items(told, "restarting")
    )
    told["affected"] = tuple(
        FindingSubject(**_fields(each, FindingSubject())) for each in _items(told, "affected")
    )
    return NodeHealth(**told)


def _fields(
    document: object,
    defaults: "NodeHealth | BusyPartition | StalledSnapshot | RepeatedSnapshots | FindingSubject",
) -> dict[str, Any]:
    """The members of `document` that have the name and the type of a field."""
    if not isinstance(document, dict):
        return {}
    return {
        name: document[name]
        for name, default in defaults._asdict().items()
        if type(document.get(name)) is (list if type(default) is tuple else type(default))
    }


def _items(fields: dict[str, Any], name: str) -> list[Any]:
    return list(fields.get(name, ()))
