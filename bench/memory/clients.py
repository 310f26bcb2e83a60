"""A blocking call in each protocol, on a connection of its own. Each returns "" or its error."""

import socket
import time
from contextlib import closing
from http.client import HTTPConnection

from websockets.sync.client import connect
from websockets.typing import Subprotocol

from cluster.protocols.websocket.handshake import SUBPROTOCOL
from flo.wire.client import encode_request
from flo.wire.messages.core import Body
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Status

HOST = "127.0.0.1"
TIMEOUT_S = 300
_READ_BYTES = 1 << 20
_STATUS_AT = 21


def command(*words: bytes) -> bytes:
    return b"".join([b"*%d\r\n" % len(words), *[b"$%d\r\n%b\r\n" % (len(w), w) for w in words]])


def resp(port: int, database: int, commands: bytes, pause_s: float = 0.0) -> str:
    """With `pause_s` it reads late. Replies are not parsed, so no value may begin with a minus."""
    with socket.create_connection((HOST, port), TIMEOUT_S) as link:
        for data in (b"SELECT %d\r\n" % database, commands, b"QUIT\r\n"):
            link.sendall(data)
        time.sleep(pause_s)
        tail = b""
        while data := link.recv(_READ_BYTES):
            tail = (tail + data[-1024:])[-1024:]
    if not tail.endswith(b"\r\n+OK\r\n"):
        return "disconnected"
    return tail.partition(b"\r\n-")[2].partition(b"\r\n")[0].decode()


def subscribe_and_publish(port: int, publish: bytes, pause_s: float) -> str:
    """Its subscriber reads nothing, and stays for `pause_s`."""
    with socket.create_connection((HOST, port), TIMEOUT_S) as subscriber:
        subscriber.sendall(b"SUBSCRIBE channel\r\n")
        subscriber.recv(_READ_BYTES)
        error = resp(port, 0, publish)
        time.sleep(pause_s)
    return error


def frame(body: Body) -> bytes:
    return encode_request(1, 1, OP_OF_REQUEST[type(body)], body)


def flo(port: int, request: bytes) -> str:
    with socket.create_connection((HOST, port), TIMEOUT_S) as link, link.makefile("rb") as answer:
        link.sendall(request)
        link.shutdown(socket.SHUT_WR)
        return _error_in(answer.read())


def websocket(port: int, request: bytes) -> str:
    protocols = [Subprotocol(SUBPROTOCOL.decode())]
    link = socket.create_connection((HOST, port), TIMEOUT_S)
    with connect(f"ws://{HOST}:{port}", sock=link, subprotocols=protocols, max_size=None) as peer:
        peer.send(request)
        return _error_in(peer.recv(TIMEOUT_S, decode=False))


def http(port: int, method: str, path: str, body: bytes | None = None) -> str:
    with closing(HTTPConnection(HOST, port, timeout=TIMEOUT_S)) as link:
        link.request(method, path, body, {"Content-Type": "application/json"})
        answer = link.getresponse()
        text = answer.read()
    return "" if answer.status < 300 else f"{answer.status} {text[:200].decode(errors='replace')}"


def _error_in(answer: bytes) -> str:
    if not answer:
        return "disconnected"
    return Status(answer[_STATUS_AT]).name if answer[_STATUS_AT] else ""
