"""Flo's own protocol at `plain_listen`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.handler import DirectReply, ReceivedRequest
from cluster.protocols.wrong_port import not_flo
from flo.wire.messages.core import PartitionRow, PartitionTable, PartitionTableRequest
from flo.wire.messages.node import NodeList, NodeListRequest, NodeRow

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.operation import Answer
    from cluster.protocols.connection import ClientIdentity
    from cluster.protocols.handler import ProtocolHandler
    from flo.wire.status import Refusal

_WITH_ADDRESSES: Final = (PartitionTableRequest, NodeListRequest)


class _AddressHidingEncoder:
    """Encodes a partition table or a list of nodes without the addresses, at which they speak TLS.
    At an empty address a client stays with the nodes that it was given."""

    __slots__ = ("_encode",)

    def __init__(self, encode: Callable[[Answer], bytes]) -> None:
        self._encode = encode

    def encode(self, answer: Answer) -> bytes:
        if isinstance(answer, NodeList):
            nodes = [NodeRow(row.node_id, "", row.is_draining) for row in answer.nodes]
            return self._encode(NodeList(answer.node_id, tuple(nodes)))
        if not isinstance(answer, PartitionTable):
            return self._encode(answer)
        rows = [
            PartitionRow(None if row.leader is None else "", ("",) * len(row.replicas))
            for row in answer.partitions
        ]
        return self._encode(PartitionTable(answer.table_version, tuple(rows)))


class PlaintextPortHandler:
    """Implements `ProtocolHandler`."""

    __slots__ = ("_flo", "_is_new")

    def __init__(self, flo: ProtocolHandler) -> None:
        self._flo = flo
        self._is_new = True

    @property
    def buffered_bytes(self) -> int:
        return self._flo.buffered_bytes

    def receive(self, data: bytes) -> list[ReceivedRequest | DirectReply]:
        if self._is_new and data:
            self._is_new = False
            refusal = not_flo(data)
            if refusal:
                return [DirectReply(refusal, "")]
        items = self._flo.receive(data)
        for item in items:
            if isinstance(item, ReceivedRequest) and type(item.body) in _WITH_ADDRESSES:
                item.encode = _AddressHidingEncoder(item.encode).encode
        return items

    def refuse(self, refusal: Refusal) -> bytes:
        return self._flo.refuse(refusal)

    def introduce(self) -> ClientIdentity:
        return self._flo.introduce()
