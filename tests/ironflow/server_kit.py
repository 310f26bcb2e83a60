"""The server with handlers of its own and no node."""

import asyncio
import logging
import socket
from contextlib import asynccontextmanager
from types import SimpleNamespace

import httpx
from websockets.asyncio.client import connect

from cluster.engine.host.auth import GateAuthenticator
from cluster.engine.ironflow import server
from cluster.engine.ironflow.calls import (
    RestReply,
    RestRoute,
    ServerStream,
    UnaryRpc,
    WatchRoute,
    not_found,
)
from cluster.engine.ironflow.http import app, probes
from cluster.gate.gate import AccessGate
from cluster.gate.grants import ApiKey, ApiKeyTable
from flo import exceptions
from flo._util.api_keys import digest_of

PATIENCE_S = 60
SYNC = "/ironflow.v1.IronflowService/TriggerSync"
SUBSCRIBE = "/ironflow.v1.PubSubService/Subscribe"
SHOP = "https://shop.example"


class Door:
    """Each of its handlers does what the word in its request says."""

    def __init__(self):
        self.gate = AccessGate()
        self.waiting = 0
        self.error = not_found("no such thing")
        self.routes = [
            *probes.ROUTES,
            RestRoute("POST", "/echo/{word}/{rest*}", self.echo),
            RestRoute("GET", "/do/{word}", self.echo),
            UnaryRpc("IronflowService/TriggerSync", self.sync),
            ServerStream("PubSubService/Subscribe", lambda _, asked: self.items(asked["pattern"])),
            WatchRoute("/watch/{word}", self.watch),
        ]

    async def do(self, word):
        if word == "fail":
            raise self.error
        if word == "wait":
            self.waiting += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.waiting -= 1

    async def echo(self, call):
        await self.do(call.path["word"])
        seen = {"in": call.environment_id, "bytes": len(call.body), **call.path, **call.query}
        return RestReply(seen, 201, (("etag", "1"),))

    async def sync(self, call, request):
        await self.do(request.get("event"))
        return {"results": [{"status": "failed", "output": request.get("data")}]}

    async def items(self, word):
        yield {"topic": "first"}
        await self.do(word)
        while word == "flood":
            yield {"topic": "x" * 2**20}
        yield {"topic": "last"}

    async def watch(self, call):
        await self.do(call.query.get("before"))
        return self.items(call.path["word"])

    async def ask(self, body, slot):
        if slot:
            raise exceptions.UnavailableError("no leader")

    def gateway(self, namespace):
        return SimpleNamespace(namespace=namespace, partition_count=2, ask=self.ask, now_ms=int)

    @asynccontextmanager
    async def raw(self, data):
        reader, writer = await asyncio.open_connection(*self.address)
        try:
            writer.write(data)
            async with asyncio.timeout(PATIENCE_S):
                yield reader
        finally:
            writer.transport.abort()

    def socket(self, path, **options):
        url = self.url.replace("http", "ws") + path
        return connect(url, proxy=None, open_timeout=PATIENCE_S, **options)


@asynccontextmanager
async def opened(door, caplog, tls=None):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        door.address = listener.getsockname()
        door.url = "http://{}:{}".format(*door.address)
        door.api = app.Api(
            door.routes, door.gateway, GateAuthenticator(door.gate, tls), [SHOP], ["flo.example"]
        )
        door.server = server.Server(door.api, listener)
        door.serving = asyncio.create_task(door.server.run())
        options = {"timeout": PATIENCE_S, "trust_env": False, "verify": False}
        async with httpx.AsyncClient(base_url=door.url, **options) as door.http:
            try:
                yield door
            finally:
                door.serving.cancel()
                await asyncio.wait([door.serving])
    assert door.serving.cancelled()
    logged = [each for each in caplog.get_records("call") if each.levelno >= logging.WARNING]
    assert [each.message for each in logged if each.name.startswith(("flo.engine.", "uvi"))] == []


def keys(right, scope=b""):
    return ApiKeyTable(1, True, (ApiKey("k", digest_of(b"k"), right, scope),))
