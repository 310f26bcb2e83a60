"""A waiting client of each kind. It calls `got` for all that it receives, and connects again when
its connection ends."""

import asyncio
import json
import time
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count
from typing import NamedTuple

import httpx
import redis.asyncio
from ironflow.worker import Worker, function
from ironflow.worker._streaming import StreamingWorker
from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from flo import App, Context, FloClient
from flo.wire.messages.stream import StreamRead
from flo.wire.subscriptions import Subscribe
from tests.client_port.kit import Reply, frame_of

HOST = "127.0.0.1"
BROKEN = (OSError, httpx.TransportError, WebSocketException, redis.RedisError)


class Place(NamedTuple):
    port: int
    api_port: int
    """Both of a load balancer that checks new connections only."""
    nodes: list[int]
    """The client ports, first that of the node which is cut off."""

    @property
    def endpoints(self):
        return ",".join(f"{HOST}:{port}" for port in self.nodes)


def web(port):
    return httpx.AsyncClient(base_url=f"http://{HOST}:{port}", timeout=90, trust_env=False)


@asynccontextmanager
async def master(at):
    async with AsyncExitStack() as stack:
        sentinel = redis.asyncio.Sentinel([(HOST, port) for port in at.nodes])
        for each in sentinel.sentinels:
            stack.push_async_callback(each.aclose)
        yield await stack.enter_async_context(sentinel.master_for("mymaster", socket_timeout=None))


async def redis_pop(at, got):
    async with master(at) as client:
        while await client.brpop("jobs", 0):
            got()


async def redis_subscriber(at, got):
    async with master(at) as client, client.pubsub() as channel:
        await channel.subscribe("news")
        async for message in channel.listen():
            if message["type"] == "message":
                got()


async def redis_writer(at, got):
    async with master(at) as client:
        while await client.set("written", 1):
            got()
            await asyncio.sleep(0.1)


async def event_stream(at, got):
    async with web(at.port) as http, http.stream("GET", "/v1/streams/s/follow") as response:
        async for line in response.aiter_lines():
            if line.startswith("data:"):
                got()


async def http_long_poll(at, got):
    async with web(at.port) as http:
        while True:
            response = await http.post("/v1/queues/http/dequeue?wait=60s")
            if response.is_success and response.json()["messages"]:
                got()


async def http_writer(at, got):
    async with web(at.port) as http:
        while True:
            if (await http.put("/v1/kv/written", content=b"1")).is_success:
                got()
            await asyncio.sleep(0.1)


async def websocket(at, got):
    async with connect(
        f"ws://{HOST}:{at.port}/ws", subprotocols=["flo-proto"], proxy=None
    ) as socket:
        await socket.send(frame_of(1, Subscribe(7, StreamRead(b"default", b"s", tail=True))))
        async for frame in socket:
            if Reply.of(frame).id == 7:
                got()


async def ironflow_websocket(at, got):
    async with connect(f"ws://{HOST}:{at.api_port}/ws", proxy=None) as socket:
        await socket.send(
            json.dumps({"type": "subscribe", "subscription": {"pattern": "events:>"}})
        )
        async for frame in socket:
            if json.loads(frame)["type"] == "event":
                got()


async def ironflow_stream(at, got):
    body = json.dumps({"pattern": "events:>"}).encode()
    path, framed = "/ironflow.v1.PubSubService/Subscribe", len(body).to_bytes(5) + body
    headers = {"content-type": "application/connect+json"}
    async with (
        web(at.api_port) as http,
        http.stream("POST", path, content=framed, headers=headers) as response,
    ):
        async for chunk in response.aiter_bytes():
            if b"events:tick" in chunk:
                got()


async def _ironflow_worker(kind, at, got):
    @function(id=kind.__name__, triggers=[{"event": "tick"}])
    async def handle(_ctx):
        got()

    await kind(functions=[handle], server_url=f"http://{HOST}:{at.api_port}").start()


async def ironflow_polling_worker(at, got):
    await _ironflow_worker(Worker, at, got)


async def ironflow_streaming_worker(at, got):
    await _ironflow_worker(StreamingWorker, at, got)


async def _each(at, got, items_of):
    async with FloClient(at.endpoints) as client:
        async for _ in items_of(client):
            got()


async def flo_watch(at, got):
    await _each(at, got, lambda client: client.kv.watch("watched"))


async def flo_subscription(at, got):
    await _each(at, got, lambda client: client.subscribe("tick"))


async def flo_follow(at, got):
    await _each(at, got, lambda client: client.stream.follow("s"))


async def flo_consuming_queue(at, got):
    await _each(at, got, lambda client: client.queue.consume("consumed"))


async def flo_worker(at, got):
    app = App(edition=2)

    @app.function(name="work")
    async def work(_ctx: Context) -> None:
        got()

    async with FloClient(at.endpoints) as client:
        await client.new_worker(app).start()


CLIENTS = (
    *(redis_pop, redis_subscriber, redis_writer),
    *(event_stream, http_long_poll, http_writer, websocket),
    *(ironflow_websocket, ironflow_stream, ironflow_polling_worker, ironflow_streaming_worker),
    *(flo_watch, flo_subscription, flo_follow, flo_consuming_queue, flo_worker),
)


async def keep_running(client, at, received):
    def got():
        received.setdefault(client.__name__, []).append(time.monotonic())

    while True:
        with suppress(*BROKEN):
            await client(at, got)
        await asyncio.sleep(0.1)


async def produce(port, api_port):
    """Something for each client, a few times a second."""
    async with web(port) as http, web(api_port) as api, redis.asyncio.Redis(port=port) as client:
        for number in count():
            await asyncio.gather(
                client.lpush("jobs", number),
                client.publish("news", number),
                http.post("/v1/streams/s/records", content=b"r"),
                http.put("/v1/kv/watched", content=b"%d" % number),
                http.post("/v1/actions/work/invoke", content=b"null"),
                api.post("/ironflow.v1.IronflowService/Emit", json={"event": "tick"}),
                *(
                    http.post(f"/v1/queues/{name}/messages", content=b"m")
                    for name in ("http", "official", "consumed")
                ),
                return_exceptions=True,
            )
            await asyncio.sleep(0.25)
