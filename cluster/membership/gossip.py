"""What nodes tell each other once a second: the time, and where nodes can be reached.

    [NEWS, unix milliseconds, [[node id, [peer address, ...]], ...], timing]

A node whose address has changed tells the new one to those that it finds. They tell the others.
Releases before 0.13.0 neither send nor read the timing (`cluster/raft/timing.py`).
"""

from typing import TYPE_CHECKING, Final, cast

from cluster.raft.messages import MalformedMessageError
from cluster.util.addresses import Address, AddressError, parse_address

if TYPE_CHECKING:
    from cluster.control.topology import Topology
    from cluster.raft.timing import LatencyTracker
    from cluster.raft.types import NodeId
    from cluster.upkeep.clocks import PeerClocks
    from cluster.util.clock import Clock

NEWS: Final = 48


class PeerGossip:
    def __init__(
        self, topology: "Topology", clocks: "PeerClocks", clock: "Clock", timing: "LatencyTracker"
    ) -> None:
        self._timing = timing
        self._topology = topology
        self._clocks = clocks
        self._clock = clock

    def tell(self) -> list[object]:
        """The message for every peer."""
        topology = self._topology
        known = {**topology.told_addresses, topology.node_id: topology.own_peer_addresses}
        rows = [[node_id, [str(each) for each in known[node_id]]] for node_id in sorted(known)]
        return [
            NEWS,
            self._clock.wall_ms(),
            rows,
            self._timing.encode_report(self._clock.monotonic()),
        ]

    def hear(self, teller: "NodeId", message: list[object]) -> None:
        """Takes the message of a peer. Raises MalformedMessageError."""
        match message:
            case [_, int(wall_ms), list(rows), *_]:
                self._clocks.add_sample(teller, wall_ms)
                for row in cast("list[object]", rows):
                    node_id, addresses = _row(row)
                    self._topology.learn_peer_addresses(node_id, addresses, teller)
                if len(message) > 3:
                    own, now = self._topology.node_id, self._clock.monotonic()
                    self._timing.receive_report(teller, own, message[3], now)
            case _:
                raise MalformedMessageError("malformed membership gossip message")


def _row(row: object) -> "tuple[NodeId, tuple[Address, ...]]":
    match row:
        case [int(node_id), list(texts), *_]:
            try:
                return node_id, tuple(parse_address(str(text)) for text in texts)
            except AddressError as error:
                raise MalformedMessageError(str(error)) from error
        case _:
            raise MalformedMessageError("malformed address in a gossip message")
