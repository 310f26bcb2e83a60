"""The connections of a `MixedLoop` to Flo and to etcd.

For both, a get has succeeded if its answer is at least as long as the value.
"""

from collections import defaultdict, deque
from struct import Struct

from bench.load.frames import NAMESPACE, key_of
from bench.load.ycsb import Step
from bench.peers import http2
from bench.peers.call_link import GrpcConnection, GrpcMethod
from bench.peers.closed_loop import BenchConnection
from bench.peers.mixed_loop import Call, EncodedRequest, MixedLoop
from bench.peers.protobuf import put_request, range_request
from flo.wire.connection import encode_request
from flo.wire.frames import HEADER_BYTES
from flo.wire.messages.core import CallContext, KvGet, KvPut
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of

ETCD_METHODS: dict[Step, bytes] = {
    "get": b"/etcdserverpb.KV/Range",
    "put": b"/etcdserverpb.KV/Put",
}

_CONTEXT = CallContext(deadline_ms=60_000)
"""With a context, as Flo's client sends one, a get need not wait for the answers before it."""
_ID_AT, _ID_END = 8, 16
_answer_header = Struct("<4xI8s5xB").unpack_from
"""Length, request id and status."""


def flo_request(links: list[int], value: bytes, step: Step, number: int) -> EncodedRequest:
    """`links` has the connection for each partition. Only equal requests share an id."""
    key = key_of(number)
    body = KvGet(NAMESPACE, key) if step == "get" else KvPut(NAMESPACE, key, value)
    request_id = 2 * number + 1 + (step == "put")
    frame = encode_request(1, request_id, OP_OF_REQUEST[type(body)], body, _CONTEXT)
    return EncodedRequest(links[partition_of(NAMESPACE, key, len(links))], step, frame)


def etcd_request(links: int, value: bytes, step: Step, number: int) -> EncodedRequest:
    key = key_of(number)
    body = range_request(key) if step == "get" else put_request(key, value)
    return EncodedRequest(number % links, step, http2.message(body))


class FloMixedConnection(BenchConnection):
    def __init__(self, loop: MixedLoop, value_bytes: int) -> None:
        super().__init__(loop.sample)
        self._loop = loop
        self._value_bytes = value_bytes
        self._calls: defaultdict[bytes, deque[Call]] = defaultdict(deque)
        loop.links.append(self)

    def greet(self) -> None:
        self.welcome()

    def send(self, calls: list[Call]) -> None:
        for call in calls:
            self._calls[call.request.data[_ID_AT:_ID_END]].append(call)
        self.transport.write(b"".join([call.request.data for call in calls]))

    def take(self, data: bytes) -> None:
        ended: list[tuple[Call, bool]] = []
        at, size = 0, len(data)
        while size - at >= HEADER_BYTES:
            length, request_id, status = _answer_header(data, at)
            if at + HEADER_BYTES + length > size:
                break
            at += HEADER_BYTES + length
            equal = self._calls[request_id]
            call = equal.popleft()
            if not equal:
                del self._calls[request_id]
            is_whole = call.request.step == "put" or length >= self._value_bytes
            ended.append((call, not status and is_whole))
        self.rest = data[at:]
        self._loop.answered(ended)


class EtcdMixedConnection(GrpcConnection):
    def __init__(self, loop: MixedLoop, value_bytes: int) -> None:
        super().__init__(loop.sample, iter(()), GrpcMethod(ETCD_METHODS["get"]))
        self._loop = loop
        self._answer_bytes = {"get": value_bytes, "put": 1}
        self._paths = http2.MethodHeaders(b"localhost")
        self._calls: dict[int, Call] = {}
        self._ended: list[tuple[Call, bool]] = []
        loop.links.append(self)

    def send(self, calls: list[Call]) -> None:
        parts: list[bytes] = []
        for call in calls:
            headers = self._paths.block(ETCD_METHODS[call.request.step])
            self._calls[self._start_call(headers, call.request.data, call.begun, parts)] = call
        self._write(parts)

    def begin(self, count: int) -> None:
        """`take` calls it after this many calls have ended."""
        ended, self._ended = self._ended, []
        self._loop.answered(ended)

    def _end(self, stream: int) -> None:
        del self._begun[stream]
        self._unsent.pop(stream, None)
        call = self._calls.pop(stream)
        is_whole = self._answered.pop(stream, 0) >= self._answer_bytes[call.request.step]
        self._ended.append((call, is_whole))
