"""The nodes and the identity of a cluster, as clients learn them."""

from __future__ import annotations

from flo.wire.messages.named_tuple import NamedTuple


class NodeListRequest(NamedTuple):
    """Returns the nodes that the answering one knows, also those without a replica."""


class NodeRow(NamedTuple):
    """`address` is for clients, "" if unknown. Clients should avoid a node that `is_draining`: it
    is about to be stopped or removed."""

    node_id: int
    address: str
    is_draining: bool


class NodeList(NamedTuple):
    """`node_id` is that of the answering node."""

    node_id: int
    nodes: tuple[NodeRow, ...]


class ClusterIdentityRequest(NamedTuple):
    """Returns the identity of the cluster that the answering node belongs to."""


class ClusterIdentity(NamedTuple):
    """`identity` is random, and empty while the node does not know it."""

    identity: str
