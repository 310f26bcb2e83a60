"""The operations on keys and the audit.

`auth` has the key as the value of its payload, or as its key if there is no value; it has this
payload in both revisions. The others are our own (v1 frames): their value and their response are
msgpack arrays of all fields.
"""

from __future__ import annotations

from typing import Final

from flo.wire.codec.base import Codec
from flo.wire.codec.op import NODE, Op, OpTraits, messages, row
from flo.wire.codec.packed import node_row
from flo.wire.codec.payload import EMPTY_PAYLOAD, DecodedRequestPayload
from flo.wire.limits import NAMESPACE_BYTES_MAX, U32_MAX, check_length
from flo.wire.messages import access
from flo.wire.messages.core import Done
from flo.wire.shapes import Answer, Blob, Bool, Int, ListShape, NamedTupleShape, Shape


def _decode_auth(payload: DecodedRequestPayload, _value_bytes_max: int) -> access.Auth:
    key = payload.value or payload.key
    check_length("API key", key, access.KEY_BYTES_MAX)
    return access.Auth(key)


def _encode_auth(request: access.Auth) -> DecodedRequestPayload:
    return EMPTY_PAYLOAD._replace(value=request.key)


def _encode_done(_done: Done) -> bytes:
    return b""


def _decode_done(_data: bytes, _request: access.Auth) -> Done:
    return Done()


_AUTH: Codec[access.Auth, Done] = Codec(_decode_auth, _encode_auth, _encode_done, _decode_done)
_NAME = Blob(1, access.KEY_NAME_BYTES_MAX)
_LIMIT = Int(1, access.PAGE_MAX)
_CREATE = NamedTupleShape(
    access.AccessKeyCreate,
    _NAME,
    Blob(32, 32),
    Int(access.READ, access.ADMIN),
    Blob(0, NAMESPACE_BYTES_MAX),
    Int(0, access.KEY_TTL_MS_MAX),
    Bool(),
)
_LIST = NamedTupleShape(access.AccessKeyList, Blob(0, access.KEY_NAME_BYTES_MAX), _LIMIT)
_AUDIT = NamedTupleShape(access.AuditRead, Blob(0, 64), _LIMIT)
_CHANGED = Answer(access.AccessKeysChanged, unconfirmed=ListShape(Shape(), U32_MAX))
_KEYS = Answer(access.AccessKeyPage, keys=ListShape(Answer(access.AccessKeyRow), U32_MAX))
_RECORDS = Answer(access.AuditPage, records=ListShape(Answer(access.AuditRow), U32_MAX))
_READ, _WRITE = OpTraits("read", "none", True), OpTraits("write", "none", True)

ROWS: Final[tuple[Op, ...]] = (
    row(0x003, "auth", NODE, messages(access.Auth, Done, _AUTH, _AUTH)),
    node_row(0xF090, "key.create", _WRITE, _CREATE, _CHANGED),
    node_row(
        0xF091, "key.remove", _WRITE, NamedTupleShape(access.AccessKeyRemove, _NAME), _CHANGED
    ),
    node_row(
        0xF092, "key.require", _WRITE, NamedTupleShape(access.SetAuthRequired, Bool()), _CHANGED
    ),
    node_row(0xF093, "key.list", _READ, _LIST, _KEYS),
    node_row(0xF094, "audit.read", _READ, _AUDIT, _RECORDS),
)
