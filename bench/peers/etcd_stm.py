"""Transactions on etcd, with the requests of its Go client's STM at the level Serializable.

The keys are prefetched in one request. The commit compares their revisions, and if one differs, it
returns the present values, with which the next attempt follows at once.
"""

import asyncio
from collections.abc import Sequence

from bench.load.window import WindowResult
from bench.peers import http2
from bench.peers.call_link import GrpcConnection, GrpcMethod
from bench.peers.closed_loop import LostError
from bench.peers.protobuf import commit_request, ranges_request, txn_response

_TXN = GrpcMethod(b"/etcdserverpb.KV/Txn")
_MESSAGE_HEAD_BYTES = 5


class StmConnection(GrpcConnection):
    """Any number of callers share it."""

    def __init__(self) -> None:
        super().__init__(WindowResult(), iter(()), _TXN)
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._bodies: dict[int, bytes] = {}
        self._queued: list[bytes] = []

    async def add(self, keys: Sequence[bytes], amounts: Sequence[int]) -> int:
        """Adds to the numbers in the keys, in one transaction. Returns its number of attempts."""
        _, found = await self._call(ranges_request(list(keys)))
        attempts, succeeded = 0, False
        while not succeeded:
            attempts += 1
            puts = [
                (key, b"%d" % (int(value or 0) + amount))
                for key, amount, (value, _) in zip(keys, amounts, found, strict=True)
            ]
            succeeded, found = await self._call(commit_request(puts, [each[1] for each in found]))
        return attempts

    async def read(self, keys: Sequence[bytes]) -> list[int]:
        _, found = await self._call(ranges_request(list(keys)))
        return [int(value or 0) for value, _ in found]

    async def _call(self, request: bytes) -> tuple[bool, list[tuple[bytes, int]]]:
        loop = asyncio.get_running_loop()
        answer = self._waiting[self._next_stream + 2 * len(self._queued)] = loop.create_future()
        if not self._queued:
            loop.call_soon(self._send_queued)
        self._queued.append(http2.message(request))
        body = await answer
        if not body:
            raise LostError("etcd refused a transaction")
        return txn_response(body[_MESSAGE_HEAD_BYTES:])

    def _send_queued(self) -> None:
        """The requests of one pass of the event loop share a write, as those of Flo's client."""
        queued, self._queued = self._queued, []
        if not self.transport.is_closing():
            self._requests = iter(queued)
            self.begin(len(queued))

    def _take_data(self, stream: int, payload: bytes) -> None:
        self._bodies[stream] = self._bodies.get(stream, b"") + payload

    def _end(self, stream: int) -> None:
        del self._begun[stream]
        answer = self._waiting.pop(stream)
        body = self._bodies.pop(stream, b"")
        if not answer.done():
            answer.set_result(body)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(LostError(f"etcd closed a connection: {self.error}"))
