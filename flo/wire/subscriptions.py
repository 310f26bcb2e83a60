"""Subscriptions to streams, which only WebSocket clients have (v1 frames).

    subscribe    key      the stream
                 options  as for a read, and the subscription's id:u64, which the client chooses
    unsubscribe  options  the id

Both answers are empty. Records then come like answers to a read, with the subscription's id.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from flo.wire.codec import tlv
from flo.wire.codec.base import Codec
from flo.wire.codec.op import Op
from flo.wire.codec.payload import EMPTY_PAYLOAD
from flo.wire.errors import refused
from flo.wire.fields import u64
from flo.wire.messages.core import Done
from flo.wire.messages.stream import StreamRead  # noqa: TC001  (mypyc needs the fields' types)
from flo.wire.registry import OPS
from flo.wire.status import Reason
from flo.wire.stream.sdk import READ_V1

if TYPE_CHECKING:
    from flo.wire.codec.payload import DecodedRequestPayload

SUBSCRIBE: Final = 0x137
UNSUBSCRIBE: Final = 0x138
_ID: Final = 0x53


class Subscribe(NamedTuple):
    id: int
    read: StreamRead


class Unsubscribe(NamedTuple):
    id: int


def _id_of(payload: DecodedRequestPayload) -> int:
    number = tlv.exact_option(payload.options, _ID, 8)
    if number is None:
        raise refused(Reason.MALFORMED, f"missing subscription id: send it as option 0x{_ID:02x}")
    return number


def _decode_subscribe(payload: DecodedRequestPayload, value_bytes_max: int) -> Subscribe:
    return Subscribe(_id_of(payload), READ_V1.decode_request(payload, value_bytes_max))


def _encode_subscribe(request: Subscribe) -> DecodedRequestPayload:
    payload = READ_V1.encode_request(request.read)
    return payload._replace(options={**payload.options, _ID: u64(request.id)})


def _decode_unsubscribe(payload: DecodedRequestPayload, _value_bytes_max: int) -> Unsubscribe:
    return Unsubscribe(_id_of(payload))


def _encode_unsubscribe(request: Unsubscribe) -> DecodedRequestPayload:
    return EMPTY_PAYLOAD._replace(options={_ID: u64(request.id)})


def _encode_done(_done: Done) -> bytes:
    return b""


def _decode_done(_data: bytes, _request: object) -> Done:
    return Done()


def _row(code: int, name: str, request: type, decode: Any, encode: Any) -> Op:  # noqa: ANN401
    # These requests are no `Body`: they end at the door.
    codec: Codec[Any, Any] = Codec(decode, encode, _encode_done, _decode_done)
    return Op(code, name, cast(Any, request), Done, "node", "none", True, codec, None)


WEBSOCKET_OPS: Final = {
    **OPS,
    SUBSCRIBE: _row(SUBSCRIBE, "stream.subscribe", Subscribe, _decode_subscribe, _encode_subscribe),
    UNSUBSCRIBE: _row(
        UNSUBSCRIBE, "stream.unsubscribe", Unsubscribe, _decode_unsubscribe, _encode_unsubscribe
    ),
}
