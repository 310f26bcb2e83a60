"""Tells the other nodes the committed configurations that this one knows:

    [CONFIGURATIONS, partition, configuration, partition, configuration, ...]

So every node knows who holds each partition, and a replica learns that it has left its group.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.raft.configuration import Configuration, decode_configuration, encode_configuration
from cluster.raft.messages import MalformedMessageError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.control.devices import PeerTransport
    from cluster.control.topology import Topology
    from cluster.raft.types import NodeId

CONFIGURATIONS: Final = 52


class ConfigurationGossip:
    """Only programs that know configuration entries can be connected once there is one."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        self.network: PeerTransport | None = None
        self._linked: set[NodeId] = set()

    def connected(self, node_id: NodeId) -> None:
        self._linked.add(node_id)
        self._send([node_id], self._topology.configurations)

    def disconnected(self, node_id: NodeId) -> None:
        self._linked.discard(node_id)

    def tell(self, numbers: list[int]) -> None:
        self._send(sorted(self._linked), numbers)

    def hear(self, message: list[object]) -> None:
        """Passes on what is new, as its sender may not reach all. Raises MalformedMessageError."""
        if not len(message) % 2:
            raise MalformedMessageError(
                "malformed configuration message: a partition has no configuration"
            )
        told = [_decode(message[at], message[at + 1]) for at in range(1, len(message), 2)]
        self.tell([at for at, each in told if self._topology.learn_configuration(at, each)])

    def _send(self, nodes: list[NodeId], numbers: Iterable[int]) -> None:
        message: list[object] = [CONFIGURATIONS]
        for number in numbers:
            configuration = self._topology.configurations[number]
            if configuration.entry:
                message += [number, encode_configuration(configuration)]
        if len(message) > 1 and self.network is not None:
            for node in nodes:
                self.network.send(node, message)
            self.network.flush()


def _decode(number: object, data: object) -> tuple[int, Configuration]:
    if not isinstance(number, int) or isinstance(number, bool) or not isinstance(data, bytes):
        raise MalformedMessageError("malformed replica configuration message")
    try:
        return number, decode_configuration(data)
    except ValueError as error:
        raise MalformedMessageError(str(error)) from error
