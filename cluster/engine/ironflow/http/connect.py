"""The Connect protocol: content types, deadlines and the frames of streams."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from cluster.engine.ironflow import dialects, values
from cluster.engine.ironflow.calls import ApiError, Message, invalid
from cluster.engine.ironflow.errors import too_large
from cluster.engine.ironflow.http import added_fields
from cluster.engine.ironflow.http import json_codec as json_form
from cluster.engine.ironflow.http import protobuf_codec as binary_form
from cluster.engine.ironflow.http.bodies import ClientDisconnectedError, Receive, RequestBody
from cluster.engine.ironflow.schema import METHODS

UNARY = ("application/json", "application/proto")
STREAMING = ("application/connect+json", "application/connect+proto")

_COMPRESSED, _END = 1, 2
_HEAD_BYTES = 5
_INJECT = "IronflowService/InjectStepOutput"


class Codec(NamedTuple):
    method: str
    content_type: str
    dialect: dialects.Dialect

    def decode(self, body: bytes) -> Message:
        """Raises ApiError."""
        form = json_form if self.content_type.endswith("json") else binary_form
        request: Message = form.decode(METHODS[self.method][0], body)
        return request

    def answering(self, body: bytes) -> "Codec":
        """For the reply to a request that `decode` has taken. A JavaScript SDK that injects an
        output in base64 reads the previous one so, also if it does not name its version."""
        is_json = self.content_type.endswith("json")
        if self.method == _INJECT and is_json and self.dialect.gets_added_fields:
            given = values.load_object(body).get("new_output")
            if isinstance(given, str) and json_form.json_in_base64(given.encode(errors="replace")):
                return self._replace(dialect=replace(self.dialect, reads_canonical_json=True))
        return self

    def encode(self, reply: Message) -> bytes:
        shape = METHODS[self.method][1]
        if self.content_type.endswith("json"):
            is_extended = self.dialect.gets_added_fields
            added = added_fields.of_reply(self.method, reply) if is_extended else None
            return json_form.encode(
                shape, reply, json_form.skew_of(self.method, self.dialect), added
            )
        return binary_form.encode(shape, reply)


def content_type_of(headers: Mapping[str, str]) -> str:
    return headers.get("content-type", "").partition(";")[0].strip().lower()


def codec_of(method: str, headers: Mapping[str, str], accepted: tuple[str, str]) -> Codec:
    """Raises ApiError."""
    given = content_type_of(headers)
    if given not in accepted:
        message = f"{method} requires the content type {' or '.join(accepted)}, not {given!r:.80}"
        raise ApiError("invalid_argument", message, status=415)
    return Codec(method, given, dialects.of_reader(headers))


def timeout_s(headers: Mapping[str, str]) -> float | None:
    """Raises ApiError."""
    text = headers.get("connect-timeout-ms")
    if text is None:
        return None
    if not (text.isdecimal() and len(text) <= 10):
        raise invalid(
            f"invalid connect-timeout-ms {text!r:.40}: expected a number of up to 10 digits"
        )
    return int(text) / 1000


def unframed(data: bytes, headers: Mapping[str, str], body: RequestBody) -> bytes:
    """The message of exactly one frame. Raises ApiError."""
    length = int.from_bytes(data[1:_HEAD_BYTES])
    if len(data) != _HEAD_BYTES + length or data[0] not in (0, _COMPRESSED):
        raise invalid("the body must be one frame: a flag, a length of 4 bytes, and the message")
    encoding = headers.get("connect-content-encoding", "")
    if data[0] and encoding in ("", "identity"):
        raise invalid(
            "the frame is compressed, but the connect-content-encoding header names no compression"
        )
    return body.inflated(data[_HEAD_BYTES:], encoding if data[0] else "")


async def messages(
    receive: Receive, headers: Mapping[str, str], body: RequestBody
) -> AsyncIterator[bytes]:
    """Of a request that streams. Each has the limit of a body, and counts in the budget until the
    next is asked for. Raises ApiError and ClientDisconnectedError."""
    data, has_more = bytearray(), True
    while has_more:
        part = await receive()
        if part["type"] != "http.request":
            raise ClientDisconnectedError
        data += part.get("body", b"")
        has_more = part.get("more_body", False)
        while len(data) >= _HEAD_BYTES:
            if data[0] not in (0, _COMPRESSED):
                raise invalid(
                    f"a frame has the invalid flag {data[0]}: expected 0 (uncompressed) or 1 "
                    "(compressed)"
                )
            length = int.from_bytes(data[1:_HEAD_BYTES])
            if length > body.most:
                raise too_large(f"a message is too long: at most {body.most} bytes")
            size = _HEAD_BYTES + length
            body.hold(min(len(data) - _HEAD_BYTES, length), "a message")
            if len(data) < size:
                break
            message = unframed(bytes(data[:size]), headers, body)
            del data[:size]
            yield message
            body.release()
    if data:
        raise invalid(f"the request is truncated: it ends {len(data)} bytes into a frame")


def frame(message: bytes, flag: int = 0) -> bytes:
    return bytes([flag]) + len(message).to_bytes(4) + message


def end_frame(error: ApiError | None) -> bytes:
    ending = {} if error is None else {"error": {"code": error.code, "message": error.message}}
    return frame(values.dump(ending), _END)
