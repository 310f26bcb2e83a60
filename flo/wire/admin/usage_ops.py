"""The operations on limits and usage, which only our own client uses (v1 frames)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from flo.wire.codec.base import Codec
from flo.wire.codec.op import KEY_READ, KEY_WRITE, Op, OpTraits, messages, row
from flo.wire.codec.packed import node_row
from flo.wire.codec.payload import EMPTY_PAYLOAD
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    NAMESPACE_BYTES_MAX,
    QUOTA_MAX,
    U16_MAX,
    U32_MAX,
    U64_MAX,
    check_length,
    check_queue,
)
from flo.wire.messages import usage
from flo.wire.shapes import (
    Answer,
    Blob,
    Int,
    ListShape,
    NamedTupleShape,
    OptionalShape,
    items_of,
    pack,
    unpack,
)

if TYPE_CHECKING:
    from flo.wire.codec.payload import DecodedRequestPayload

QUEUE_LIMIT: Final = 0xF0E0
QUEUE_USAGE: Final = 0xF0E1
NAMESPACE_LIMIT: Final = 0xF0E2
NAMESPACE_USAGE: Final = 0xF0E3
_NUMBERS_BYTES_MAX: Final = 64


def _row(code: int, name: str, traits: OpTraits, request: NamedTupleShape, answer: Answer) -> Op:
    """The namespace and the queue have their places in the payload; its value has the numbers."""
    names = 2 if "queue" in request.names else 1

    def decode(payload: DecodedRequestPayload, _value_bytes_max: int) -> object:
        check_length("request", payload.value, _NUMBERS_BYTES_MAX)
        if names == 2:
            check_queue(payload.namespace, payload.key)
        numbers = items_of(unpack(payload.value), "the request")
        return request.read((payload.namespace, payload.key)[:names] + numbers, "the request")

    def encode(body: tuple[Any, ...]) -> DecodedRequestPayload:
        key = body[1] if names == 2 else b""
        return EMPTY_PAYLOAD._replace(namespace=body[0], key=key, value=pack(body[names:]))

    def decode_result(data: bytes, _request: object) -> object:
        return answer.read(unpack(data), "the answer")

    codec: Any = Codec(decode, encode, pack, decode_result)
    kinds: Any = (request.kind, answer.kind)
    return row(code, name, traits, messages(kinds[0], kinds[1], codec, None))


_NAMESPACE, _QUEUE = Blob(1, NAMESPACE_BYTES_MAX), Blob(1, KEY_WITH_NAMESPACE_BYTES_MAX)
_PARTITION, _LIMIT = Int(0, U16_MAX), Int(0, QUOTA_MAX)

ROWS: Final[tuple[Op, ...]] = (
    _row(
        QUEUE_LIMIT,
        "queue.limit",
        KEY_WRITE,
        NamedTupleShape(
            usage.QueueSetLimits, _NAMESPACE, _QUEUE, OptionalShape(_LIMIT), OptionalShape(_LIMIT)
        ),
        Answer(usage.SetLimitsResult),
    ),
    _row(
        QUEUE_USAGE,
        "queue.usage",
        KEY_READ,
        NamedTupleShape(usage.QueueUsageRead, _NAMESPACE, _QUEUE),
        Answer(usage.QueueUsageResult),
    ),
    _row(
        NAMESPACE_LIMIT,
        "namespace.limit",
        OpTraits("write", "partition", True),
        NamedTupleShape(usage.NamespaceSetLimit, _NAMESPACE, _PARTITION, _LIMIT),
        Answer(usage.SetLimitsResult),
    ),
    node_row(
        NAMESPACE_USAGE,
        "namespace.usage",
        OpTraits("read", "partition", True),
        NamedTupleShape(
            usage.NamespaceUsageRead, _PARTITION, Blob(0, NAMESPACE_BYTES_MAX), Int(0, U64_MAX)
        ),
        Answer(
            usage.PartitionUsage, namespaces=ListShape(Answer(usage.NamespaceUsageEntry), U32_MAX)
        ),
    ),
)
