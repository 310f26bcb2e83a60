"""How clients get to the cluster, in this process and in those of workers."""

import json
import os
import ssl
from dataclasses import asdict, dataclass, field
from errno import ECONNREFUSED

from flo import FloClient
from flo._rpc.connection import TcpConnector
from flo._rpc.endpoints import Endpoint, parse_endpoints
from flo._rpc.transport import Channel, LostCallback

_VARIABLE = "FLO_CHAOS_REACH"


class SingleNodeConnector(TcpConnector):
    """For a client that reaches one node alone: also one that others have deposed, or left."""

    def __init__(self, endpoint: Endpoint, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(tls=tls)
        self._endpoint = endpoint

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        if endpoint != self._endpoint:
            raise ConnectionRefusedError(
                ECONNREFUSED, "this test client is pinned to a different node"
            )
        return await super().connect(endpoint, on_lost)


@dataclass(frozen=True)
class ClientConnectSettings:
    """Addresses that stay valid while members change, and what a client needs there."""

    endpoints: str
    namespace: str = "default"
    key: str | None = field(default=None, repr=False)
    has_tls: bool = False
    authority_file: str | None = None
    certificate_file: str | None = None
    certificate_key_file: str | None = None

    @property
    def entrances(self) -> tuple[Endpoint, ...]:
        """One for each of the first nodes, in the order of their ids."""
        return parse_endpoints(self.endpoints)

    def tls(self) -> ssl.SSLContext | None:
        if not self.has_tls:
            return None
        context = ssl.create_default_context(cafile=self.authority_file)
        if self.certificate_file is not None:
            context.load_cert_chain(self.certificate_file, self.certificate_key_file, password="")
        return context

    def client(self, timeout_ms: int = 5_000, only: Endpoint | None = None) -> FloClient:
        """Not connected yet. With `only`, it reaches that entrance alone."""
        tls = self.tls()
        return FloClient(
            self.endpoints,
            key=self.key,
            tls=tls if tls is not None and only is None else False,
            namespace=self.namespace,
            timeout_ms=timeout_ms,
            connector=None if only is None else SingleNodeConnector(only, tls),
        )

    def environment(self) -> dict[str, str]:
        """For a process that calls `inherited`; a key must not stand in its arguments."""
        return {**os.environ, _VARIABLE: json.dumps(asdict(self))}

    @classmethod
    def inherited(cls) -> "ClientConnectSettings":
        return cls(**json.loads(os.environ[_VARIABLE]))
