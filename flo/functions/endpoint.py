"""The endpoint of an app: an ASGI application to which the engine posts tasks."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import copy
from traceback import format_exc
from typing import TYPE_CHECKING, Any

from flo._util.asgi import Message, Receive, Send
from flo.exceptions import FloError, ValidationError
from flo.functions._store.endpoints import check_url
from flo.functions.app import App, Function
from flo.functions.worker import check_app, new_worker_id

if TYPE_CHECKING:
    from flo.client import FloClient
    from flo.functions._runtime.definitions.ownership import FunctionOwnership
    from flo.functions._runtime.push.push_handler import PushRoute


class FunctionEndpoint:
    """An ASGI application that serves the functions of an app, from `client.new_endpoint`.

    It opens its client if that is not open.

    Example:
        endpoint = client.new_endpoint(app, url="http://localhost:8000", signing_key="change me")
        print(callable(endpoint))  # True
    """

    def __init__(
        self, client: "FloClient", app: App, url: str, signing_key: str | None, unsigned: bool
    ) -> None:
        check_app(app)
        if app.projections:
            raise ValidationError(
                f"the app has the projection {next(iter(app.projections))!r}, which needs a worker:"
                " put it into an app of its own, for `flo worker`"
            )
        check_url(url)
        if not (signing_key is None if unsigned else signing_key and isinstance(signing_key, str)):
            raise ValidationError(
                "pass either signing_key=, the value that `flo secret set IRONFLOW_SIGNING_KEY` "
                "has stored, or unsigned=True to serve calls from anyone"
            )
        self._client = client
        self._app = app
        self._url = url
        self._signing_key = signing_key
        self._route: PushRoute | None = None
        self._has_opened = False
        self._id = new_worker_id().encode()

    async def announce(self) -> None:
        """Registers the app's functions, triggers and schedules in the cluster, with this URL.

        The cluster then posts their tasks to the URL, until a worker with these functions starts.
        Higher versions and other apps take precedence as in `FunctionWorker.announce`.

        Example:
            idle = App("idle", edition=2)
            idle.function(name="nothing")(lambda: None)
            await client.new_endpoint(idle, url="http://localhost:8000", unsigned=True).announce()
        """
        await self._announce()

    @asynccontextmanager
    async def lifespan(self, _application: object = None) -> AsyncIterator[None]:
        """Registers the functions on entry, and on exit closes what the endpoint has opened.

        Meanwhile the endpoint is listed as a worker, and so owns its function definitions. The
        app's own lifespan is entered first and exited last.

        An ASGI server that serves the endpoint directly calls this itself. Pass it as the lifespan
        of a framework that mounts the endpoint as a route.

        Example:
            idle = App("idle", edition=2)
            idle.function(name="nothing")(lambda: None)
            endpoint = client.new_endpoint(idle, url="http://localhost:8000", unsigned=True)
            async with endpoint.lifespan():
                pass  # as in FastAPI(lifespan=endpoint.lifespan)
        """
        from flo.functions._runtime.push.endpoint_presence import present
        from flo.functions._runtime.user_code import lifespan

        try:
            await self._open()
            async with lifespan.entered(self._app._lifespan) as state:
                self._routed().set_state(state)
                ownership = await self._announce()
                gateway, blocks = self._client.runs._gateway, self._routed().blocks
                async with present(gateway, self._id, self._app, ownership, blocks):
                    yield
        finally:
            route, self._route = self._route, None
            if route is not None:
                route.close()
            if self._has_opened:
                self._has_opened = False
                await self._client._origin.close()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._live(receive, send)
        elif scope["type"] == "http":
            await self._routed().answer(scope, receive, send)
        else:
            await send({"type": "websocket.close"})

    def _routed(self) -> "PushRoute":
        if self._route is None:
            # Imported late: most programs only start runs.
            from flo.functions._runtime.push.push_handler import PushRoute

            gateway = self._client.runs._gateway
            self._route = PushRoute(gateway, self._app, self._signing_key, self._open)
        return self._route

    async def _announce(self) -> "FunctionOwnership":
        from flo.functions._runtime.definitions.ownership import FunctionOwnership
        from flo.functions._runtime.worker.blocked import BlockedRuns, unblock_untried

        await self._open()
        gateway, functions = self._client.runs._gateway, list(self._app.functions.values())
        ownership = FunctionOwnership(gateway, map(_as_pushed, functions), self._id, self._url)
        await ownership.announce_all()
        await unblock_untried(gateway, functions, BlockedRuns())
        return ownership

    async def _open(self) -> None:
        client = self._client._origin
        self._has_opened |= client._link is None or client._link.gone
        await client.connect()

    async def _live(self, receive: Receive, send: Send) -> None:
        await receive()
        phase = "startup"
        try:
            async with self.lifespan():
                await send({"type": "lifespan.startup.complete"})
                phase = "shutdown"
                await receive()
        except FloError as error:
            message = f"the functions were not registered: {error}"
            await send({"type": "lifespan.startup.failed", "message": message})
        except Exception:  # A server would take it for a lack of lifespans, and go on.
            await send({"type": f"lifespan.{phase}.failed", "message": format_exc()})
        else:
            await send({"type": "lifespan.shutdown.complete"})


def _as_pushed(function: Function[Any, Any]) -> Function[Any, Any]:
    """Its definition tells a later worker that there is an endpoint to withdraw."""
    pushed = copy(function)
    pushed._about = function._about.removesuffix(b"}") + b', "endpoint": true}'
    return pushed
