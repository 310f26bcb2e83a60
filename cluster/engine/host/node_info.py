"""What an engine needs to know of its node."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ssl import SSLContext

    from cluster.config.node import NodeConfig
    from cluster.engine.host.api_port import ApiPort
    from cluster.protocols.gateway import Gateway
    from cluster.services.access import ApiKeySync
    from cluster.util.clock import Clock


class NodeInfo:
    def __init__(
        self,
        config: "NodeConfig",
        gateway: "Gateway",
        clock: "Clock",
        api: "ApiPort",
        *,
        access: "ApiKeySync",
        tls: "SSLContext | None",
    ) -> None:
        self.config = config
        self.gateway = gateway
        self.router = gateway.router
        self.clock = clock
        self.api = api
        self.access = access
        self.tls = tls
        self.worker = f"engine-{config.node_id}"
        """The name that runs show as their holder."""
        self.folder = config.data_dir.absolute() / "engine"
        """For files that the engine can build again, so no backup has them."""
