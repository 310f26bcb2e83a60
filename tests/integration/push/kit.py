"""Web servers for endpoints, in the test's event loop."""

import asyncio
import socket
from contextlib import asynccontextmanager

import uvicorn
from starlette.requests import Request

from tests.support.waiting import until

KEY = "the signing key"


class Port:
    """A port of the loopback that is the test's own. It refuses connections until it is served."""

    def __init__(self):
        self.socket = socket.socket()
        self.socket.bind(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.socket.getsockname()[1]}"

    @asynccontextmanager
    async def serving(self, application, **options):
        options = {"lifespan": "off", "ws": "none", "log_config": None, **options}
        config = uvicorn.Config(application, interface="asgi3", timeout_keep_alive=600, **options)
        config.load()
        server = uvicorn.Server(config)
        server.lifespan = config.lifespan_class(config)
        # Not `serve`, which handles signals and polls.
        await server.startup([self.socket])
        try:
            yield self.url
        finally:
            state = server.server_state
            for each in (*server.servers, *[one.transport for one in state.connections]):
                each.close()
            for task in state.tasks:
                task.cancel()
            await asyncio.gather(*state.tasks, return_exceptions=True)
            for connection in list(state.connections):
                connection.transport.abort()
            await until(lambda: not state.connections)
            await server.lifespan.shutdown()


def answering(handle):
    """An ASGI application of a function from a request to a response."""

    async def application(scope, receive, send):
        response = await handle(Request(scope, receive))
        await response(scope, receive, send)

    return application
