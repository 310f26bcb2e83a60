"""Changes of the document of members. Each returns an equal document if it is made already.

`away` are the nodes that are not connected: a new plan gives them nothing that others can take.
"""

from collections.abc import Collection, Mapping

from cluster.control.document import (
    ACTIVE,
    CONTROL,
    DRAINING,
    LEAVING,
    MembershipDocument,
    NodeRecord,
)
from cluster.control.plan import planned
from cluster.util.addresses import NODE_ID_MAX
from flo.wire.messages.member import NODES_MAX, REPLICATION_MAX, zone_problem


class ChangeRefused(Exception):
    """The message says why, and what to do first."""


def id_of_joined(document: MembershipDocument, incarnation: str) -> int:
    """The id that a data directory has got; 0 if it has not joined."""
    return next((at for at, each in document.nodes.items() if each.incarnation == incarnation), 0)


def join(
    document: MembershipDocument,
    record: NodeRecord,
    away: Collection[int] = (),
    member_count: int = 1,
) -> MembershipDocument:
    """Gives a new node the next id, and the zone of its machine. Data moves only when that has
    `member_count` members, so that it moves once."""
    if record.incarnation and id_of_joined(document, record.incarnation):
        return document
    _check_zone(record.zone)
    if len(document.nodes) >= NODES_MAX:
        raise ChangeRefused(
            f"the cluster has {len(document.nodes)} nodes, and the limit is {NODES_MAX}: first "
            "remove a node with `flo cluster remove`"
        )
    if document.next_id > NODE_ID_MAX:
        raise ChangeRefused(
            f"all node ids up to {NODE_ID_MAX} are used: create a new cluster with `flo restore`"
        )
    node_id = document.next_id
    after = _with(document, node_id, record)._replace(next_id=node_id + 1)
    siblings = after.siblings(node_id)
    after = _with(after, node_id, record._replace(zone=after.nodes[siblings[0]].zone))
    if sum([after.nodes[node].state != LEAVING for node in siblings]) < member_count:
        return _with_control(after, (*after.plan[CONTROL].nodes, node_id))
    # Those that have just joined are still starting.
    holders = {node for at, each in after.plan.items() if at != CONTROL for node in each.nodes}
    return planned(after, [node for node in away if node in holders or node not in siblings])


def remove(
    document: MembershipDocument, node_id: int, away: Collection[int] = (), *, machine: bool = False
) -> MembershipDocument:
    """Lets a node leave, or its whole `machine`; `forget` ends that."""
    if document.is_removed(node_id):
        return document
    after = document
    for node in document.siblings(node_id) if machine else (node_id,):
        after = _with(after, node, _record(after, node)._replace(state=LEAVING))
    if after == document:
        return document
    left, unit = _staying(after), _unit(document)
    who = f"the machine of node {node_id}" if machine and unit == "machine" else f"node {node_id}"
    if not left:
        raise ChangeRefused(
            f"{who} is the last {unit}: add another one first, with `flo node --join`"
        )
    if left < document.replication and left < _staying(document):
        raise ChangeRefused(
            f"without {who}, {left} {unit}{'s' * (left > 1)} would be left for"
            f" {document.replication} replicas: add a {unit} first, with `flo node --join`, or run"
            f" `flo cluster set replication={min(left, REPLICATION_MAX)}`"
        )
    return planned(after, away)


def forget(document: MembershipDocument, node_id: int) -> MembershipDocument:
    """Removes a leaving node that no partition needs any more. Nothing else moves."""
    if node_id not in document.nodes:
        return document
    nodes = {at: each for at, each in document.nodes.items() if at != node_id}
    control = tuple([at for at in document.plan[CONTROL].nodes if at != node_id])
    return _with_control(document._replace(nodes=nodes), control)


def drain(
    document: MembershipDocument, node_id: int, *, undo: bool = False, machine: bool = False
) -> MembershipDocument:
    if _record(document, node_id).state == LEAVING:
        raise ChangeRefused(f"node {node_id} is being removed: see `flo cluster status`")
    for node in document.siblings(node_id) if machine else (node_id,):
        record = document.nodes[node]
        if record.state != LEAVING:
            document = _with(document, node, record._replace(state=ACTIVE if undo else DRAINING))
    return document


def configure(
    document: MembershipDocument,
    replication: int,
    zones: Mapping[int, str],
    away: Collection[int] = (),
) -> MembershipDocument:
    """Sets the replication, unless it is 0, and zones, with one new plan for all of it. A zone is
    set for the whole machine of its node."""
    after = document
    for node_id, zone in zones.items():
        _check_zone(zone)
        for node in document.siblings(node_id):
            if zones.get(node, zone) != zone:
                raise ChangeRefused(
                    f"nodes {node_id} and {node} are on one machine: give them the same zone"
                )
            after = _with(after, node, _record(after, node)._replace(zone=zone))
    if replication not in (0, document.replication):
        _check_replication(document, replication)
        after = after._replace(replication=replication)
    return document if after == document else planned(after, away)


def set_zone(
    document: MembershipDocument, node_id: int, zone: str, away: Collection[int] = ()
) -> MembershipDocument:
    return configure(document, 0, {node_id: zone}, away)


def set_machine(document: MembershipDocument, node_id: int, machine: str) -> MembershipDocument:
    """Names the machine of a node, with all its members. Machines never merge, so nothing moves."""
    siblings = document.siblings(node_id)
    for node, record in document.nodes.items():
        if record.machine == machine and node not in siblings:
            raise ChangeRefused(
                f"node {node} is on another machine than node {node_id}, but both machines are "
                f"named {machine}: start that machine at its current address, or remove it"
            )
    for node in siblings:
        document = _with(document, node, _record(document, node)._replace(machine=machine))
    return document


def set_address(document: MembershipDocument, node_id: int, address: str) -> MembershipDocument:
    return _with(document, node_id, _record(document, node_id)._replace(address=address))


def _check_replication(document: MembershipDocument, replication: int) -> None:
    if not 1 <= replication <= REPLICATION_MAX:
        raise ChangeRefused(f"replication must be 1 to {REPLICATION_MAX}, not {replication}")
    if replication > _staying(document):
        unit = _unit(document)
        raise ChangeRefused(
            f"replication {replication} needs {replication} {unit}s, and the cluster has"
            f" {_staying(document)}: add {unit}s first, with `flo node --join`"
        )


def _check_zone(zone: str) -> None:
    problem = zone_problem(zone)
    if problem is not None:
        raise ChangeRefused(problem)


def _staying(document: MembershipDocument) -> int:
    """The number of machines that stay."""
    ids = document.machine_ids()
    return len({ids[at] for at, each in document.nodes.items() if each.state != LEAVING})


def _unit(document: MembershipDocument) -> str:
    """What replicas are counted by, for messages."""
    return "machine" if any(each.machine for each in document.nodes.values()) else "node"


def _with_control(document: MembershipDocument, nodes: tuple[int, ...]) -> MembershipDocument:
    """With other replicas of the control partition, and the same voters."""
    plan = {**document.plan, CONTROL: document.plan[CONTROL]._replace(nodes=nodes)}
    return document._replace(plan=plan, plan_version=document.plan_version + 1)


def _record(document: MembershipDocument, node_id: int) -> NodeRecord:
    if node_id not in document.nodes:
        listed = ", ".join([str(each) for each in document.nodes])
        raise ChangeRefused(f"there is no node {node_id}: the cluster has the nodes {listed}")
    return document.nodes[node_id]


def _with(document: MembershipDocument, node_id: int, record: NodeRecord) -> MembershipDocument:
    return document._replace(nodes={**document.nodes, node_id: record})
