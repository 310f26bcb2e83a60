"""The cluster that a backup reads: its restore points, and the replicas to ask for each
partition."""

import asyncio
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, cast

from flo._backup.addresses import NodeAddresses
from flo._backup.files import Advance
from flo._rpc.caller import RpcCaller
from flo._rpc.endpoints import Endpoint
from flo.exceptions import (
    ConnectionFailedError,
    FloError,
    NotFoundError,
    OverloadedError,
    RequestTimeoutError,
    ServerError,
    UnavailableError,
    UnexpectedEofError,
)
from flo.retry import RetryPolicy
from flo.wire.messages import backup as wire

_AVOID_S = 60.0
"""How long a node that has failed is asked last."""
_NEXT_REPLICA_S = 0.5
_DIGEST_POLL_S = 0.05
_RETRY = RetryPolicy(max_backoff_ms=500)
_PASSING = (
    ConnectionFailedError,
    OverloadedError,
    RequestTimeoutError,
    UnavailableError,
    UnexpectedEofError,
)


class SourceCluster:
    """Call `refresh` first. Its methods raise FloError, after attempts for `timeout_ms`."""

    plan: wire.BackupSources

    def __init__(self, caller: RpcCaller, given: Iterable[Endpoint], timeout_ms: float) -> None:
        self._addresses = NodeAddresses(caller, given)
        self._timeout_ms = timeout_ms
        self._leaders: dict[int, int] = {}
        self._holders: dict[int, tuple[int, ...]] = {}
        self._reachable: set[int] = set()
        self._avoided: dict[int, float] = {}

    @property
    def cluster_id(self) -> str:
        return self.plan.cluster_id.decode()

    @property
    def directories(self) -> tuple[str, ...]:
        return tuple(f"{node}/{age}/{name.decode()}" for node, age, name in self.plan.directories)

    async def refresh(self) -> None:
        self.plan = await self._call(wire.BackupSourcesRequest())
        self._reachable = {each.node for each in self.plan.nodes}
        for partition, leader, nodes in self.plan.partitions:
            self._holders[partition] = nodes
            self._leaders[partition] = leader or self._leaders.get(partition, 0)

    async def cut(self, *, with_digests: bool) -> tuple[wire.RestorePointEntry, ...]:
        made: wire.RestorePointCreated = await self._call(wire.RestorePointCreate(with_digests))
        await self.refresh()
        self._leaders |= {each.partition: each.node for each in made.marks}
        await self._addresses.prove(self.plan.nodes, made.marks[0])
        return made.marks

    async def digests(
        self, marks: tuple[wire.RestorePointEntry, ...], advance: Advance
    ) -> list[str]:
        """Of the states at a restore point; empty for one that its leader has given up, or lost."""
        found = dict.fromkeys(marks, "")

        async def fetch(node: int) -> None:
            with suppress(FloError):
                for mark in marks:
                    if mark.node == node:
                        found[mark] = await self._digest(mark, advance)

        # All at once, as a leader that is not asked gives up.
        await asyncio.gather(*map(fetch, {each.node for each in marks}))
        return list(found.values())

    async def _digest(self, mark: wire.RestorePointEntry, advance: Advance) -> str:
        request, digest = wire.RestorePointDigestRequest(mark.node, mark.partition, mark.entry), b""
        with suppress(NotFoundError):
            while not (digest := (await self.ask(request)).digest):
                advance(0)
                await asyncio.sleep(_DIGEST_POLL_S)
        return digest.decode()

    async def note(self, at_ms: int, every_ms: int | None) -> None:
        """With None, the cluster continues expecting backups as often as before."""
        every_ms = self.plan.every_ms if every_ms is None else every_ms
        await self._call(wire.BackupCompletedNotice(at_ms, every_ms))

    def replicas(self, partition: int) -> list[int]:
        """The nodes to ask, in order: followers first, and not the same for all partitions."""
        nodes, now = self._holders.get(partition, ()), time.monotonic()

        def rank(node: int) -> tuple[bool, bool, bool, int]:
            has_failed = self._avoided.get(node, 0.0) > now
            is_leader = node == self._leaders[partition]
            turn = (nodes.index(node) + partition) % len(nodes)
            return node not in self._reachable, has_failed, is_leader, turn

        return sorted(nodes, key=rank)

    def in_turn(self, partition: int, last: int = 0) -> Iterator[int]:
        """Like `replicas`, with those to which the partition turns out to have moved meanwhile."""
        tried: list[int] = []
        while left := [node for node in self.replicas(partition) if node not in tried]:
            left.sort(key=lambda node: node == last)
            tried.append(left[0])
            yield left[0]

    async def ask(self, request: wire.AtNode) -> Any:  # noqa: ANN401
        """The response of the node that the request names."""
        try:
            return await self._call(request, request.node)
        except NotFoundError:
            raise
        except FloError:
            self.avoid(request.node)
            raise

    def avoid(self, node: int) -> None:
        self._avoided[node] = time.monotonic() + _AVOID_S

    async def _call(self, body: wire.BackupBody, node: int = 0) -> Any:  # noqa: ANN401
        begun, tries = time.monotonic(), 0
        refusal: FloError | None = None
        while True:
            try:
                return await self._addresses.call(body, node, self._timeout_ms)
            except _PASSING as error:
                # What a node has said tells more than that another one is unreachable.
                refusal = error if isinstance(error, ServerError) else refusal
                waited_s = time.monotonic() - begun
                is_over = waited_s >= self._timeout_ms / 1000
                if is_over or (node and await self._gives_up(cast("wire.AtNode", body), waited_s)):
                    raise refusal or error from None
            tries += 1
            await asyncio.sleep(_RETRY.pause_s(tries))

    async def _gives_up(self, request: wire.AtNode, waited_s: float) -> bool:
        """Whether to leave the node that a request names, as it does not serve it."""
        await self.refresh()
        node, holders = request.node, self._holders.get(request.partition, ())
        if node not in holders:
            return True
        # A node that has lost its disk is a holder until its new copy begins, which may take long.
        is_copy = isinstance(request, wire.SnapshotTake | wire.LogRead)
        if is_copy and waited_s >= _NEXT_REPLICA_S:
            now, others = time.monotonic(), self._reachable.intersection(holders) - {node}
            if any(self._avoided.get(each, 0.0) <= now for each in others):
                return True
        # A node that reaches no other cannot tell who is unreachable: it may have started just now.
        return node not in self._reachable and len(self._reachable) > 1
