"""The cluster that a backup reads: its cuts, and the replicas to ask for each partition."""

import asyncio
import time
from typing import Any, cast

from flo._caller import Caller
from flo._endpoints import Endpoint, parse_endpoint
from flo.exceptions import FloError, NotFoundError, ServerError
from flo.wire import backup_messages as wire

_GREETING_MS = 1000
_AVOID_S = 60.0
"""How long a node that has failed is asked last, and an address that has failed is not dialled."""
_DIGEST_POLL_S = 0.05


class Source:
    """Call `refresh` first. Its methods raise FloError."""

    plan: wire.Sources

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._leaders: dict[int, int] = {}
        self._holders: dict[int, tuple[int, ...]] = {}
        self._direct: dict[int, Endpoint] = {}
        self._undialled: dict[int, float] = {}
        self._avoided: dict[int, float] = {}

    @property
    def cluster_id(self) -> str:
        return self.plan.cluster_id.decode()

    async def refresh(self) -> None:
        self.plan = cast("wire.Sources", await self._caller.call(wire.BackupPlan()))
        for partition, leader, nodes in self.plan.partitions:
            self._holders[partition] = nodes
            self._leaders[partition] = leader or self._leaders.get(partition, 0)

    async def cut(self, *, with_digests: bool) -> tuple[wire.Mark, ...]:
        made = cast("wire.CutMade", await self._caller.call(wire.CutMake(with_digests)))
        self._leaders |= {each.partition: each.node for each in made.marks}
        return made.marks

    async def digests(self, marks: tuple[wire.Mark, ...]) -> list[str]:
        """Of the states at a cut; empty for one that its leader has given up, or lost."""
        return [await self._digest(each) for each in marks]

    async def note(self, at_ms: int, every_ms: int | None) -> None:
        """With None, the cluster goes on expecting backups as often as before."""
        every_ms = self.plan.every_ms if every_ms is None else every_ms
        await self._caller.call(wire.BackupNote(at_ms, every_ms))

    def replicas(self, partition: int) -> list[int]:
        """The nodes to ask, in order: followers first, and not the same for all partitions."""
        nodes, now = self._holders.get(partition, ()), time.monotonic()
        reachable = {each.node for each in self.plan.nodes}

        def rank(node: int) -> tuple[bool, bool, int]:
            has_failed = self._avoided.get(node, 0.0) > now
            is_leader = node == self._leaders[partition]
            return has_failed, is_leader, (nodes.index(node) + partition) % len(nodes)

        return sorted(reachable.intersection(nodes), key=rank)

    async def ask(self, request: wire.AtNode) -> Any:  # noqa: ANN401
        """The answer of the node that the request names: directly if that is possible."""
        try:
            return await self._ask(request)
        except NotFoundError:
            raise
        except FloError:
            self.avoid(request.node)
            raise

    def avoid(self, node: int) -> None:
        self._avoided[node] = time.monotonic() + _AVOID_S

    async def _ask(self, request: wire.AtNode) -> object:
        endpoint = self._direct.get(request.node) or await self._dial(request.node)
        if endpoint is not None:
            try:
                return await self._caller.call_node(endpoint, request)
            except ServerError:
                raise
            except FloError:
                self._direct.pop(request.node, None)
                self._undialled[request.node] = time.monotonic() + _AVOID_S
        return await self._caller.call(request)

    async def _dial(self, node: int) -> Endpoint | None:
        """From here, the address that a node tells may lead nowhere, or to another cluster."""
        address = next((each.address for each in self.plan.nodes if each.node == node), b"")
        if not address or self._undialled.get(node, 0.0) > time.monotonic():
            return None
        self._undialled[node] = time.monotonic() + _AVOID_S
        try:
            endpoint = parse_endpoint(address.decode())
            plan = await self._caller.call_node(
                endpoint, wire.BackupPlan(), timeout_ms=_GREETING_MS
            )
        except FloError:
            return None
        if cast("wire.Sources", plan).cluster_id != self.plan.cluster_id:
            return None
        self._direct[node] = endpoint
        return endpoint

    async def _digest(self, mark: wire.Mark) -> str:
        request = wire.CutDigest(mark.node, mark.partition, mark.entry)
        try:
            while not (digest := (await self.ask(request)).digest):  # noqa: ASYNC110
                await asyncio.sleep(_DIGEST_POLL_S)
        except FloError:
            return ""
        return cast("bytes", digest).decode()
