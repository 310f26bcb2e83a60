"""Encodes and decodes the payload of a request frame: names, value, options.

v1, and v2 for operations outside the v2 table, have `namespace:b16 key:b16 value:b32 options:b16`.
Operations of the v2 table have the two names and then their own body, which is the `value` here.
"""

from __future__ import annotations

import struct
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.codec.tlv import (
    NO_OPTIONS,
    Options,
    encode_context,
    encode_options,
    parse_options,
    read_own_block,
)
from flo.wire.errors import LocalProtocolError, ProtocolError, unreadable
from flo.wire.fields import b16, u16_at, u32_at
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.wire.messages.core import CallContext

DEFAULT_NAMESPACE: Final = b"default"

_pack_u16: Final = Struct("<H").pack
_pack_u32: Final = Struct("<I").pack


class DecodedRequestPayload(NamedTuple):
    """A decoded request payload. The namespace is never empty after decoding.

    `context` is set if the options were recognized as a whole; `options` is then empty.
    """

    namespace: bytes
    key: bytes
    value: bytes
    options: Options = NO_OPTIONS
    context: CallContext | None = None


EMPTY_PAYLOAD: Final = DecodedRequestPayload(DEFAULT_NAMESPACE, b"", b"")


def _cut(field: str) -> ProtocolError:
    return unreadable(f"truncated message: the payload ends inside its {field}")


def split_payload(data: bytes, at: int, end: int) -> DecodedRequestPayload:
    """Decodes the payload between two offsets of `data`. Raises `ProtocolError` if it is malformed.

    Every length is compared with the end of the frame before anything is sliced.
    """
    key_at = at + 2
    if key_at > end or (key_at := key_at + u16_at(data, at)) + 2 > end:
        raise _cut("namespace")
    value_at = key_at + 2 + u16_at(data, key_at)
    if value_at + 4 > end:
        raise _cut("key")
    options_at = value_at + 4 + u32_at(data, value_at)
    if options_at > end:
        raise _cut("value")
    namespace = data[at + 2 : key_at] or DEFAULT_NAMESPACE
    key = data[key_at + 2 : value_at]
    value = data[value_at + 4 : options_at]
    if options_at == end:  # old clients leave the field out
        return build(DecodedRequestPayload, (namespace, key, value, NO_OPTIONS, None))
    options_at += 2
    if options_at > end or options_at + u16_at(data, options_at - 2) != end:
        raise unreadable("the options field does not end where the payload ends")
    context = read_own_block(data, options_at, end)
    if context is not None or options_at == end:
        return build(DecodedRequestPayload, (namespace, key, value, NO_OPTIONS, context))
    return build(
        DecodedRequestPayload, (namespace, key, value, parse_options(data, options_at, end), None)
    )


def split_table_payload(data: bytes, at: int, end: int) -> DecodedRequestPayload:
    """Decodes the payload of a v2 table operation: two names, then its body."""
    key_at = at + 2
    if key_at > end or (key_at := key_at + u16_at(data, at)) + 2 > end:
        raise _cut("namespace")
    body_at = key_at + 2 + u16_at(data, key_at)
    if body_at > end:
        raise _cut("key")
    namespace = data[at + 2 : key_at] or DEFAULT_NAMESPACE
    return build(
        DecodedRequestPayload,
        (namespace, data[key_at + 2 : body_at], data[body_at:end], NO_OPTIONS, None),
    )


def join_payload(payload: DecodedRequestPayload, context: CallContext | None = None) -> bytes:
    """Encodes a payload with value and options, and with `context` instead of its own if one is
    given. Raises `LocalProtocolError`."""
    namespace, key, value, options, own = payload
    if context is None:
        context = own
    tail = b"" if context is None else encode_context(context)
    if options is not NO_OPTIONS:
        tail = encode_options(options) + tail
    try:
        return b"".join(
            (
                _pack_u16(len(namespace)),
                namespace,
                _pack_u16(len(key)),
                key,
                _pack_u32(len(value)),
                value,
                _pack_u16(len(tail)),
                tail,
            )
        )
    except struct.error as error:
        raise LocalProtocolError(
            f"namespace of {len(namespace)}, key of {len(key)}, value of {len(value)}, options of "
            f"{len(tail)} bytes: one is too long (the value must be under 4 GiB, the others under "
            "64 KiB)"
        ) from error


def join_table_payload(payload: DecodedRequestPayload) -> bytes:
    """Encodes the payload of a v2 table operation. Raises `LocalProtocolError`."""
    return b"".join((b16(payload.namespace), b16(payload.key), payload.value))
