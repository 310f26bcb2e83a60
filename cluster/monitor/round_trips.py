"""Watches the round trip to other nodes, for findings."""

from math import inf
from typing import TYPE_CHECKING, Final

from cluster.findings.nodes import DISTANT_MS

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.raft.timing import LatencyTracker

LASTING_S: Final = 60.0
"""A busy moment makes no finding."""


class PeerLatencyMonitor:
    def __init__(self, timing: "LatencyTracker") -> None:
        self._timing = timing
        self._since = inf

    def look(self, now: float, vitals: "NodeHealth") -> "NodeHealth":
        timing = self._timing
        round_trip_ms = round(timing.round_trip_s * 1000)
        self._since = min(self._since, now) if round_trip_ms > DISTANT_MS else inf
        if now < self._since + LASTING_S:
            return vitals._replace(distant=(), round_trip_ms=0)
        distant = tuple(timing.farther_than(DISTANT_MS / 1000))
        return vitals._replace(distant=distant, round_trip_ms=round_trip_ms)
