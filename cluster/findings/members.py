"""Findings about members and the plan: spare voters, copies, zones and the control partition."""

import re
import shlex
from collections.abc import Iterable, Sequence

from cluster.findings.cluster_view import CONTROL_LED, CONTROL_UNLED, ClusterView, PartitionView
from cluster.findings.moves import CONTROL, PartitionMove
from cluster.findings.nodes import release
from cluster.findings.rows import RESTORE, FindingDetails, about, by_partition, listed
from cluster.levels import MEMBERS, release_of
from cluster.util.saved_writes import recovery_advice


def no_spare(known: ClusterView) -> list[FindingDetails]:
    def look(partition: PartitionView) -> Iterable[FindingDetails]:
        # With one or two voters there is never one to spare.
        if partition.has_leader and partition.size > 2 and partition.spare_voters <= 0:
            names = partition.unfit
            yield FindingDetails(
                f"no spare replica while {_are(names)} missing: another failure would lose the "
                "quorum",
                f"{_way_to_spare(known, partition)}; stop no other node until then",
                names,
            )

    return by_partition(known, look)


def _way_to_spare(known: ClusterView, partition: PartitionView) -> str:
    away = [node for node in partition.away if node not in known.leaving]
    if away:
        return _start_or_remove(known, away)
    copied = {*partition.away, *partition.being_repaired}
    others = [node for node in partition.unfit if node not in copied]
    if others:
        return f"recover {listed('node', others)}, as the other findings describe"
    return "wait for the new replicas with `flo cluster wait`"


def _start_or_remove(known: ClusterView, away: Sequence[int]) -> str:
    own = next((each for each in known.machines if away[0] in [e.node for e in each]), [])
    is_whole = len(own) > 1 and all(each.away is not None for each in own)
    gone = {*known.leaving, *([each.node for each in own] if is_whole else away[:1])}
    staying = sum([any(each.node not in gone for each in nodes) for nodes in known.machines])
    is_enough = 0 < known.plan.replication <= staying or (len(own) > 1 and not is_whole)
    first = "" if is_enough else f"add a {'machine' if is_whole else 'node'} and "
    return f"start {listed('node', away)}, or {first}run {_remove(away[0], machine=is_whole)}"


def _remove(node: int, *, machine: bool) -> str:
    command = "`flo cluster remove NODE --machine`" if machine else "`flo cluster remove NODE`"
    return command.replace("NODE", str(node))


def _are(nodes: Sequence[int]) -> str:
    return f"{listed('node', nodes)} {'is' if len(nodes) == 1 else 'are'}"


def copies_waiting(known: ClusterView) -> list[FindingDetails]:
    """Copies that the plan wants on a node which is unreachable, or which gets no further."""
    leaders = {each.number for each in known.partitions if not each.has_leader}
    awaited = {node for each in upgrade_awaited(known) for node in each.nodes}
    told = {(copy.partition, copy.node) for each in known.nodes for copy in each.vitals.stalled}
    found: list[FindingDetails] = []
    for each in known.nodes:
        node, vitals = each.node, each.vitals
        moves = [move for move in known.plan.moving if move.partition not in leaders]
        if each.away is not None and node not in known.leaving:
            moves = [move for move in moves if node in move.awaited]
            why, advice = "the node is unreachable", _start_or_remove(known, [node])
        elif vitals.copy_problem and node not in awaited:
            moves = [move for move in moves if node in move.planned]
            moves = [move for move in moves if move.partition in vitals.uncopied]
            moves = [move for move in moves if (move.partition, node) not in told]
            why = vitals.copy_problem
            advice = f"see the log of node {node}, and check its disk and its connections"
        else:
            continue
        if moves:
            sentence = (
                f"the replica transfer to node {node} has stalled: {why}{_removals(known, moves)}"
            )
            found.append(_about_moves(moves, FindingDetails(sentence, advice, (node,))))
    return found


def _removals(known: ClusterView, moves: Sequence[PartitionMove]) -> str:
    held = sorted({node for move in moves for node in move.voters if node in known.leaving})
    return f"; the removal of {listed('node', held)} waits for it" if held else ""


def _about_moves(moves: Sequence[PartitionMove], trouble: FindingDetails) -> FindingDetails:
    return _about_partitions([move.partition for move in moves], trouble)


def _about_partitions(partitions: Sequence[int], trouble: FindingDetails) -> FindingDetails:
    numbers = [number for number in partitions if number != CONTROL]
    if numbers:
        return about(numbers, trouble)
    return trouble._replace(sentence=f"the control partition: {trouble.sentence}")


def moves_in_words(moving: Sequence[PartitionMove]) -> list[str]:
    """A sentence for all partitions that make the same move."""
    alike: dict[str, list[PartitionMove]] = {}
    for move in moving:
        held = {*move.voters, *move.learners}
        repaired = [node for node in move.learners if node in move.voters]
        coming, going = sorted({*move.awaited, *repaired}), sorted(held - set(move.planned))
        source = f" from {listed('node', going)}" if going else ""
        if coming:
            words = f"moving{source} to {listed('node', coming)}"
        else:
            words = (
                f"leaving {listed('node', going)}"
                if going
                else "switching to the planned replica configuration"
            )
        alike.setdefault(words, []).append(move)
    return [
        _about_moves(moves, FindingDetails(words, "")).sentence for words, moves in alike.items()
    ]


