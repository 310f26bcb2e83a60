"""Reads what this node knows of the last backup, for findings."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.sources import MonitoredComponents


def with_last_cut(sources: "MonitoredComponents", vitals: "NodeHealth") -> "NodeHealth":
    at_ms, every_ms = sources.parts.backups.last_cut
    if not at_ms:
        return vitals
    age_s = max(0, sources.clock.wall_ms() - at_ms) // 1000
    return vitals._replace(last_cut_ms=at_ms, backup_every_ms=every_ms, last_cut_age_s=age_s)
