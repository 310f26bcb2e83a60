"""A connection with many prefix watches of etcd on one gRPC stream, as its clients have them."""

from collections.abc import Callable

from bench.load.window import WindowResult
from bench.peers import http2
from bench.peers.call_link import GrpcConnection, GrpcMethod, _UnsentRequest
from bench.peers.protobuf import watch_request, watch_response

_WATCH = b"/etcdserverpb.Watch/Watch"
_STREAM = 1
_MESSAGE_HEAD_BYTES = 5


class WatchConnection(GrpcConnection):
    """Calls `on_created` for each watch that has begun, and `on_event` for each change."""

    ends_requests = False

    def __init__(self, on_created: Callable[[], None], on_event: Callable[[], None]) -> None:
        super().__init__(WindowResult(), iter(()), GrpcMethod(_WATCH))
        self._on_created, self._on_event = on_created, on_event
        self._messages = b""

    def watch(self, prefixes: list[bytes]) -> None:
        self.transport.write(http2.frame(http2.HEADERS, http2.END_HEADERS, _STREAM, self._headers))
        body = b"".join(http2.message(watch_request(each)) for each in prefixes)
        self._unsent[_STREAM] = _UnsentRequest(body, self._stream_window)
        self._send_more()

    def take(self, data: bytes) -> None:
        frames, self.rest = http2.cut_frames(data)
        for kind, flags, stream, payload in frames:
            if kind == http2.DATA:
                self._take_messages(self._messages + payload)
            elif kind != http2.HEADERS:
                self._take_rare(kind, flags, stream, payload)

    def _take_messages(self, data: bytes) -> None:
        at = 0
        while len(data) - at >= _MESSAGE_HEAD_BYTES:
            start = at + _MESSAGE_HEAD_BYTES
            end = start + http2.number_of(data[at + 1 : start])
            if end > len(data):
                break
            is_created, events = watch_response(data[start:end])
            if is_created:
                self._on_created()
            for _ in range(events):
                self._on_event()
            at = end
        self._messages = data[at:]