def zones_shared(known: ClusterView) -> list[FindingDetails]:
    zones = {each.node: each.zone for each in known.nodes}
    found: dict[FindingDetails, list[int]] = {}
    for each in known.plan.crowded:
        sentence = (
            f"{_are(each.nodes)} both in zone {zones.get(each.nodes[0], '')}, while zone"
            f" {each.free_zone} has no replica"
        )
        trouble = FindingDetails(sentence, "run `flo cluster rebalance`", each.nodes)
        found.setdefault(trouble, []).append(each.partition)
    return [about(numbers, trouble) for trouble, numbers in found.items()]


def zones_needed(known: ClusterView) -> list[FindingDetails]:
    staying = [each for each in known.nodes if each.node not in known.leaving]
    steps: list[str] = []
    if len({each.zone for each in staying if each.zone}) < 3:
        steps.append("add a node in a third zone")
    if known.plan.replication in (1, 2, 4):
        steps.append("use three or five replicas, for example with `flo cluster set replication=3`")
    advice = (
        "; ".join(steps) or "use the same number of nodes in each zone; run `flo cluster rebalance`"
    )
    found: list[FindingDetails] = []
    for needed in known.plan.needed_zones:
        nodes = tuple([each.node for each in staying if each.zone == needed.zone])
        trouble = FindingDetails(
            f"the loss of zone {needed.zone} would leave no majority", advice, nodes
        )
        found.append(_about_partitions(needed.partitions, trouble))
    return found


def machines_needed(known: ClusterView) -> list[FindingDetails]:
    staying = sum([any(e.node not in known.leaving for e in nodes) for nodes in known.machines])
    steps = ["add machines until there are three"] if staying < 3 else []
    if known.plan.replication < 3:
        steps.append("run `flo cluster set replication=3`")
    if known.plan.replication >= 3 and staying >= 3:
        steps = ["start all members of each machine, then run `flo cluster rebalance`"]
    found: list[FindingDetails] = []
    for needed in known.plan.needed_machines:
        nodes = listed("node", needed.nodes)
        sentence = f"the loss of the machine of {nodes} would leave no majority"
        trouble = FindingDetails(sentence, "; ".join(steps), needed.nodes)
        found.append(_about_partitions(needed.partitions, trouble))
    return found


def no_control_leader(known: ClusterView) -> list[FindingDetails]:
    there = [each for each in known.nodes if each.away is None]
    said = {each.vitals.control for each in there}
    if CONTROL_LED in said or CONTROL_UNLED not in said:
        return []
    voters = known.plan.control_voters
    able = {e.node for e in there if not e.vitals.learns_keys and not e.vitals.control_stopped}
    missing = tuple(sorted(node for node in voters if node not in able))
    sentence = "the control partition has no leader, so members and API keys cannot be changed"
    majority = len(voters) // 2 + 1
    if len(voters) - len(missing) >= majority or not missing:
        return [FindingDetails(f"{sentence}: an election is in progress", "wait a few seconds")]
    return [
        FindingDetails(
            f"{sentence}: {listed('node', missing)} cannot vote, {majority} of {len(voters)}"
            " replicas are needed",
            f"start {listed('node', missing, last='or')} with its data directory; if the data is"
            f" lost permanently, stop the other nodes and {RESTORE}, or the data directories that"
            " are left",
            missing,
        )
    ]


def upgrade_awaited(known: ClusterView) -> list[FindingDetails]:
    versions = {each.node: release(each.version or "") for each in known.nodes}

    def look(partition: PartitionView) -> Iterable[FindingDetails]:
        if not 0 < partition.level < MEMBERS:
            return
        for node in partition.lost:
            late = [
                each.node
                for each in known.nodes
                if each.away is not None or versions[each.node] != versions.get(node)
            ]
            sentence = f"the new replica on node {node} cannot vote before the upgrade is complete"
            if late:
                advice = f"start Flo {release_of(MEMBERS)} or newer on {listed('node', late)}"
                yield FindingDetails(sentence, advice, (node,))
            elif known.plan.is_held:
                advice = "finish the upgrade with `flo cluster upgrade --now`; it cannot be undone"
                yield FindingDetails(f"{sentence}, and the upgrade is held", advice, (node,))

    return by_partition(known, look)


def join_missing(known: ClusterView) -> list[FindingDetails]:
    """The members of a single machine share a disk, so none of them outlives the first."""
    if len(known.machines) < 2:
        return []
    return [
        FindingDetails(
            f"node {each.node} has no `join` setting: after the loss of its disk it could bootstrap"
            " a second, empty cluster, whose writes would be lost",
            f"restart node {each.node} with the peer addresses of other nodes in `--join`, or in"
            " `join` of an opened directory; it keeps its data",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.bootstraps_alone
    ]


def rolled_back(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            "the cluster has continued from older copies of its data, so acknowledged writes may"
            f" be lost: see {each.vitals.rollback_files} on node {each.node}",
            "check your application's latest writes, then delete `rolled-back.txt`. Keep any"
            " `diverged-N` folder: it may be the only copy of its writes, see `writes_set_aside`",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.rollback_files
    ]


def writes_set_aside(known: ClusterView) -> list[FindingDetails]:
    """Reads the absolute paths in the text that nodes send since 0.19.0."""
    return [
        FindingDetails(
            f"{path} on node {each.node} may hold acknowledged writes that the cluster lacks",
            f"on the machine of node {each.node}, {recovery_advice(path)}. Finally, `mv"
            f" {shlex.quote(path)} .` ends this finding",
            (each.node,),
        )
        for each in known.nodes
        for path in re.split(", (?=/)", each.vitals.rollback_files)
        if path.rpartition("/")[2].startswith("diverged-")
    ]
