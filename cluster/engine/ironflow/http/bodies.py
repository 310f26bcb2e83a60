"""Reads and inflates the bodies of requests, within limits."""

import zlib
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from cluster.engine.ironflow.calls import ApiError, invalid
from cluster.engine.ironflow.errors import too_large

BODY_BYTES_MAX = 8 << 20
"""As it is sent, and inflated."""
SMALL_BYTES = 16 << 10
"""Such bodies pass beyond the budget, so heartbeats do."""
_BUDGET_BYTES_MIN = 40 << 20
"""More than the longest report of a job."""
_DELIMITERS = b",:[{\n"
"""One of them precedes each value of JSON, and of protobuf's `Struct`."""
_VALUE_BYTES = 16
"""A decoded value takes about as much memory as so many bytes of text with their copies."""
_GZIP = 16 + zlib.MAX_WBITS

Receive = Callable[[], Awaitable[Mapping[str, Any]]]


class ClientDisconnectedError(Exception):
    """The client has hung up."""


class BodyMemoryBudget:
    """For the bodies of all calls in flight: a share of the node's `memory_bytes`."""

    def __init__(self, memory_bytes: int = 2 << 30) -> None:
        self.bytes_max = max(memory_bytes // 16, _BUDGET_BYTES_MIN)
        self.body_bytes_max = max(2 * self.bytes_max, (1 + _VALUE_BYTES) * BODY_BYTES_MAX)
        """Of one body with its values."""
        self.taken = 0


class RequestBody:
    """That of one call. It counts in the budget until `release`."""

    __slots__ = ("_budget", "_has_ended", "_size", "most")

    def __init__(self, budget: BodyMemoryBudget) -> None:
        self._budget = budget
        self._has_ended = False
        self._size = 0
        self.most = BODY_BYTES_MAX

    async def read(self, receive: Receive, headers: Mapping[str, str]) -> bytes:
        """Raises ApiError and ClientDisconnectedError."""
        length = headers.get("content-length", "").lstrip("0")
        if length.isdecimal() and (len(length) > 18 or int(length) > self.most):
            raise _too_long("the body", self.most)
        collected = bytearray()
        while True:
            message = await receive()
            if message["type"] != "http.request":
                raise ClientDisconnectedError
            part: bytes = message.get("body", b"")
            self._has_ended = not message.get("more_body")
            self.hold(len(collected) + len(part), "the body")
            if self._has_ended:
                whole = bytes(collected + part) if collected else part
                return self.inflated(whole, headers.get("content-encoding", ""))
            collected += part

    async def skip(self, receive: Receive) -> None:
        """Drops what has not been read. The server limits the time."""
        self.release()
        while not self._has_ended:
            self._has_ended = not (await receive()).get("more_body")

    def inflated(self, data: bytes, encoding: str) -> bytes:
        """Also counts the values that decoding will create. They may overdraw the budget, which
        then refuses other bodies. Raises ApiError."""
        plain = self._inflate(data, encoding)
        if len(plain) > SMALL_BYTES:
            self.hold(len(plain), "the body")
            more = _VALUE_BYTES * (len(plain) - len(plain.translate(None, _DELIMITERS)))
            if self._size + more > self._budget.body_bytes_max:
                raise too_large(
                    "the body has too many values for the node's memory (memory_bytes_max): send"
                    " less at a time"
                )
            self._budget.taken += more
            self._size += more
        return plain

    def _inflate(self, data: bytes, encoding: str) -> bytes:
        if not data or encoding.lower() in ("", "identity"):
            return data
        if encoding.lower() != "gzip":
            message = f"the encoding {encoding!r:.40} is not supported: use gzip or none"
            raise ApiError("unimplemented", message, status=415)
        inflater = zlib.decompressobj(_GZIP)
        try:
            plain = inflater.decompress(data, self.most + 1)
        except zlib.error as error:
            raise invalid(f"the request body is not valid gzip: {error}") from None
        self.hold(len(plain), "the decompressed body")
        if not inflater.eof or inflater.unused_data:
            raise invalid("the body is not exactly one gzip stream")
        return plain

    def release(self) -> None:
        self._budget.taken -= self._size
        self._size = 0

    def hold(self, size: int, what: str) -> None:
        """Counts it with this size from now on. Raises ApiError."""
        if size > self.most:
            raise _too_long(what, self.most)
        more = size - self._size
        if size > SMALL_BYTES and self._budget.taken + more > self._budget.bytes_max:
            message = "too many large calls are in flight: try again later, or at another node"
            raise ApiError("resource_exhausted", message)
        self._budget.taken += more
        self._size = size


def _too_long(what: str, most: int) -> ApiError:
    return too_large(f"{what} is too long: at most {most} bytes")
