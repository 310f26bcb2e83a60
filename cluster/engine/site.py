"""What an engine needs to know of its node."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.clock import Clock
    from cluster.config import NodeConfig
    from cluster.doors.runner import RequestRunner
    from cluster.engine.api_port import ApiPort


class Site:
    def __init__(
        self,
        config: "NodeConfig",
        router: "RequestRunner",
        clock: "Clock",
        client_port: int,
        api: "ApiPort",
    ) -> None:
        self.config = config
        self.router = router
        self.clock = clock
        self.client_port = client_port
        self.api = api
        self.worker = f"engine-{config.node_id}"
        """The name that runs show as their holder."""
