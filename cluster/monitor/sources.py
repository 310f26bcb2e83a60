"""The parts of a node that its monitor looks at."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.assembly.core import NodeAssembly
    from cluster.config.certificates import Certificates
    from cluster.config.node import NodeConfig
    from cluster.control.devices import NodeStorage
    from cluster.control.topology import Topology
    from cluster.peers.network import PeerNetwork
    from cluster.protocols.gateway import Gateway
    from cluster.protocols.resp.in_flight import InFlightRequests
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.clock import Clock


class MonitoredComponents:
    """The monitor sets only what `describe` tells others, and who rests for `leadership`."""

    def __init__(
        self,
        config: "NodeConfig",
        *,
        topology: "Topology",
        data: "NodeStorage",
        parts: "NodeAssembly",
        gateway: "Gateway",
        in_flight: "InFlightRequests",
        network: "PeerNetwork",
        reports: "PeerStatusReports",
        clock: "Clock",
        certificates: "Certificates | None" = None,
    ) -> None:
        self.config = config
        self.topology = topology
        self.data = data
        self.parts = parts
        self.gateway = gateway
        self.in_flight = in_flight
        self.network = network
        self.reports = reports
        self.clock = clock
        self.certificates = certificates
