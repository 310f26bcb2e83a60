"""Changes of the document of members. Each returns an equal document if it is made already."""

from cluster.addresses import NODE_ID_MAX
from cluster.control.document import ACTIVE, DRAINING, LEAVING, Document, NodeRecord
from cluster.control.plan import planned


class ChangeRefused(Exception):
    """The message says why, and what to do first."""


def id_of_joined(document: Document, incarnation: str) -> int:
    """The id that a data directory has got; 0 if it has not joined."""
    return next((at for at, each in document.nodes.items() if each.incarnation == incarnation), 0)


def join(document: Document, record: NodeRecord) -> Document:
    """Gives a new node the next id."""
    if id_of_joined(document, record.incarnation):
        return document
    if document.next_id > NODE_ID_MAX:
        raise ChangeRefused(
            f"all node ids up to {NODE_ID_MAX} are used: make a new cluster with `flo restore`"
        )
    nodes = {**document.nodes, document.next_id: record}
    return planned(document._replace(nodes=nodes, next_id=document.next_id + 1))


def remove(document: Document, node_id: int) -> Document:
    """Lets a node leave; `forget` ends that."""
    if document.is_removed(node_id) or _record(document, node_id).state == LEAVING:
        return document
    left = _staying(document) - 1
    if left < document.replication:
        raise ChangeRefused(
            f"without node {node_id}, {left} nodes would be left for {document.replication}"
            f" replicas: add a node first, or run `flo cluster set replication={left}`"
        )
    return planned(_with(document, node_id, _record(document, node_id)._replace(state=LEAVING)))


def forget(document: Document, node_id: int) -> Document:
    """Removes a leaving node that no partition needs any more."""
    nodes = {at: each for at, each in document.nodes.items() if at != node_id}
    return planned(document._replace(nodes=nodes)) if node_id in document.nodes else document


def drain(document: Document, node_id: int, *, undo: bool = False) -> Document:
    record = _record(document, node_id)
    if record.state == LEAVING:
        raise ChangeRefused(f"node {node_id} is being removed: see `flo cluster status`")
    return _with(document, node_id, record._replace(state=ACTIVE if undo else DRAINING))


def set_replication(document: Document, replication: int) -> Document:
    if not 1 <= replication <= _staying(document):
        raise ChangeRefused(
            f"replication must be 1 to {_staying(document)}, the number of nodes, not {replication}"
        )
    return planned(document._replace(replication=replication))


def set_zone(document: Document, node_id: int, zone: str) -> Document:
    record = _record(document, node_id)
    if record.zone == zone:
        return document
    return planned(_with(document, node_id, record._replace(zone=zone)))


def set_address(document: Document, node_id: int, address: str) -> Document:
    return _with(document, node_id, _record(document, node_id)._replace(address=address))


def _staying(document: Document) -> int:
    return sum([each.state != LEAVING for each in document.nodes.values()])


def _record(document: Document, node_id: int) -> NodeRecord:
    if node_id not in document.nodes:
        listed = ", ".join(map(str, document.nodes))
        raise ChangeRefused(f"there is no node {node_id}: the cluster has the nodes {listed}")
    return document.nodes[node_id]


def _with(document: Document, node_id: int, record: NodeRecord) -> Document:
    return document._replace(nodes={**document.nodes, node_id: record})
