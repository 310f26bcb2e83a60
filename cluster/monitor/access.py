"""Watches how open a node is, and its certificate, for findings."""

from ipaddress import collapse_addresses
from typing import TYPE_CHECKING, Any

from cluster.control.topology import CONTROL
from cluster.findings.cluster_view import CONTROL_LED, CONTROL_UNLED
from cluster.partition.status import ReplicaStatus
from cluster.peers.secret import has_legacy_key, has_legacy_secret

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.findings.cluster_view import NodeHealth
    from cluster.gate.grants import TrustedNetwork
    from cluster.monitor.sources import MonitoredComponents


class SecurityMonitor:
    def __init__(self, sources: "MonitoredComponents") -> None:
        self._sources = sources
        self._everybody = every_address(sources.config.trusted_networks)
        self._legacy_secret = has_legacy_secret(sources.config.secret)
        self._legacy_key = has_legacy_key(sources.config.encryption_key)

    def look(self, vitals: "NodeHealth") -> "NodeHealth":
        sources, config = self._sources, self._sources.config
        gate = sources.parts.router.admission.gate
        # A node that is behind may not know yet that there are keys.
        needs_none = not gate.is_closed and not gate.is_behind
        network = self._everybody if gate.is_closed else ""
        is_open = (needs_none or network != "") and not config.is_open
        address = sources.gateway.outer_address if is_open else ""
        access = sources.parts.access
        vitals = vitals._replace(
            lacks_keys=access is not None and access.is_outdated,
            open_address=address,
            open_network=network if address else "",
            keys_in_clear=config.access == "required" and config.tls is None,
            legacy_secret=self._legacy_secret,
            legacy_key=self._legacy_key,
        )
        certificates = sources.certificates
        if certificates is None:
            return vitals
        return vitals._replace(
            certificate_ends_ms=certificates.ends_ms,
            certificate_left_s=(certificates.ends_ms - sources.clock.wall_ms()) // 1000,
            certificate_problem=certificates.problem,
        )


def with_control(sources: "MonitoredComponents", vitals: "NodeHealth") -> "NodeHealth":
    """`vitals` with the state of this node's replica of the control partition."""
    control, state = sources.parts.groups.get(CONTROL), ""
    if control is not None and control.serves:
        is_led = control.group.is_leader or sources.network.connected(control.group.leader)
        state = CONTROL_LED if is_led else CONTROL_UNLED
    entry = None if control is None else control.stop_cause.entry
    return vitals._replace(
        control=state,
        control_failed_at=-1 if entry is None else entry,
        learns_keys=sources.parts.members.learns_control,
        control_stopped=control is not None
        and control.is_stopped
        and control.status is not ReplicaStatus.INSTALLING,
    )


def every_address(trusted: "Sequence[TrustedNetwork]") -> str:
    """The network of all addresses of IPv4 or IPv6 if these cover it, also in parts; else empty."""
    for version in (4, 6):
        networks: list[Any] = [each.network for each in trusted if each.network.version == version]
        for whole in collapse_addresses(networks):
            if whole.prefixlen == 0:
                return str(whole)
    return ""
