"""Faults of the links between nodes, and of those between clients and nodes."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from bench.chaos.cluster import ChaosCluster
from bench.chaos.proofs import FaultHadNoEffect, until, within
from bench.chaos.proxy import LinkDelay, LinkDirection, ProxyLink
from bench.harness.cluster_view import replicas_of

_CLIENTS_S = 2.0
"""How long a fault waits for a client of the loads, before it makes a call itself."""
_CALL_S = 0.5

Way = tuple[int, int]
"""Sender and receiver."""


@dataclass
class CutLinks:
    """Ways between nodes let nothing through, without a word."""

    ways: Sequence[Way]
    silenced: Sequence[int] = ()
    majority: bool = True
    _before: dict[Way, tuple[int, int]] = field(default_factory=dict[Way, tuple[int, int]])

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced or self.ways[0]

    async def inject(self, cluster: ChaosCluster) -> None:
        for each in self.ways:
            way = cluster.network.way(*each)
            way.cut()
            self._before[each] = (way.passed, way.held)

    async def heal(self, cluster: ChaosCluster) -> None:
        for one, other in {(min(way), max(way)) for way in self.ways}:
            await until(
                f"nodes {one} and {other} send traffic on the blocked link",
                partial(self._has_held, cluster, {one, other}),
            )
        for sender, receiver in self.ways:
            way = cluster.network.way(sender, receiver)
            if way.passed != self._before[sender, receiver][0]:
                raise FaultHadNoEffect(
                    f"traffic from node {sender} reached node {receiver} although the link was "
                    "blocked"
                )
            way.heal()

    def _has_held(self, cluster: ChaosCluster, pair: set[int]) -> bool:
        """On one way of a pair: who hears nothing need not begin to talk. Nor does anybody where
        another fault has stopped or removed a node."""
        return not all(map(cluster.talks, pair)) or any(
            cluster.network.way(*way).has_held_more_than(self._before[way][1])
            for way in self.ways
            if set(way) == pair
        )


class IsolateNode(CutLinks):
    """Cuts a node off from all others, also from one that has joined since it was drawn."""

    def __init__(self, node: int, *, hears: bool = False, is_heard: bool = False) -> None:
        super().__init__([], [node])
        self._hears, self._is_heard = hears, is_heard

    async def inject(self, cluster: ChaosCluster) -> None:
        node = self.silenced[0]
        out = [(node, other) for other in cluster.nodes if other != node]
        back = [(other, node) for _, other in out]
        self.ways = ([] if self._is_heard else out) + ([] if self._hears else back)
        await super().inject(cluster)


@dataclass
class SlowLinks:
    """The ways between these nodes and all others are slow."""

    busy: Sequence[int]
    slowness: LinkDelay
    silenced: Sequence[int] = ()
    majority: bool = True
    _before: dict[Way, int] = field(default_factory=dict[Way, int])

    async def inject(self, cluster: ChaosCluster) -> None:
        for pair, way in cluster.network.ways.items():
            if not set(pair).isdisjoint(self.busy):
                way.slowness = self.slowness
                self._before[pair] = way.delayed

    async def heal(self, cluster: ChaosCluster) -> None:
        await until("traffic on the link is delayed", partial(self._has_delayed, cluster))
        for pair in self._before:
            cluster.network.way(*pair).slowness = None

    def _has_delayed(self, cluster: ChaosCluster) -> bool:
        """Or another fault has left no two nodes that talk."""
        used = [pair for pair in self._before if all(map(cluster.talks, pair))]
        return not used or any(
            cluster.network.way(*pair).delayed > self._before[pair] for pair in used
        )


@dataclass
class RefusePeers:
    """The connections of a node to the others end, and new ones are rejected."""

    silenced: Sequence[int]
    majority: bool = True
    _before: int = 0

    @property
    def busy(self) -> Sequence[int]:
        return self.silenced

    async def inject(self, cluster: ChaosCluster) -> None:
        links = cluster.network.links_of(self.silenced[0])
        for link in links:
            link.refuse()
        self._before = sum(link.refused for link in links)

    async def heal(self, cluster: ChaosCluster) -> None:
        links = cluster.network.links_of(self.silenced[0])
        await until(
            f"node {self.silenced[0]} or a peer tries to connect",
            lambda: sum(link.refused for link in links) > self._before,
        )
        for link in links:
            link.accept()


@dataclass
class RefuseClients:
    """The connections of clients to a node end, and new ones are rejected."""

    busy: Sequence[int]
    silenced: Sequence[int] = ()
    majority: bool = True
    _before: int = 0

    async def inject(self, cluster: ChaosCluster) -> None:
        link = cluster.network.client_links[self.busy[0]]
        link.refuse()
        self._before = link.refused

    async def heal(self, cluster: ChaosCluster) -> None:
        link = cluster.network.client_links[self.busy[0]]
        what = f"a client connection to node {self.busy[0]} is refused"
        await _until_called(what, link, lambda: link.refused > self._before)
        link.accept()


@dataclass
class CutClients:
    """What clients send to a node, or what it answers them, is lost."""

    busy: Sequence[int]
    answers: bool
    silenced: Sequence[int] = ()
    majority: bool = True
    _before: tuple[int, int] = (0, 0)

    async def inject(self, cluster: ChaosCluster) -> None:
        way = self._way(cluster)
        way.cut()
        self._before = (way.passed, way.held)

    async def heal(self, cluster: ChaosCluster) -> None:
        node, way = self.busy[0], self._way(cluster)
        passed, held = self._before
        await _until_called(
            f"clients and node {node} send traffic on the blocked link",
            cluster.network.client_links[node],
            partial(way.has_held_more_than, held),
        )
        if way.passed != passed:
            raise FaultHadNoEffect(
                f"traffic passed between clients and node {node} although the link was blocked"
            )
        way.heal()

    def _way(self, cluster: ChaosCluster) -> LinkDirection:
        link = cluster.network.client_links[self.busy[0]]
        return link.backward if self.answers else link.forward


async def _until_called(what: str, link: ProxyLink, has_happened: Callable[[], bool]) -> None:
    """Clients have no reason to call a node that has ceased to lead."""
    if not await within(_CLIENTS_S, has_happened):
        with suppress(OSError):
            await asyncio.to_thread(replicas_of, link.port, _CALL_S)
        await until(what, has_happened)
