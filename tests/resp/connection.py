"""A RESP client that keeps the bytes of each reply."""

import socket
from collections.abc import Iterable
from typing import BinaryIO, NamedTuple

Command = tuple[bytes, ...]
TIMEOUT_S = 60


class Reply(NamedTuple):
    raw: bytes
    text: bytes = b""
    """The content of a string, a number or an error."""
    items: tuple["Reply", ...] = ()
    """The elements of an array or a set; keys and values of a map in turns."""

    @property
    def kind(self) -> bytes:
        return self.raw[:1]

    @property
    def texts(self) -> list[bytes]:
        return [each.text for each in self.items]


def words(line: str) -> Command:
    return tuple(line.encode().split())


class Connection:
    def __init__(self, port: int, protocol: int = 2) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._socket.makefile("rb")
        if protocol == 3:
            assert self.call("HELLO 3").kind == b"%"

    def close(self) -> None:
        self._input.close()
        self._socket.close()

    def call(self, line: str, *more: bytes) -> Reply:
        self.send([words(line) + more])
        return self.read()

    def send(self, commands: Iterable[Command]) -> None:
        parts = []
        for command in commands:
            parts.append(b"*%d\r\n" % len(command))
            parts += [b"$%d\r\n%b\r\n" % (len(each), each) for each in command]
        self._socket.sendall(b"".join(parts))

    def read(self) -> Reply:
        return read_reply(self._input)


def read_reply(stream: BinaryIO) -> Reply:
    line = stream.readline()
    if not line:
        raise ConnectionError("the server closed the connection")
    kind, text = line[:1], line[1:-2]
    if kind in b"$=" and text != b"-1":
        body = stream.read(int(text) + 2)
        return Reply(line + body, body[:-2])
    if kind in b"*~%>":
        items = tuple(read_reply(stream) for _ in range(int(text) * (2 if kind == b"%" else 1)))
        return Reply(line + b"".join(each.raw for each in items), items=items)
    return Reply(line, text)
