"""The Flo server, to run inside your program: nodes, partitions, Raft groups and their storage.

Example:
    import asyncio
    import cluster

    async def main() -> None:
        config = cluster.NodeConfig("data", listen="127.0.0.1:9100")
        async with cluster.Node(config) as node:
            await node.client().kv.put("greeting", b"hello")

    asyncio.run(main())

These names are public; everything else in this package may change at any time.
"""

from typing import TYPE_CHECKING

from cluster import _names  # noqa: F401
from cluster.config.access import TlsConfig
from cluster.config.http import HttpConfig
from cluster.config.node import ConfigError, Limits, NodeConfig
from cluster.errors import NodeFailedError, StartError
from cluster.util.addresses import Address, Member
from flo._lazy import lazy_attributes
from flo._util import system as _system

if TYPE_CHECKING:
    from cluster.embedded import Node
elif _system.IS_POSIX:
    __getattr__, __dir__ = lazy_attributes(__name__, {"cluster.embedded": "Node"})
else:
    # The package itself must load: `flo doctor` and `flo cluster` use its findings.
    def __getattr__(name: str) -> object:
        if name == "Node":
            raise ImportError(_system.NO_SERVER)
        raise AttributeError(f"module 'cluster' has no attribute {name!r}")


__all__ = [
    "Address",
    "ConfigError",
    "HttpConfig",
    "Limits",
    "Member",
    "Node",
    "NodeConfig",
    "NodeFailedError",
    "StartError",
    "TlsConfig",
]
