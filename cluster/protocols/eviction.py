"""Disconnects the clients of an isolated node, so that they come back at another one."""

import logging
from typing import TYPE_CHECKING, Final

from cluster.protocols.resp.eviction import evict_clients

if TYPE_CHECKING:
    from cluster.protocols.gateway import Gateway
    from cluster.protocols.resp.client import RespServerState
    from cluster.routing.isolation import Isolation

logger = logging.getLogger("flo.gateway")

_EVERY_S: Final = 0.25


class ClientEviction:
    """Call `tick` with every tick of the node."""

    def __init__(self, isolation: "Isolation", gateway: "Gateway", resp: "RespServerState") -> None:
        self._isolation = isolation
        self._gateway = gateway
        self._resp = resp
        self._next_at = 0.0
        self._has_logged = False

    def tick(self, now: float) -> None:
        isolation = self._isolation
        isolation.tick(now)
        if isolation.outage is None:
            self._has_logged = False
        elif now >= self._next_at:
            if not self._has_logged:
                self._has_logged = True
                logger.warning(
                    "this node cannot reach a majority of the cluster: it disconnects clients "
                    "that need one, so that they try another node"
                )
            has_more = evict_clients(self._resp, isolation)
            self._gateway.evict(isolation, now)
            self._next_at = now if has_more else now + _EVERY_S
