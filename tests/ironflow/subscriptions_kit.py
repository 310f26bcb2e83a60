"""A WebSocket that speaks as JavaScript's `SubscriptionClient` does."""

import asyncio
import json
from contextlib import contextmanager

from websockets.sync.client import connect

from flo.wire.messages.engine import SystemKeysRead
from flo.wire.messages.engine_terms import ANNOUNCE
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.stores_kit import with_flo


class Line:
    def __init__(self, socket):
        self.socket = socket

    def send(self, kind, **fields):
        self.socket.send(json.dumps({"type": kind, **fields}))

    def next(self):
        return json.loads(self.socket.recv(TIMEOUT_S))

    def ask(self, pattern, **options):
        self.send("subscribe", subscription={"pattern": pattern, "options": options})
        frame = self.next()
        assert frame["type"] == "subscription_result", frame
        (result,) = frame["results"]
        assert result["pattern"] == pattern
        return result

    def subscribe(self, pattern, **options):
        result = self.ask(pattern, **options)
        assert result["status"] == "ok", result
        return result["subscriptionId"]

    def events(self, count):
        frames = [self.next() for _ in range(count)]
        assert {each["type"] for each in frames} <= {"event"}, frames
        return frames

    def data(self, count):
        return [each["data"] for each in self.events(count)]

    def ack(self, event, kind="ack", **fields):
        self.send("ack", eventId=event["eventId"], ackType=kind, **fields)


@contextmanager
def line_to(url, env, query=""):
    address = f"ws{url.removeprefix('http')}/ws?env={env}{query}"
    with connect(address, proxy=None, open_timeout=TIMEOUT_S, max_queue=None) as socket:
        yield Line(socket)


def frames_of(http, method, request):
    """The messages of a streaming call in JSON, as JavaScript's SDKs make it."""
    body, kind = json.dumps(request).encode(), {"content-type": "application/connect+json"}
    path = f"/ironflow.v1.{method}"
    with http.stream("POST", path, content=len(body).to_bytes(5) + body, headers=kind) as answer:
        assert answer.status_code == 200, answer.read()
        data = b""
        for part in answer.iter_bytes():
            data += part
            while len(data) >= (end := 5 + int.from_bytes(data[1:5])):
                yield json.loads(data[5:end])
                data = data[end:]


def announced(endpoint, env):
    """The value of the key in each partition."""

    async def read(flo):
        gateway = flo.runs._gateway
        asked = [gateway.ask(SystemKeysRead(env.encode(), n, ANNOUNCE), n) for n in range(4)]
        return [page.rows[0].value if page.rows else None for page in await asyncio.gather(*asked)]

    return with_flo(endpoint, env, read)
