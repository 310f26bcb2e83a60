"""Decides from the digests of all ranges which replicas agree, and which one is replaced."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.findings.rows import listed
from flo.wire.messages.comparison import (
    DAMAGED,
    DETAIL_BYTES_MAX,
    DIFFERS,
    INTACT,
    REPAIRING,
    UNCHECKED,
    ReplicaComparisonResult,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from cluster.comparison.ranges import RangeDigest
    from cluster.raft.types import NodeId


class DigestTally:
    """`nodes` hold the replicas; the first one leads."""

    def __init__(self, nodes: Iterable[NodeId], voters: Iterable[NodeId]) -> None:
        self.nodes = list(nodes)
        self._voters = frozenset(voters)
        self.agreeing = list(self.nodes)
        """The replicas whose rows have verified and were equal in all ranges so far."""
        self.releases: dict[NodeId, bytes] = {}
        self._others: dict[NodeId, ReplicaComparisonResult] = {}

    def count(self, digests: Mapping[NodeId, RangeDigest]) -> RangeDigest | None:
        """Takes a range's digest of each agreeing replica. The group with the most voters
        continues; returns its digest, or None if no replica is left."""
        groups: dict[RangeDigest, list[NodeId]] = {}
        for node in self.agreeing:
            digest = digests[node]
            if digest.status == INTACT:
                groups.setdefault(digest, []).append(node)
            else:
                status = digest.status if digest.status in (DAMAGED, REPAIRING) else UNCHECKED
                self._others[node] = ReplicaComparisonResult(node, status, digest.detail)
        best = max(groups, key=lambda each: self._votes(groups[each]), default=None)
        self.agreeing = [] if best is None else groups.pop(best)
        for nodes in groups.values():
            self._others |= {node: _differs(node, self.agreeing) for node in nodes}
        return best

    def having(self, *statuses: bytes) -> list[NodeId]:
        found = {node for node, each in self._others.items() if each.status in statuses}
        return [node for node in self.nodes if node in found]

    def to_replace(self, *, may_interrupt: bool) -> NodeId:
        """After the last range: the replica that is replaced now, or 0. With `may_interrupt`, even
        if the partition has no majority meanwhile."""
        if self.having(REPAIRING):
            return 0
        if len(self.nodes) == 1:  # Its own snapshot and log may be intact.
            return max(self.having(DAMAGED), default=0)
        running = {*self.agreeing, *self.having(DIFFERS, DAMAGED)}
        for node in self.having(DIFFERS) + self.having(DAMAGED):
            if not self._obstacle(node) and (may_interrupt or self._is_majority(running - {node})):
                return node
        return 0

    def results(self, replaced: NodeId = 0) -> tuple[ReplicaComparisonResult, ...]:
        return tuple([self._result(node, replaced) for node in sorted(self.nodes)])

    def _result(self, node: NodeId, replaced: NodeId) -> ReplicaComparisonResult:
        result = self._others.get(node)
        if result is None:
            if not self._is_undecided:
                return ReplicaComparisonResult(node, INTACT)
            result = _differs(node, self.having(DIFFERS))
        if node == replaced:
            return result._replace(status=REPAIRING)
        if result.status in (DIFFERS, DAMAGED) and (obstacle := self._obstacle(node)):
            ending = b"; not replaced, since " + obstacle
            return result._replace(detail=result.detail[: DETAIL_BYTES_MAX - len(ending)] + ending)
        return result

    def fault_of(self, node: NodeId) -> ReplicaComparisonResult:
        return self._others.get(node, ReplicaComparisonResult(node, INTACT))

    def _obstacle(self, node: NodeId) -> bytes:
        """A checksum proves damage; a difference needs a majority."""
        if self._is_undecided:
            return b"no majority of replicas has the same data"
        if not self.agreeing:
            return b"no intact replica responds"
        releases = {self.releases.get(each) for each in (node, *self.agreeing)}
        if len(releases) > 1 and node in self.having(DIFFERS):
            return b"the nodes run different releases"
        return b""

    @property
    def _is_undecided(self) -> bool:
        return bool(self.having(DIFFERS)) and not self._is_majority(self.agreeing)

    def _is_majority(self, nodes: Iterable[NodeId]) -> bool:
        return 2 * self._votes(nodes) > len(self._voters)

    def _votes(self, nodes: Iterable[NodeId]) -> int:
        return len(self._voters.intersection(nodes))


def _differs(node: NodeId, others: list[NodeId]) -> ReplicaComparisonResult:
    detail = f"its rows differ from those of {listed('node', sorted(others))}"
    return ReplicaComparisonResult(node, DIFFERS, detail.encode())
