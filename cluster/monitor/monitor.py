"""What a node tells load balancers, Prometheus and the console about itself."""

from typing import TYPE_CHECKING, TypedDict

from cluster.findings import listed

if TYPE_CHECKING:
    from cluster.monitor.sources import Sources

_HAND_OVER_S = 2.0


class Sample(TypedDict):
    """The requests to all nodes during one interval, which ends at `at_ms`."""

    at_ms: int
    requests_per_s: float
    failures_per_s: float
    p50_ms: float | None
    p99_ms: float | None


class Monitor:
    """Call `tick` with every tick of the node."""

    def __init__(self, sources: "Sources") -> None:
        self._sources = sources
        self.is_stopping = False

    def tick(self, late_s: float) -> None:
        """`late_s`: by how much this tick is late."""

    def issues(self) -> list[str]:
        """Why the node is not ready, a sentence each."""
        if self.is_stopping or self._sources.gateway.is_stopping:
            return ["this node is stopping"]
        partitions = self._sources.parts.partitions
        numbers = sorted(
            n for n, each in partitions.items() if each.broken or not each.group.leader
        )
        return [f"{listed('partition', numbers)}: no leader"] if numbers else []

    async def metrics(self, accept: str) -> tuple[bytes, str]:
        """The body and content type of a scrape with this Accept header."""
        lines = ["# HELP flo_raft_term The term of a replica.", "# TYPE flo_raft_term gauge"]
        for number, each in self._sources.parts.partitions.items():
            lines.append(f'flo_raft_term{{partition="{number}"}} {each.group.term}')
        return "\n".join([*lines, ""]).encode(), "text/plain; version=0.0.4; charset=utf-8"

    def rates(self) -> list[Sample]:
        """The last hour, oldest first."""
        return []

    async def hand_over(self) -> list[int]:
        """Gives this node's leaderships to other nodes; returns the partitions that it still
        leads."""
        parts = self._sources.parts
        await parts.leadership.hand_over_all(_HAND_OVER_S)
        return sorted(n for n, each in parts.partitions.items() if each.group.is_leader)
