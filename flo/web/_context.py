"""What all requests of one application share."""

from collections.abc import Callable

from flo.client import FloClient
from flo.web._answers import ProblemError
from flo.web._node import HostNode

_VIEWS_MAX = 256


class AppContext:
    def __init__(
        self,
        client: FloClient,
        node: HostNode | None,
        describe: Callable[[], bytes],
        body_bytes_max: int,
    ) -> None:
        self.client = client
        self.node = node
        self.describe = describe
        """Returns the OpenAPI document."""
        self.body_bytes_max = body_bytes_max
        self.is_open = False
        self._has_opened = False
        self._views: dict[str, FloClient] = {}

    async def open(self) -> None:
        """Opens the client unless its owner has. Raises FloError."""
        if self.client._origin._link is None:
            await self.client.connect()
            self._has_opened = True
        self.is_open = True

    async def close(self) -> None:
        """Closes the client if `open` has opened it."""
        has_opened, self._has_opened, self.is_open = self._has_opened, False, False
        if has_opened:
            await self.client.close()

    def view(self, namespace: str) -> FloClient:
        found = self._views.get(namespace)
        if found is None:
            if len(self._views) == _VIEWS_MAX:
                self._views.clear()
            found = self._views[namespace] = self.client.with_namespace(namespace)
        return found

    def host(self) -> HostNode:
        if self.node is None:
            raise ProblemError(
                501,
                "no_node",
                "this route is available only on a node: send the request to a node's client port",
            )
        return self.node
