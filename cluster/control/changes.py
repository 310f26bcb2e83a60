"""Changes of the document of members. Each returns an equal document if it is made already.

`away` are the nodes that are not connected: a new plan gives them nothing that others can take.
"""

from collections.abc import Collection, Mapping

from cluster.control.document import ACTIVE, CONTROL, DRAINING, LEAVING, Document, NodeRecord
from cluster.control.plan import planned
from cluster.util.addresses import NODE_ID_MAX
from flo.wire.messages.member import NODES_MAX, REPLICATION_MAX, zone_problem


class ChangeRefused(Exception):
    """The message says why, and what to do first."""


def id_of_joined(document: Document, incarnation: str) -> int:
    """The id that a data directory has got; 0 if it has not joined."""
    return next((at for at, each in document.nodes.items() if each.incarnation == incarnation), 0)


def join(document: Document, record: NodeRecord, away: Collection[int] = ()) -> Document:
    """Gives a new node the next id."""
    if record.incarnation and id_of_joined(document, record.incarnation):
        return document
    _check_zone(record.zone)
    if len(document.nodes) >= NODES_MAX:
        raise ChangeRefused(
            f"the cluster has {len(document.nodes)} nodes, and the limit is {NODES_MAX}:"
            " run `flo cluster remove` for one first"
        )
    if document.next_id > NODE_ID_MAX:
        raise ChangeRefused(
            f"all node ids up to {NODE_ID_MAX} are used: make a new cluster with `flo restore`"
        )
    nodes = {**document.nodes, document.next_id: record}
    return planned(document._replace(nodes=nodes, next_id=document.next_id + 1), away)


def remove(document: Document, node_id: int, away: Collection[int] = ()) -> Document:
    """Lets a node leave; `forget` ends that."""
    if document.is_removed(node_id) or _record(document, node_id).state == LEAVING:
        return document
    left = _staying(document) - 1
    if not left:
        raise ChangeRefused(
            f"node {node_id} is the last node: add another one first, with `flo node --join`"
        )
    if left < document.replication:
        nodes = "1 node" if left == 1 else f"{left} nodes"
        raise ChangeRefused(
            f"without node {node_id}, {nodes} would be left for {document.replication} replicas:"
            " add a node first, with `flo node --join`, or run"
            f" `flo cluster set replication={min(left, REPLICATION_MAX)}`"
        )
    leaving = _record(document, node_id)._replace(state=LEAVING)
    return planned(_with(document, node_id, leaving), away)


def forget(document: Document, node_id: int) -> Document:
    """Removes a leaving node that no partition needs any more. Nothing else moves."""
    if node_id not in document.nodes:
        return document
    nodes = {at: each for at, each in document.nodes.items() if at != node_id}
    control = document.plan[CONTROL]
    control = control._replace(nodes=tuple([at for at in control.nodes if at != node_id]))
    plan = {**document.plan, CONTROL: control}
    return document._replace(nodes=nodes, plan=plan, plan_version=document.plan_version + 1)


def drain(document: Document, node_id: int, *, undo: bool = False) -> Document:
    record = _record(document, node_id)
    if record.state == LEAVING:
        raise ChangeRefused(f"node {node_id} is being removed: see `flo cluster status`")
    return _with(document, node_id, record._replace(state=ACTIVE if undo else DRAINING))


def configure(
    document: Document, replication: int, zones: Mapping[int, str], away: Collection[int] = ()
) -> Document:
    """Sets the replication, unless it is 0, and zones, with one new plan for all of it."""
    after = document
    for node_id, zone in zones.items():
        _check_zone(zone)
        after = _with(after, node_id, _record(after, node_id)._replace(zone=zone))
    if replication not in (0, document.replication):
        _check_replication(document, replication)
        after = after._replace(replication=replication)
    return document if after == document else planned(after, away)


def set_zone(document: Document, node_id: int, zone: str, away: Collection[int] = ()) -> Document:
    return configure(document, 0, {node_id: zone}, away)


def set_address(document: Document, node_id: int, address: str) -> Document:
    return _with(document, node_id, _record(document, node_id)._replace(address=address))


def _check_replication(document: Document, replication: int) -> None:
    if not 1 <= replication <= REPLICATION_MAX:
        raise ChangeRefused(f"replication must be 1 to {REPLICATION_MAX}, not {replication}")
    if replication > _staying(document):
        raise ChangeRefused(
            f"replication {replication} needs {replication} nodes, and the cluster has"
            f" {_staying(document)}: add nodes first, with `flo node --join`"
        )


def _check_zone(zone: str) -> None:
    problem = zone_problem(zone)
    if problem is not None:
        raise ChangeRefused(problem)


def _staying(document: Document) -> int:
    return sum([each.state != LEAVING for each in document.nodes.values()])


def _record(document: Document, node_id: int) -> NodeRecord:
    if node_id not in document.nodes:
        listed = ", ".join([str(each) for each in document.nodes])
        raise ChangeRefused(f"there is no node {node_id}: the cluster has the nodes {listed}")
    return document.nodes[node_id]


def _with(document: Document, node_id: int, record: NodeRecord) -> Document:
    return document._replace(nodes={**document.nodes, node_id: record})
