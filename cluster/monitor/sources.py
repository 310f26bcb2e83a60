"""The parts of a node that its monitor looks at."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.assembly import Assembly
    from cluster.certificates import Certificates
    from cluster.clock import Clock
    from cluster.config import NodeConfig
    from cluster.control.topology import Topology
    from cluster.devices import Data
    from cluster.doors.gateway import Gateway
    from cluster.peers.network import PeerNetwork
    from cluster.upkeep.reports import Reports


class Sources:
    """The monitor sets only what `describe` tells others, and who rests for `leadership`."""

    def __init__(
        self,
        config: "NodeConfig",
        *,
        topology: "Topology",
        data: "Data",
        parts: "Assembly",
        gateway: "Gateway",
        network: "PeerNetwork",
        reports: "Reports",
        clock: "Clock",
        certificates: "Certificates | None" = None,
    ) -> None:
        self.config = config
        self.topology = topology
        self.data = data
        self.parts = parts
        self.gateway = gateway
        self.network = network
        self.reports = reports
        self.clock = clock
        self.certificates = certificates
