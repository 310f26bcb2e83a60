"""The links of a simulated cluster: messages in flight, and the state that each end assumes."""

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster.peers.packing import array_header, pack_message, unpack_messages
from cluster.routing.messages import FORWARD_KINDS

if TYPE_CHECKING:
    from cluster.raft.types import NodeId
    from tests.simulation.world import World

_FULL_AT = 4
"""A link with this many times its room is closed, as its receiver does not read."""


class Link:
    """One direction between two nodes: first in, first out while connected.

    `up` is the state that the sender assumes. The receiver may notice a change earlier or later.
    """

    def __init__(self) -> None:
        self.up = False
        self.cut = False
        """Messages are lost without the sender noticing."""
        self.slow = False
        """Messages take long."""
        self.stalled = False
        """Messages wait until further notice."""
        self.queue: deque[bytes] = deque()
        self.leftovers: deque[bytes] = deque()
        """Messages in flight when the connection broke; an old socket may still deliver them."""
        self.unsent: list[bytes] = []
        self.writes = 0
        """Number of writes by the sender, each of which is a frame."""

    def leave_over(self) -> None:
        """Messages in flight may arrive late or never.

        The real peer network does less: it closes an old connection before a new one is used. The
        Raft layer tolerates this; forwarding, which numbers its calls, need not.
        """
        self.leftovers.extend(each for each in self.queue if not is_forwarded(each))
        self.queue.clear()


def unpacked(packed: bytes) -> list[object]:
    """Unpacks one message like the peer network."""
    (message,) = unpack_messages(array_header(1) + packed)
    return message


def unpacked_all(packed: Sequence[bytes]) -> list[list[object]]:
    """Unpacks several messages."""
    return unpack_messages(array_header(len(packed)) + b"".join(packed))


def is_forwarded(packed: bytes) -> bool:
    """Whether it is a forwarded call or its response: the kind follows the array header."""
    return packed[1] in FORWARD_KINDS


class NodeNetwork:
    """The peer network from the view of one node."""

    def __init__(self, world: "World", node_id: "NodeId") -> None:
        self._world = world
        self._links: dict[NodeId, Link] = {}
        self._node_id = node_id
        self.find_links()

    def find_links(self) -> None:
        """Call it when a machine has come or gone."""
        self._links = {b: link for (a, b), link in self._world.links.items() if a == self._node_id}

    def connected(self, node_id: "NodeId") -> bool:
        link = self._links.get(node_id)
        return link is not None and link.up

    def has_capacity(self, node_id: "NodeId") -> bool:
        link = self._links.get(node_id)
        if link is None:
            return False
        room = link.up and len(link.queue) + len(link.unsent) < self._world.link_room
        self._world.faults["link without room"] += link.up and not room
        return room

    def send(self, node_id: "NodeId", message: "list[object] | tuple[object, ...]") -> bool:
        return self.send_packed(node_id, pack_message(message))

    def send_large(self, node_id: "NodeId", message: "list[object]", nbytes: int) -> bool:
        return self.send(node_id, message)

    def send_packed(self, node_id: "NodeId", packed: bytes) -> bool:
        self._world.sends(self._node_id, packed)
        link = self._links.get(node_id)
        if link is None or not link.up:
            return False
        if len(link.queue) >= _FULL_AT * self._world.link_room:
            # Like the real one: closes at once, and reports it a little later.
            self._world.faults["link given up"] += 1
            link.up = False
            self._world.later_lost(self._node_id, node_id)
            return False
        link.unsent.append(packed)
        return True

    def flush(self) -> None:
        for link in self._links.values():
            if link.unsent:
                self._put(link, link.unsent)
                link.unsent = []

    def _put(self, link: Link, messages: Sequence[bytes]) -> None:
        if not link.up:
            return
        link.writes += 1
        if link.cut:
            self._world.faults["message lost"] += len(messages)
        else:
            link.queue.extend(messages)
