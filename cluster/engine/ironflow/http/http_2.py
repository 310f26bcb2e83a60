"""HTTP/2 for the same application: each stream is one ASGI call. `h2` keeps the protocol."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, cast

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings
from uvicorn.server import ServerState

from cluster.engine.ironflow import errors, values
from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.http.app import Api
from cluster.engine.ironflow.http.connections import (
    BODY_S,
    HEAD_BYTES_MAX,
    HEAD_S,
    IDLE_S,
    STALL_S,
    long_head,
    too_slow,
)
from cluster.engine.ironflow.http.frames import FrameCounter, FrameLimitError, go_away

ALPN = ("http/1.1", "h2")
"""In this order only a client that insists gets HTTP/2. The client port, which lacks it, may have
the same TLS context."""
STREAMS_MAX = 128
WINDOW_BYTES = 256 << 10
"""What a client may send of one call before its handler reads it."""
_TURN_BYTES = 32 << 10
"""What a connection parses before the others have their turn."""
_UNSENT_BYTES_MAX = 4 << 20
"""Answers wait for the socket far below this; only replies to control frames do not."""
_LAST_WORDS_S = 0.25
_TABLE_BYTES_MAX = 4_096
"""Of the headers that answers have had, however many the client offers to keep."""

Pairs = Iterable[tuple[bytes, bytes]]


class _BoundedH2Connection(H2Connection):
    MAX_CLOSED_STREAMS = 8 * STREAMS_MAX


class _Stream:
    def __init__(self, number: int) -> None:
        self.number = number
        self.task: asyncio.Task[None] | None = None
        self.unread = bytearray()
        self.has_request_ended = False
        self.arrived = asyncio.Event()
        self.is_head = False
        self.has_answer_begun = False
        self.unsent = bytearray()
        self.has_answer_ended = False
        self.sent = asyncio.Event()
        self.looks = 0
        """Since the request began, and then since the client last took some of the response."""


class Http2Connection(asyncio.Protocol):
    """Call `look` once a second."""

    transport: asyncio.Transport

    def __init__(self, api: Api, state: ServerState) -> None:
        self._api = api
        self._state = state
        self._loop = asyncio.get_running_loop()
        self._h2 = _BoundedH2Connection(H2Configuration(client_side=False))
        self._counter = FrameCounter()
        self._streams: dict[int, _Stream] = {}
        self._writers: dict[int, _Stream] = {}
        """Those with something to send, in the order of their turns."""
        self._unparsed = bytearray()
        self._can_write = True
        self._is_leaving = False
        self._is_lost = False
        self._looks = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._state.connections.add(cast(Any, self))
        limits = {
            SettingCodes.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
            SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES,
            SettingCodes.MAX_HEADER_LIST_SIZE: 2 * HEAD_BYTES_MAX,
        }
        self._h2.local_settings = Settings(client=False, initial_values=limits)
        self._h2.initiate_connection()
        # So a call that does not read holds up no other.
        self._h2.increment_flow_control_window(STREAMS_MAX * WINDOW_BYTES)
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self._state.connections.discard(cast(Any, self))
        self._abandon()

    def pause_writing(self) -> None:
        self._can_write = False

    def resume_writing(self) -> None:
        self._can_write = True
        self._loop.call_soon(self._write)

    def data_received(self, data: bytes) -> None:
        if not self._is_lost:
            is_behind = bool(self._unparsed)
            self._unparsed += data
            if not is_behind:
                self._parse()

    def look(self) -> None:
        self._looks = 0 if self._streams else self._looks + 1
        if self._is_lost:
            if self._looks > HEAD_S:
                self.transport.abort()
            return
        if self._looks > IDLE_S:
            self.shutdown()
            return
        for stream in list(self._streams.values()):
            is_late = not (stream.has_answer_begun or stream.has_request_ended)
            stream.looks = stream.looks + 1 if is_late or stream.unsent else 0
            if is_late and stream.looks > BODY_S:
                self._refuse(stream, too_slow("body", BODY_S))
            elif not is_late and stream.looks > STALL_S:
                self._reset(stream, ErrorCodes.CANCEL)
        try:
            self._counter.look()
        except FrameLimitError as error:
            self._end(error)
        self._write()

    def shutdown(self) -> None:
        """Calls in progress may finish, and the connection closes after the last."""
        if not self._is_leaving and not self._is_lost:
            self._flush()
            self._is_leaving = True
            self.transport.write(go_away(self._h2.highest_inbound_stream_id))
            self._flush()

    def _parse(self) -> None:
        if self._is_lost or self.transport.is_closing():
            return
        data = bytes(self._unparsed[:_TURN_BYTES])
        del self._unparsed[:_TURN_BYTES]
        try:
            self._counter.count(data)
            happened = self._h2.receive_data(data)
        except (FrameLimitError, ProtocolError) as error:
            self._end(error)
            return
        # `h2` is ahead of its events: a stream, or the connection, may have ended by now.
        for event in happened:
            with suppress(ProtocolError):
                self._on_event(event)
        self._write()
        if self.transport.is_closing():
            return
        if self.transport.get_write_buffer_size() > _UNSENT_BYTES_MAX:
            self.transport.abort()
        elif self._unparsed:
            self.transport.pause_reading()
            self._loop.call_soon(self._parse)
        else:
            self.transport.resume_reading()

    def _on_event(self, event: events.Event) -> None:
        stream = self._streams.get(getattr(event, "stream_id", 0))
        if isinstance(event, events.RequestReceived):
            self._begin(_Stream(event.stream_id), event.headers)
        elif isinstance(event, events.DataReceived):
            kept = 0 if stream is None else len(event.data)
            if stream is not None:
                stream.unread += event.data
                stream.arrived.set()
            self._acknowledge(event.stream_id, event.flow_controlled_length - kept)
        elif isinstance(event, events.StreamEnded) and stream is not None:
            stream.has_request_ended = True
            stream.arrived.set()
        elif isinstance(event, events.StreamReset) and stream is not None:
            self._cancel(stream)
        elif isinstance(event, events.RemoteSettingsChanged):
            if self._h2.encoder.header_table_size > _TABLE_BYTES_MAX:
                self._h2.encoder.header_table_size = _TABLE_BYTES_MAX
        elif isinstance(event, events.ConnectionTerminated):
            self._abandon()
            self.transport.close()

    def _begin(self, stream: _Stream, head: Pairs) -> None:
        if self._is_leaving:
            self._h2.reset_stream(stream.number, ErrorCodes.REFUSED_STREAM)
            return
        self._streams[stream.number] = stream
        self._looks = 0
        scope = _scope(head, self.transport)
        stream.is_head = scope["method"] == "HEAD"
        if sum(len(name) + len(value) + 4 for name, value in head) > HEAD_BYTES_MAX:
            self._refuse(stream, long_head())
            return

        async def serve() -> None:
            await self._api(scope, lambda: self._receive(stream), lambda m: self._send(stream, m))

        def ended(task: asyncio.Task[None]) -> None:
            self._state.tasks.discard(task)
            if not stream.has_answer_ended:
                self._reset(stream, ErrorCodes.INTERNAL_ERROR)
                self._flush()

        stream.task = self._loop.create_task(serve())
        stream.task.add_done_callback(ended)
        self._state.tasks.add(stream.task)

    async def _receive(self, stream: _Stream) -> dict[str, Any]:
        while stream.unread or stream.number in self._streams:
            if stream.unread or stream.has_request_ended:
                body = bytes(stream.unread)
                stream.unread.clear()
                if stream.number in self._streams:
                    self._acknowledge(stream.number, len(body))
                self._flush()
                more = not stream.has_request_ended
                return {"type": "http.request", "body": body, "more_body": more}
            stream.arrived.clear()
            await stream.arrived.wait()
        return {"type": "http.disconnect"}

    async def _send(self, stream: _Stream, message: dict[str, Any]) -> None:
        """A message is sent whole even if its sender is cancelled, so an error can follow it."""
        if stream.number not in self._streams or stream.task is None or stream.has_answer_ended:
            return
        if message["type"] == "http.response.start":
            self._start(stream, message["status"], message["headers"])
            self._loop.call_soon(self._flush)  # Mostly the body follows at once.
            return
        self._queue(stream, message.get("body", b""), is_last=not message.get("more_body"))
        self._write()
        while stream.number in self._writers:
            stream.sent.clear()
            await stream.sent.wait()

    def _start(self, stream: _Stream, status: int, headers: Pairs) -> None:
        self._h2.send_headers(stream.number, [(b":status", b"%d" % status), *headers])
        stream.has_answer_begun, stream.looks = True, 0

    def _queue(self, stream: _Stream, body: bytes, *, is_last: bool) -> None:
        stream.unsent += b"" if stream.is_head else body
        stream.has_answer_ended = is_last
        self._writers[stream.number] = stream

    def _write(self) -> None:
        """One frame of each stream in turn, while the windows and the socket have capacity."""
        has_written = True
        while has_written and not self.transport.is_closing():
            has_written = False
            for stream in list(self._writers.values()):
                if self._can_write and self._write_frame(stream):
                    has_written = True
                    self._flush()
        self._flush()

    def _write_frame(self, stream: _Stream) -> bool:
        window = self._h2.local_flow_control_window(stream.number)
        size = min(len(stream.unsent), window, _TURN_BYTES, self._h2.max_outbound_frame_size)
        if size < 0 or (stream.unsent and not size):
            return False
        data = bytes(stream.unsent[:size])
        del stream.unsent[:size], self._writers[stream.number]
        stream.looks = 0
        is_last = stream.has_answer_ended and not stream.unsent
        self._h2.send_data(stream.number, data, end_stream=is_last)
        if stream.unsent:
            self._writers[stream.number] = stream
        elif is_last:
            self._forget(stream)
            if not stream.has_request_ended:
                self._h2.reset_stream(stream.number, ErrorCodes.NO_ERROR)
        else:
            stream.sent.set()
        return True

    def _flush(self) -> None:
        if self._is_lost or self.transport.is_closing():
            return
        if data := self._h2.data_to_send():
            self.transport.write(data)
        if self._is_leaving and not self._streams:
            self.transport.close()

    def _acknowledge(self, number: int, size: int) -> None:
        if size and not self._is_lost:
            self._h2.acknowledge_received_data(size, number)

    def _refuse(self, stream: _Stream, error: ApiError) -> None:
        if stream.task is not None:
            stream.task.cancel()
            stream.task = None
        self._start(stream, errors.status_of(error), [(b"content-type", b"application/json")])
        self._queue(stream, values.dump(errors.document_of(error)), is_last=True)

    def _reset(self, stream: _Stream, code: ErrorCodes) -> None:
        if stream.number in self._streams:
            self._h2.reset_stream(stream.number, code)
            self._cancel(stream)

    def _cancel(self, stream: _Stream) -> None:
        may_have_more = stream.unread or not stream.has_request_ended
        if stream.task is not None and may_have_more and stream.has_answer_begun:
            # A worker that stops resets its stream right behind its last results.
            self._loop.call_later(_LAST_WORDS_S, stream.task.cancel)
        elif stream.task is not None:
            stream.task.cancel()
        self._forget(stream)

    def _forget(self, stream: _Stream) -> None:
        del self._streams[stream.number]
        self._writers.pop(stream.number, None)
        stream.arrived.set()
        stream.sent.set()
        self._acknowledge(stream.number, len(stream.unread))

    def _abandon(self) -> None:
        self._is_lost, self._looks = True, 0
        self._unparsed.clear()
        for stream in list(self._streams.values()):
            self._cancel(stream)

    def _end(self, error: Exception) -> None:
        """The client closes. If we did while it still sends, it might not learn the reason."""
        if isinstance(error, FrameLimitError):  # For its own errors `h2` has written the GOAWAY.
            reason = str(error).encode()
            self._h2.close_connection(ErrorCodes.ENHANCE_YOUR_CALM, additional_data=reason)
        self._flush()
        self._abandon()
        if not self.transport.is_closing():
            if self.transport.can_write_eof():
                self.transport.write_eof()
            self.transport.resume_reading()


def _scope(head: Pairs, transport: asyncio.Transport) -> dict[str, Any]:
    pseudo = {name: value for name, value in head if name.startswith(b":")}
    headers = [(name, value) for name, value in head if name not in pseudo]
    if b":authority" in pseudo and all(name != b"host" for name, _ in headers):
        headers.append((b"host", pseudo[b":authority"]))
    path, _, query = pseudo.get(b":path", b"").partition(b"?")
    return {
        "type": "http",
        "http_version": "2",
        "method": pseudo[b":method"].decode("latin-1"),
        # Not `:scheme`, which is only the client's word.
        "scheme": "https" if transport.get_extra_info("sslcontext") else "http",
        "raw_path": path,
        "query_string": query,
        "headers": headers,
        "client": _address(transport, "peername"),
        "server": _address(transport, "sockname"),
    }


def _address(transport: asyncio.Transport, name: str) -> tuple[str, int] | None:
    found = transport.get_extra_info(name)
    return None if found is None else (found[0], found[1])
