"""How the load generator connects to a node: plainly, or with TLS and a key."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from ssl import SSLContext, SSLError
from typing import TypeVar

from flo._rpc.endpoints import Endpoint
from flo._util.happy_eyeballs import create_connection, stays_on_machine
from flo.wire.connection import ClientConnection
from flo.wire.errors import ProtocolError
from flo.wire.messages.access import Auth
from flo.wire.status import Refusal

_P = TypeVar("_P", bound=asyncio.Protocol)


@dataclass(frozen=True)
class ConnectOptions:
    """The default fits the nodes that benches start."""

    tls: SSLContext | None = None
    key: str | None = field(default=None, repr=False)
    must_stay: bool = False
    """Whether the key must not leave this machine."""
    timeout_s: float | None = None

    async def connect(self, make: Callable[[], _P], address: tuple[str, int]) -> _P:
        """The protocol of a new connection, whose key is accepted. Raises OSError."""
        try:
            return await self._connect(make, address)
        except (TimeoutError, SSLError) as error:
            why = str(error) or "no answer"
            raise ConnectionError(f"cannot connect to {Endpoint(*address)}: {why}") from error

    async def _connect(self, make: Callable[[], _P], address: tuple[str, int]) -> _P:
        async with asyncio.timeout(self.timeout_s):
            if self.key is None:
                return (await create_connection(make, *address, self.tls))[1]
            transport, greeting = await create_connection(_AuthResponseReader, *address, self.tls)
            try:
                if self.must_stay and not stays_on_machine(transport):
                    raise ConnectionError(
                        "sending the cluster's secret to another machine requires TLS"
                    )
                transport.write(greeting.codec.request(Auth(self.key.encode()))[1])
                problem = await greeting.problem
                if problem is not None:
                    raise ConnectionError(problem)
            except BaseException:
                transport.abort()
                raise
        protocol = make()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        return protocol


PLAIN = ConnectOptions()


class _AuthResponseReader(asyncio.Protocol):
    """Reads the response to a key."""

    def __init__(self) -> None:
        self.codec = ClientConnection()
        self.problem: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()

    def data_received(self, data: bytes) -> None:
        try:
            for _, result in self.codec.receive(data):
                self._end(result.message if isinstance(result, Refusal) else None)
        except ProtocolError as error:
            self._end(str(error))

    def connection_lost(self, exc: Exception | None) -> None:
        self._end("the node closed the connection")

    def _end(self, problem: str | None) -> None:
        if not self.problem.done():
            self.problem.set_result(problem)
