"""What an operator's command makes of the document of members, given which nodes are there."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.control import changes
from cluster.control.changes import ChangeRefused
from cluster.control.document import ACTIVE, CONTROL, MembershipDocument
from cluster.control.plan import planned
from cluster.levels import release_of
from flo.wire.messages import member as wire

_LISTED_MAX: Final = 5
FOR_ONE_NODE: Final = {
    wire.REMOVE_MACHINE: wire.REMOVE,
    wire.DRAIN_MACHINE: wire.DRAIN,
    wire.UNDRAIN_MACHINE: wire.UNDRAIN,
}
"""The kind of change that each kind for a machine makes to its members."""


class ClusterView(NamedTuple):
    """The cluster as the asked node sees it."""

    connected: frozenset[int]
    """With the node itself."""
    voters: Mapping[int, tuple[int, ...]]
    """The nodes that vote in each partition now."""
    known_levels: Mapping[int, int]
    """The highest level that each node's program knows; 0 for a node that it has not met."""
    level: int
    """The highest that a partition has reached."""
    newest_level: int
    linked_elsewhere: frozenset[int] = frozenset()
    """Nodes that other nodes are connected to."""

    def away(self, document: MembershipDocument) -> list[int]:
        return [node for node in document.nodes if node not in self.connected]


def carry_out(
    document: MembershipDocument, order: wire.MembersChange, scene: ClusterView
) -> MembershipDocument:
    """Raises ChangeRefused."""
    action, away = FOR_ONE_NODE.get(order.kind, order.kind), frozenset(scene.away(document))
    machine = action != order.kind
    if action in (wire.HOLD, wire.RESUME):
        return document._replace(is_held=action == wire.HOLD)
    if action in (wire.UPGRADE, wire.FORCE_UPGRADE):
        return _upgrade(document, scene, is_forced=action == wire.FORCE_UPGRADE)
    if action in (wire.DRAIN, wire.UNDRAIN):
        after = changes.drain(document, order.node, undo=action == wire.UNDRAIN, machine=machine)
        if action == wire.DRAIN and after != document:
            _check_heirs(after, after.siblings(order.node) if machine else (order.node,), away)
        return after
    if action == wire.REMOVE:
        after = changes.remove(document, order.node, away, machine=machine)
    elif action == wire.SET:
        zones = {node: zone.decode(errors="surrogateescape") for node, zone in order.zones}
        after = changes.configure(document, order.replication, zones, away)
    else:
        after = planned(document, away)
    _check_majorities(document, after, scene, away)
    return after


def check_control(document: MembershipDocument, scene: ClusterView) -> None:
    """Refuses at once what would only time out."""
    away = scene.away(document)
    _check_present([CONTROL], scene, [node for node in away if node not in scene.linked_elsewhere])


def notes(
    before: MembershipDocument,
    after: MembershipDocument,
    order: wire.MembersChange,
    scene: ClusterView,
) -> list[str]:
    """The consequences of a change that an operator may not expect."""
    found = _notes_on_voters(before, after, order)
    away = scene.away(after)
    if after.level > max(before.level, scene.level):
        release = release_of(after.level)
        found.append(
            f"the cluster is upgraded to level {after.level}: no release before {release} can "
            "open its data afterwards"
        )
        if away:
            found.append(f"{_named('node', away)} must run Flo {release} or later to rejoin")
    is_too_late = before.level > scene.level
    if order.kind == wire.HOLD and (is_too_late or scene.level >= scene.newest_level):
        level = max(before.level, scene.level)
        found.append(
            f"the upgrade to level {level} is already decided: the hold applies to the next upgrade"
        )
    spared = [node for node in away if after.nodes[node].state == ACTIVE]
    if spared and (after.plan != before.plan or order.kind == wire.REBALANCE):
        found.append(
            "replica placement prefers connected nodes over the unreachable "
            f"{_named('node', spared)}: run `flo cluster rebalance` when all nodes are back"
        )
    return found


