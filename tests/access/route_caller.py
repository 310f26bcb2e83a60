"""Calls routes by their names in a route table, expects success, and records which were called."""

import asyncio
import json
import socket
from contextlib import contextmanager
from urllib.parse import quote

from h2.connection import H2Connection
from h2.events import DataReceived
from websockets.asyncio.client import connect

from cluster.engine.ironflow.http.connect import frame
from tests.access.kit import PATIENCE_S

STREAMING = {"content-type": "application/connect+json"}


class RouteCaller:
    """A route is "GET /path/{part}" or "Service/Method". `parts` has the values for paths."""

    def __init__(self, http, tls):
        self.http, self._tls = http, tls
        self.parts = {}
        self.called = set()

    def __call__(self, route, body=None, /, **query):
        content = {"content" if isinstance(body, str) else "json": body}
        answer = self.http.request(*self._target(route), params=query, **content)
        assert answer.is_success, (route, answer.status_code, answer.text)
        is_json = answer.content and "json" in answer.headers.get("content-type", "")
        return answer.json() if is_json else answer.text

    def service(self, name, /, **common):
        return lambda method, /, **fields: self(f"{name}Service/{method}", common | fields)

    def first_event(self, route, **query):
        """Of a stream of server-sent events."""
        with self.http.stream(*self._target(route), params=query) as answer:
            assert answer.is_success, (route, answer.read())
            return next(each for each in answer.iter_lines() if each.startswith("data:"))

    @contextmanager
    def stream(self, route, **fields):
        """Yields the first message of a Connect method that streams, and keeps the call open."""
        content = frame(json.dumps(fields).encode())
        with self.http.stream(*self._target(route), content=content, headers=STREAMING) as answer:
            pieces = answer.iter_bytes()
            yield _first_message(pieces)

    def first_message(self, route, **fields):
        with self.stream(route, **fields) as message:
            return message

    def first_duplex_message(self, route, **fields):
        """Of a Connect method that streams both ways, which needs HTTP/2."""
        url, (method, path), h2 = self.http.base_url, self._target(route), H2Connection()
        head = {":method": method, ":path": path, ":scheme": "https", ":authority": url.host}
        head |= STREAMING | {"authorization": self.http.headers["authorization"]}
        h2.initiate_connection()
        h2.send_headers(1, list(head.items()))
        h2.send_data(1, frame(json.dumps(fields).encode()))
        with (
            socket.create_connection((url.host, url.port), PATIENCE_S) as plain,
            self._tls.wrap_socket(plain, server_hostname=url.host) as secure,
        ):
            secure.sendall(h2.data_to_send())
            events = (each for data in iter(secure.recv, b"") for each in h2.receive_data(data))
            return _first_message(each.data for each in events if isinstance(each, DataReceived))

    def first_frame(self, route, *, send=None, then=None):
        """Of a WebSocket. `then` is called once it is open."""
        url = self.http.base_url.copy_with(scheme="wss", path=self._target(route)[1])
        headers = {"authorization": self.http.headers["authorization"]}

        async def receive():
            async with connect(
                str(url), ssl=self._tls, additional_headers=headers, proxy=None
            ) as ws:
                await (ws.send(send) if then is None else asyncio.to_thread(then))
                return await ws.recv()

        return asyncio.run(asyncio.wait_for(receive(), PATIENCE_S))

    def _target(self, route):
        self.called.add(route)
        method, path = route.split() if " " in route else ("POST", f"/ironflow.v1.{route}")
        parts = {name: quote(str(value), safe="") for name, value in self.parts.items()}
        return method, path.replace("*}", "}").format(**parts)


def _first_message(pieces):
    data = b""
    while len(data) < (end := 5 + int.from_bytes(data[1:5])):
        data += next(pieces)
        assert data[:1] in b"\0", f"the stream ended without a message: {data}"
    return json.loads(data[5:end])
