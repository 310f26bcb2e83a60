"""Flows whose consumers speak other protocols than Flo's client, and continue at the next node when
theirs stops. `nodes` are the addresses of the client ports, or of Ironflow's API."""

import asyncio
import json
from contextlib import suppress
from functools import partial
from itertools import cycle

from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from flo import UnavailableError
from flo.wire.client import ClientConnection
from flo.wire.messages.queue import QueueDequeue
from tests.access.wires import resp, wire
from tests.client_port.kit import raw
from tests.support.flows import beside

_GONE = (OSError, EOFError, WebSocketException)
_JSON = {"Content-Type": "application/json"}
REDIS_TAKES = {
    "blpop": ("RPUSH blpop {0}", "BLPOP blpop 0", lambda reply: reply[1]),
    "blmove": ("RPUSH blmove {0}", "BLMOVE blmove moved LEFT LEFT 0", lambda reply: reply),
    "bzpopmin": ("ZADD bzpopmin {0} {0}", "BZPOPMIN bzpopmin 0", lambda reply: reply[1]),
    "xreadgroup": (
        "XADD log * n {0}",
        "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS log >",
        lambda reply: reply[0][1][0][1][1],
    ),
}
"""How a value is added, taken, and found in the reply."""
CREATE_GROUP = "XGROUP CREATE log g 0 MKSTREAM"


async def _at_any(nodes, work):
    """Returns the first result that is not None."""
    for node in cycle(nodes):
        with suppress(*_GONE):
            if (result := await work(node)) is not None:
                return result
        await asyncio.sleep(0.01)
    raise AssertionError("there is no node")


def _dequeue(flow):
    return QueueDequeue(b"default", flow.name.encode(), 1, 30_000, 3_600_000)


async def _take_by_tcp(flow, node):
    async with wire(node) as connection:
        while True:
            for each in getattr(await connection.ask(_dequeue(flow)), "messages", ()):
                flow.note(each.payload)


async def _take_by_websocket(flow, node):
    codec = ClientConnection()
    async with connect(f"ws://{node}", subprotocols=["flo-proto"], proxy=None) as connection:
        while True:
            await connection.send(codec.request(_dequeue(flow))[1])
            ((_, answer),) = codec.receive(await connection.recv())
            for each in getattr(answer, "messages", ()):
                flow.note(each.payload)


async def _take_by_http(flow, node):
    async with raw(node) as connection:
        while True:
            answer = await connection.ask(
                f"POST /v1/queues/{flow.name}/dequeue?wait=30s&visibility=1h"
            )
            for each in answer.json()["messages"] if answer.status == 200 else ():
                flow.note(each["payload"])


QUEUE_TAKES = {"tcp": _take_by_tcp, "websocket": _take_by_websocket, "http": _take_by_http}


async def through_protocol(client, nodes, flow):
    consuming = _at_any(nodes, partial(QUEUE_TAKES[flow.name], flow))
    await beside(consuming, flow.produce(partial(client.queue.enqueue, flow.name)))


async def through_redis(nodes, flow):
    add, take, value_of = REDIS_TAKES[flow.name]

    async def consume(node):
        async with resp(node) as redis:
            await redis(CREATE_GROUP)
            while not isinstance(reply := (await redis(take))[0], str):
                flow.note(value_of(reply))

    async def produce(node):
        async def put(data):
            if isinstance(reply := (await redis(add.format(int(data))))[0], str):
                raise UnavailableError(reply)

        async with resp(node) as redis:
            await flow.produce(put)

    await beside(_at_any(nodes, consume), _at_any(nodes[::-1], produce))


async def send_json(node, line, **body):
    """Returns the response, or None if the node cannot serve."""
    async with raw(node) as connection:
        answer = await connection.ask(line, json.dumps(body).encode(), _JSON)
    return answer if answer.status < 500 else None


async def through_ironflow(nodes, flow):
    service, worker = "POST /ironflow.v1.IronflowService", "/api/v1/workers/poller"

    async def send(line, **body):
        await _at_any(nodes, partial(send_json, line=line, **body))

    async def consume(node):
        async with raw(node) as connection:
            while True:
                await send(f"POST {worker}/register", function_ids=["f"])
                line = f"GET {worker}/jobs?available=10&wait=20"
                while (answer := await connection.ask(line)).status == 200:
                    await asyncio.gather(*map(complete, answer.json()["jobs"]))

    async def complete(job):
        flow.note(job["event"]["data"]["n"])
        fence = {name: job[name] for name in ("execution_seq", "lease_token")}
        await send(f"PUT {worker}/jobs/{job['job_id']}", status="completed", **fence)

    async def put(data):
        await send(f"{service}/Trigger", event="go", data={"n": int(data)})

    await send(f"{service}/RegisterFunction", id="f", triggers=[{"event": "go"}])
    await beside(_at_any(nodes, consume), flow.produce(put))
