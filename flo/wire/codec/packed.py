"""Operations whose request and answer are msgpack arrays of their fields (v1 frames)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.op import Op, OpTraits, messages, row
from flo.wire.codec.payload import EMPTY_PAYLOAD, DecodedRequestPayload
from flo.wire.limits import check_length
from flo.wire.shapes import pack, unpack

if TYPE_CHECKING:
    from flo.wire.shapes import Answer, NamedTupleShape

_REQUEST_BYTES_MAX: Final = 4096


class MsgpackCodec:
    """Encodes and decodes one operation that has no namespace, and a short request."""

    def __init__(self, request: NamedTupleShape, answer: Answer) -> None:
        self.request = request
        self._answer = answer

    def decode_request(self, payload: DecodedRequestPayload, value_bytes_max: int) -> object:
        check_length("request", payload.value, _REQUEST_BYTES_MAX)
        return self.request.read(unpack(payload.value), "the request")

    def encode_request(self, body: tuple[Any, ...]) -> DecodedRequestPayload:
        return EMPTY_PAYLOAD._replace(value=pack(body))

    def encode_result(self, result: object) -> bytes:
        return pack(result)

    def decode_result(self, data: bytes, _request: object) -> object:
        return self._answer.read(unpack(data), "the answer")

    def row(self, code: int, name: str, traits: OpTraits) -> Op:
        codec: Any = Codec(
            self.decode_request, self.encode_request, self.encode_result, self.decode_result
        )
        kinds: Any = (self.request.kind, self._answer.kind)
        return row(code, name, traits, messages(kinds[0], kinds[1], codec, None))


def node_row(
    code: int, name: str, traits: OpTraits, request: NamedTupleShape, answer: Answer
) -> Op:
    return MsgpackCodec(request, answer).row(code, name, traits)
