"""The addresses at which a backup asks: those that the user gave, and those proven to be alike.

From here, the address that a node tells may lead nowhere, or to another cluster. That one has the
same id if it has the same settings, so the proof is that the address knows the entry of a new
restore point.
"""

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from flo._rpc.caller import RpcCaller
from flo._rpc.endpoints import Endpoint, parse_endpoint
from flo.exceptions import FloError, NotFoundError, ServerError
from flo.wire.messages.backup import (
    RECORD_HEAD,
    BackupBody,
    LogRead,
    NodeAddress,
    RestorePointEntry,
)

_PROOF_MS = 1000
_PROOF_AGAIN_S = 60.0


class NodeAddresses:
    def __init__(self, caller: RpcCaller, given: Iterable[Endpoint]) -> None:
        self._caller = caller
        self._usable = list(given)
        """The one that has failed last is at the end."""
        self._of_node: dict[int, Endpoint] = {}
        self._tried_at: dict[int, float] = {}

    async def call(self, body: BackupBody, node: int, timeout_ms: float) -> Any:  # noqa: ANN401
        """One attempt, at the node's own address if possible; node 0 is any. Raises FloError."""
        endpoint = self._of_node.get(node) or self._usable[0]
        try:
            return await self._caller.call_node(endpoint, body, timeout_ms=timeout_ms)
        except NotFoundError:
            raise
        except FloError as error:
            self._usable.remove(endpoint)
            self._usable.append(endpoint)
            if not isinstance(error, ServerError):
                self._of_node.pop(node, None)
            raise

    async def prove(self, nodes: Iterable[NodeAddress], mark: RestorePointEntry) -> None:
        """Tries the addresses that are not in use, each at most once a minute."""
        now = time.monotonic()
        due = [
            each
            for each in nodes
            if each.node not in self._of_node
            and now >= self._tried_at.get(each.node, -_PROOF_AGAIN_S) + _PROOF_AGAIN_S
        ]
        self._tried_at |= {each.node: now for each in due}
        await asyncio.gather(*(self._prove(each, mark) for each in due))

    async def _prove(self, told: NodeAddress, mark: RestorePointEntry) -> None:
        request = LogRead(mark.node, mark.partition, mark.entry, mark.entry)
        with suppress(FloError):
            endpoint = parse_endpoint(told.address.decode())
            if endpoint not in self._usable:
                piece: Any = await self._caller.call_node(endpoint, request, timeout_ms=_PROOF_MS)
                head = RECORD_HEAD.unpack_from(piece.records) if piece.records else ()
                if head[::2] != (mark.term, mark.crc):
                    return
                self._usable.append(endpoint)
            self._of_node[told.node] = endpoint
