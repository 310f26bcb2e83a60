"""The nodes of a cluster, as clients learn them."""

from __future__ import annotations

from typing import NamedTuple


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
