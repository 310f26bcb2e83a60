"""Chooses a peer to relay calls to each node that this one cannot reach.

At the start of a link, and after each change, a node tells its peers to which nodes it would relay.
"""

from collections.abc import Callable
from math import inf
from typing import Final, cast

from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import NodeId
from cluster.routing.messages import FORWARD_REPLY, ROUTES, Send

GRACE_S: Final = 0.5
"""How long a node must be out of reach before calls go around. If it has died or paused, the peers
have withdrawn their offers by then, and no call becomes one that "may have run"."""


class RelayRoutes:
    """`token` tells this process from all others, also from earlier ones of its node."""

    def __init__(self, token: int, send: Send) -> None:
        self.relays: dict[NodeId, NodeId] = {}
        """For each node that is out of reach, the peer that relays to it."""
        self.offered: set[NodeId] = set()
        """The nodes to which this one relays."""
        self.tokens: dict[NodeId, int] = {}
        """Of the connected peers whose release knows relays."""
        self._token = token
        self._send = send
        self._offers: dict[NodeId, list[NodeId]] = {}
        self._told: dict[NodeId, list[NodeId]] = {}
        self._direct: list[NodeId] = []
        self._lost_at: dict[NodeId, float] = {}
        self._may_relay = True
        self._is_settled = True

    def connected(self, node: NodeId) -> None:
        """Call it before any call is sent over a new link."""
        self._tell(node)

    def disconnected(self, node: NodeId) -> None:
        self._told.pop(node, None)
        self._offers.pop(node, None)
        self.tokens.pop(node, None)
        self.offered.discard(node)
        self._is_settled = False

    def hear(self, node: NodeId, content: object) -> None:
        """Takes the offer of a peer. Raises MalformedMessageError."""
        match content:
            case [int(token), list(nodes), *_] if all(type(each) is int for each in nodes):
                self.tokens[node], self._offers[node] = token, cast("list[NodeId]", nodes)
                self._is_settled = False
            case _:
                raise MalformedMessageError("malformed routing message")

    def update(self, now: float, answers: Callable[[NodeId], bool], *, may_relay: bool) -> bool:
        """Renews this node's offer, and `relays`; true if those have changed."""
        direct = [node for node in self._offers if answers(node)]
        if self._is_settled and direct == self._direct and may_relay == self._may_relay:
            return False
        lost_at = {node: at for node, at in self._lost_at.items() if now < at + GRACE_S}
        lost_at.update({node: now for node in self._direct if node not in direct})
        self._direct, self._lost_at, self._may_relay = direct, lost_at, may_relay
        self._is_settled = not lost_at
        self.offered = set(direct) if may_relay else set()
        for node in sorted(self._offers):
            self._tell(node)
        former = self.relays
        self.relays = {}
        for peer in sorted(direct):
            for target in self._offers[peer]:
                is_due = now >= lost_at.get(target, -inf) + GRACE_S and not answers(target)
                # A relay that works is kept, since a change repeats the calls that it has.
                if is_due and (target not in self.relays or former.get(target) == peer):
                    self.relays[target] = peer
        return self.relays != former

    def _tell(self, node: NodeId) -> None:
        offer = sorted(self.offered - {node})
        if offer != self._told.get(node):
            self._told[node] = offer
            self._send(node, [FORWARD_REPLY, 0, 0, ROUTES, [self._token, offer]])
