"""One request and its response: runs a handler in the way of its kind of route."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, cast

from websockets.frames import Frame, Opcode

from cluster.engine.ironflow import dialects, errors, values
from cluster.engine.ironflow.calls import (
    ApiError,
    BidiStream,
    Call,
    Message,
    RestRoute,
    ServerStream,
    StreamBatch,
    UnaryRpc,
    WatchRoute,
    WebSocketRoute,
)
from cluster.engine.ironflow.http import added_fields, connect
from cluster.engine.ironflow.http.bodies import (
    SMALL_BYTES,
    ClientDisconnectedError,
    Receive,
    RequestBody,
)
from cluster.engine.ironflow.permissions import PROBES

Send = Callable[[dict[str, Any]], Awaitable[None]]
Headers = list[tuple[bytes, bytes]]

GONE = 499
"""The status that metrics give a call whose client has left."""
_ITEMS_INLINE = 8
_TURN_BYTES = 64 << 10
"""Of the messages that a duplex call handles before other calls have their turn."""
_MESSAGE_BYTES = 64
"""What an empty message counts."""
_JSON = (b"content-type", b"application/json")
_RETRY_AFTER = (b"retry-after", b"1")
_CHALLENGE = (b"www-authenticate", b"Bearer")
_GOING_AWAY, _FORBIDDEN, _FAILED = 1001, 1008, 1011


class HttpExchange:
    """`common` are the headers of every response."""

    __slots__ = (
        "_is_http_2",
        "_is_streaming",
        "_kind",
        "_receive",
        "_send",
        "body",
        "common",
        "headers",
        "name",
        "status",
    )

    def __init__(
        self, scope: Mapping[str, Any], receive: Receive, send: Send, body: RequestBody
    ) -> None:
        self._kind = "http" if scope["type"] == "http" else "websocket.http"
        self._receive = receive
        self._send = send
        self._is_http_2 = scope.get("http_version") == "2"
        self._is_streaming = False
        self.body = body
        self.headers = _headers(scope["headers"])
        self.common: Headers = []
        self.name = "other"
        self.status = GONE

    async def answer(self, status: int, headers: Headers, body: bytes = b"") -> None:
        if status not in (204, 304):
            headers.append((b"content-length", b"%d" % len(body)))
        await self._start(status, headers)
        await self._send({"type": f"{self._kind}.response.body", "body": body})

    async def refuse(self, error: ApiError) -> None:
        if self._kind == "http" and self.headers.get("connection", "").lower() == "close":
            # As urllib sends it. It reads only when it has sent all, and would get a reset.
            await self.body.skip(self._receive)
        status = errors.status_of(error, is_connect=" " not in self.name)
        headers = [_JSON, _RETRY_AFTER] if status in (429, 503) else [_JSON]
        if status == 401:
            headers.append(_CHALLENGE)
        await self.answer(status, headers, values.dump(errors.document_of(error)))

    async def refuse_method(self, error: ApiError) -> None:
        """Python's SDK reads the error of a stream only from its last frame."""
        kind = connect.content_type_of(self.headers)
        if kind == connect.STREAMING[1]:
            await self.answer(200, [(b"content-type", kind.encode())], connect.end_frame(error))
            self.status = errors.status_of(error)
        else:
            await self.refuse(error)

    async def interrupt(self, error: ApiError) -> None:
        """Tells the client why its call was cancelled, however far that had come."""
        if self.status == GONE:
            await self.refuse(error)
        elif self.status == 101:
            told = {"type": "error", "code": error.code, "message": error.message}
            await self._say({"type": "websocket.send", "text": values.dump(told).decode()})
            code = _GOING_AWAY if error.code == "unavailable" else _FORBIDDEN
            await self._say({"type": "websocket.close", "code": code})
        elif self._is_streaming:
            self.status = errors.status_of(error)
            await self._send({"type": "http.response.body", "body": connect.end_frame(error)})

    async def read(self) -> bytes:
        return await self.body.read(self._receive, self.headers)

    async def rest(self, route: RestRoute, call: Call) -> None:
        # Large bodies share one budget, which callers without a key must not use up.
        self.body.most = SMALL_BYTES if self.name in PROBES else route.bytes_max or self.body.most
        if route.admit is not None and not _is_small(self.headers):
            await route.admit(call)
        try:
            body = await self.read()
        except ApiError as error:
            if route.unread is not None:
                await route.unread(call, error)
            raise
        reply = await route.handle(call._replace(body=body))
        if self.name in added_fields.CALLS and dialects.of_request(self.headers).gets_added_fields:
            added = added_fields.of_reply(self.name, reply.body)
            reply = reply._replace(body=cast(Message, reply.body) | added)
        headers = [(name.encode(), value.encode()) for name, value in reply.headers]
        if reply.body is None or isinstance(reply.body, bytes):
            await self.answer(reply.status, headers, reply.body or b"")
        else:
            await self.answer(reply.status, [_JSON, *headers], values.dump(reply.body))

    async def unary(self, route: UnaryRpc, call: Call, data: bytes) -> None:
        codec = connect.codec_of(route.method, self.headers, connect.UNARY)
        reply = await self._in_time(route.handle, call, codec.decode(data))
        codec = codec.answering(data)
        # A long list takes seconds to encode, in which no other call and no heartbeat would
        # continue.
        is_long = any(type(each) is list and len(each) > _ITEMS_INLINE for each in reply.values())
        body = await asyncio.to_thread(codec.encode, reply) if is_long else codec.encode(reply)
        await self.answer(200, [(b"content-type", codec.content_type.encode())], body)

    async def stream(self, route: ServerStream, call: Call, data: bytes) -> None:
        codec = connect.codec_of(route.method, self.headers, connect.STREAMING)

        def request() -> Message:
            return codec.decode(connect.unframed(data, self.headers, self.body))

        if route.refusal is not None and (error := route.refusal(call, request)):
            raise error
        await self._stream(codec, lambda: route.handle(call, request()))

    async def duplex(self, route: BidiStream, call: Call) -> None:
        codec = connect.codec_of(route.method, self.headers, connect.STREAMING)

        if not self._is_http_2:
            message = (
                f"{route.method} uses bidirectional streaming, which needs HTTP/2: enable it in "
                "the client and in each proxy, or use a polling worker"
            )
            await self.refuse_method(ApiError("unimplemented", message, status=505))
            return

        async def requests() -> AsyncIterator[Message]:
            size = 0
            async for data in connect.messages(self._receive, self.headers, self.body):
                yield codec.decode(data)
                # One window may hold a thousand compressed messages, and none waits for the socket.
                if (size := size + _MESSAGE_BYTES + len(data)) > _TURN_BYTES:
                    size = 0
                    await asyncio.sleep(0)

        await self._stream(codec, lambda: route.handle(call, requests()))

    async def _stream(
        self, codec: connect.Codec, begin: Callable[[], AsyncIterator[Message | StreamBatch]]
    ) -> None:
        part = {"type": "http.response.body", "more_body": True}

        async def pass_on() -> None:
            items = begin()
            try:
                async for item in items:
                    await self._send({**part, "body": _framed(codec, item)})
            finally:
                await _close(items)

        await self._start(200, [(b"content-type", codec.content_type.encode())])
        self._is_streaming, refusal = True, None
        try:
            await self._in_time(pass_on)
        except ClientDisconnectedError:
            raise
        except Exception as error:
            refusal = errors.refusal_of(error, self.name)
            self.status = errors.status_of(refusal)
        await self._send({"type": "http.response.body", "body": connect.end_frame(refusal)})

    async def watch(self, route: WatchRoute, call: Call) -> None:
        task = asyncio.current_task()
        assert task is not None

        async def listen() -> None:
            while (await self._receive())["type"] != "websocket.disconnect":
                pass
            task.cancel()

        listening = asyncio.create_task(listen())
        try:
            items = await route.handle(call)
            try:
                await self._tell(items)
            finally:
                listening.cancel()
                await _close(items)
        finally:
            listening.cancel()

    async def socket(self, route: WebSocketRoute, call: Call) -> None:
        async def frames() -> AsyncIterator[bytes]:
            while (frame := await self._receive())["type"] != "websocket.disconnect":
                if frame["type"] == "websocket.receive":
                    yield frame.get("bytes") or (frame.get("text") or "").encode()

        items = route.handle(call, frames())
        try:
            await self._tell(items)
        finally:
            await _close(items)

    async def _tell(self, items: AsyncIterator[object]) -> None:
        # Never the code 1000, after which the SDKs do not connect again.
        code = _GOING_AWAY
        await self._say({"type": "websocket.accept"})
        self.status = 101
        try:
            async for item in items:
                if isinstance(item, StreamBatch):
                    await self._say_all(item)
                    continue
                text = item if isinstance(item, bytes) else values.dump(item)
                await self._say({"type": "websocket.send", "text": text.decode()})
        except ClientDisconnectedError:
            return
        except Exception as error:
            told = {"type": "error", "message": errors.refusal_of(error, self.name).message}
            await self._say({"type": "websocket.send", "text": values.dump(told).decode()})
            code = _FAILED
        await self._say({"type": "websocket.close", "code": code})

    async def _say_all(self, batch: StreamBatch) -> None:
        """ASGI sends one frame a call. So the first goes that way, which waits for a slow client
        and notices a closed connection, and the others go straight to the transport."""
        if WebSocketRoute not in batch.encoded:
            first, *others = map(values.dump, batch.items)
            frames = [Frame(Opcode.TEXT, each).serialize(mask=False) for each in others]
            batch.encoded[WebSocketRoute] = first.decode(), b"".join(frames)
        text, rest = batch.encoded[WebSocketRoute]
        await self._say({"type": "websocket.send", "text": text})
        transport = cast(Any, self._send).__self__.transport
        if rest and not transport.is_closing():
            transport.write(rest)

    async def _say(self, message: dict[str, Any]) -> None:
        try:
            await self._send(message)
        except (OSError, RuntimeError):  # The second is for a connection that is being closed.
            raise ClientDisconnectedError from None

    async def _start(self, status: int, headers: Headers) -> None:
        start = {"type": f"{self._kind}.response.start", "status": status}
        await self._send({**start, "headers": headers + self.common})
        self.status = status

    async def _in_time(self, work: Callable[..., Awaitable[Any]], *arguments: object) -> Any:  # noqa: ANN401
        seconds = connect.timeout_s(self.headers)
        if seconds is None:
            return await work(*arguments)
        try:
            async with asyncio.timeout(seconds) as limit:
                return await work(*arguments)
        except TimeoutError:
            if not limit.expired():
                raise
        message = f"the call timed out after {seconds:g} s; it may have taken effect"
        raise ApiError("deadline_exceeded", message)


def _framed(codec: connect.Codec, item: Message | StreamBatch) -> bytes:
    if not isinstance(item, StreamBatch):
        return connect.frame(codec.encode(item))
    if codec not in item.encoded:
        item.encoded[codec] = b"".join([connect.frame(codec.encode(each)) for each in item.items])
    return cast(bytes, item.encoded[codec])


def _is_small(headers: Mapping[str, str]) -> bool:
    length = headers.get("content-length", "")
    is_known = length.isdecimal() and len(length) < 10 and "content-encoding" not in headers
    return is_known and int(length) <= SMALL_BYTES


def _headers(pairs: Headers) -> dict[str, str]:
    """Repeated headers count as one with commas between."""
    headers: dict[str, str] = {}
    for raw_name, raw_value in pairs:
        name, value = raw_name.decode("latin-1").lower(), raw_value.decode("latin-1")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return headers


async def _close(items: AsyncIterator[object]) -> None:
    if close := getattr(items, "aclose", None):
        await close()
