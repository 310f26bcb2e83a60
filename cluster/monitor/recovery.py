"""Follows a member that has started without its data, for the processes that open its directory."""

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from cluster.monitor.readiness import ReplicaReadiness
    from cluster.monitor.sources import MonitoredComponents

_CONTACT_S: Final = 3.0
"""Running peers connect within this time, since they redial at least every second."""


class Recovery(NamedTuple):
    """Why a member lacks its data, and whether waiting for it can help."""

    problem: str
    is_advancing: bool


class RecoveryMonitor:
    def __init__(
        self, sources: "MonitoredComponents", readiness: "ReplicaReadiness", *, lacks_replicas: bool
    ) -> None:
        self._sources = sources
        self._readiness = readiness
        self._contact_at: float | None = None
        data = sources.data
        # An empty founder learns only from its peers whether it founds a cluster or has lost data.
        self._began_empty = data.is_new if data.directory.is_founder else lacks_replicas

    def current(self) -> Recovery | None:
        """None if the member has started with its data, founds a cluster, or has become ready."""
        if not self._began_empty or self._readiness.was_ready or not self._readiness.unready():
            return None
        sources, now = self._sources, self._sources.clock.monotonic()
        peers = sources.topology.peer_addresses()
        is_linked = any(sources.network.connected(node) for node in peers)
        if sources.data.directory.is_founder and (is_linked or not peers):
            return None
        if is_linked or sources.reports.refused_by or self._contact_at is None:
            self._contact_at = now
        if is_linked:
            return Recovery("it is copying its replicas from its peers", True)
        if sources.reports.refused_by:
            return Recovery("its peers have not accepted it yet", True)
        return Recovery("no peer is reachable", now < self._contact_at + _CONTACT_S)