def _notes_on_voters(
    before: MembershipDocument, after: MembershipDocument, order: wire.MembersChange
) -> list[str]:
    old, new, control = before.plan[0], after.plan[0], after.plan[CONTROL]
    count, voting = len(new.nodes), new.voter_count
    found: list[str] = []
    if voting < count and (count != len(old.nodes) or order.replication):
        found.append(
            f"one of the {count} replicas of each partition does not vote, so that the number of "
            "voters is odd"
        )
    if voting == 1 and old.voter_count > 1:
        found.append(
            "each partition has one voter: a write is acknowledged when one disk has it, and the"
            " partition stops while that node is down"
        )
    elif control.voter_count == 1 and before.plan[CONTROL].voter_count > 1:
        found.append(
            f"only node {control.nodes[0]} votes in the control partition: members and API keys"
            " cannot change while it is down"
        )
    if voting % 2 == 0 and order.kind in (
        wire.SET,
        wire.REBALANCE,
        wire.REMOVE,
        wire.REMOVE_MACHINE,
    ):
        found.append(
            f"all {count} replicas of each partition keep voting, as they have since bootstrap; "
            f"replication={count + 1} would tolerate one more node failure"
        )
    return found


def _upgrade(
    document: MembershipDocument, scene: ClusterView, *, is_forced: bool
) -> MembershipDocument:
    level = scene.newest_level
    if max(document.level, scene.level) >= level:
        return document._replace(is_held=False)
    running = scene.connected | scene.linked_elsewhere
    old = [at for at in document.nodes if at in running and scene.known_levels.get(at, 0) < level]
    if old:
        raise ChangeRefused(
            f"level {level} is not supported by {_named('node', old)}: start Flo "
            f"{release_of(level)} there first"
        )
    away = scene.away(document)
    if away and not is_forced:
        raise ChangeRefused(
            f"there is no connection to {_named('node', away)}: start Flo {release_of(level)} "
            "there first, or skip unreachable nodes with `flo cluster upgrade --now --force`"
        )
    return document._replace(level=level, is_held=False)


def _check_heirs(
    after: MembershipDocument, drained: Collection[int], away: Collection[int]
) -> None:
    """A draining node can only hand over to a voter that is there, and does not drain itself."""
    heirs = {at for at, each in after.nodes.items() if each.state == ACTIVE and at not in away}
    stuck = [
        number
        for number, each in after.plan.items()
        if any(node in drained for node in each.voters) and heirs.isdisjoint(each.voters)
    ]
    if not stuck:
        return
    others = sorted({node for number in stuck for node in after.plan[number].voters} - set(drained))
    units = "machines" if any(each.machine for each in after.nodes.values()) else "nodes"
    remedy = f"first grow the cluster to three {units} and run `flo cluster set replication=3`"
    if others:
        remedy = f"first start {_named('node', others)}, or end a drain with `--undo`"
    raise ChangeRefused(f"no other node could lead {_partitions(stuck)}: {remedy}")


def _check_majorities(
    before: MembershipDocument, after: MembershipDocument, scene: ClusterView, away: Collection[int]
) -> None:
    moved = [number for number, each in after.plan.items() if each != before.plan[number]]
    _check_present(moved, scene, away)
    weak = [number for number in moved if not _has_majority(after.plan[number].voters, away)]
    if weak:
        missing = sorted({at for number in weak for at in after.plan[number].voters if at in away})
        raise ChangeRefused(
            f"this would leave {_partitions(weak)} without a majority: first start"
            f" {_named('node', missing)}, or run `flo cluster remove` for a node that is lost"
        )


def _check_present(numbers: list[int], scene: ClusterView, away: Collection[int]) -> None:
    stopped = [number for number in numbers if not _has_majority(scene.voters[number], away)]
    if stopped:
        missing = sorted({at for number in stopped for at in scene.voters[number] if at in away})
        raise ChangeRefused(
            f"there is no majority in {_partitions(stopped)}, which this change needs: first "
            f"start {_named('node', missing)}. If the data there is lost, run `flo doctor` for "
            "recovery steps"
        )


def _has_majority(voters: Sequence[int], away: Collection[int]) -> bool:
    return 2 * sum([node not in away for node in voters]) > len(voters)


def _partitions(numbers: list[int]) -> str:
    of_data = [number for number in numbers if number != CONTROL]
    return _named("partition", of_data) if of_data else "the control partition"


def _named(what: str, numbers: Sequence[int]) -> str:
    words = [str(each) for each in numbers[:_LISTED_MAX]]
    if len(numbers) > _LISTED_MAX:
        words.append(f"{len(numbers) - _LISTED_MAX} more")
    if len(words) == 1:
        return f"{what} {words[0]}"
    return f"{what}s {', '.join(words[:-1])} and {words[-1]}"
