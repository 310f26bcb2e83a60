"""The entries of the registry of operations."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypeAlias, TypeVar, cast

from flo.wire.codec.base import Codec
from flo.wire.messages.core import Body, Result

Kind: TypeAlias = Literal["read", "write", "node"]
Routing: TypeAlias = Literal[
    "key",
    "keys",
    "stream",
    "routing_key",
    "txn",
    "all",
    "partition",
    "run",
    "slot",
    "action",
    "workers",
    "none",
]
AnyCodec: TypeAlias = Codec[Body, Result]


class Op(NamedTuple):
    """The definition of a protocol operation: its code, name, routing and codecs.

    Attributes:
        kind: Whether it reads a partition, writes one, or is handled by the receiving node.
        routing: What selects its partitions, such as a key, a stream, a transaction id or a run id.
        idempotent: Whether it is safe to retry after an unknown outcome, without a session.
        v1: The codec for protocol revision 1, or None if that lacks the operation.
        v2: The codec for protocol revision 2, or None if that lacks the operation.
    """

    code: int
    name: str
    request: type[Body]
    result: type[Result]
    kind: Kind
    routing: Routing
    idempotent: bool
    v1: AnyCodec | None
    v2: AnyCodec | None


class OpTraits(NamedTuple):
    """Properties of an operation apart from its messages; the fields are those of `Op`."""

    kind: Kind
    routing: Routing
    idempotent: bool


KEY_READ = OpTraits("read", "key", True)
KEY_WRITE = OpTraits("write", "key", False)
NODE = OpTraits("node", "none", True)
# The first copy uses up the id, and the outcome of a commit is stored with it.
TXN_END = OpTraits("write", "txn", True)

_B = TypeVar("_B", bound=Body)
_R = TypeVar("_R", bound=Result)


class OpTypesAndCodecs(NamedTuple):
    """Messages and codecs of an operation; the fields are those of `Op`."""

    request: type[Body]
    result: type[Result]
    v1: AnyCodec | None
    v2: AnyCodec | None


def messages(
    request: type[_B], result: type[_R], v1: Codec[_B, _R], v2: Codec[_B, _R] | None
) -> OpTypesAndCodecs:
    """The request and result of an operation, with the codecs that fit them."""
    # This forgets the exact types, which is safe: the caller finds a row by its code or request
    # type, and passes it that request type. The parameters check that the parts of a row match.
    return OpTypesAndCodecs(
        cast("type[Body]", request),
        cast("type[Result]", result),
        cast("AnyCodec", v1),
        None if v2 is None else cast("AnyCodec", v2),
    )


def row(code: int, name: str, traits: OpTraits, messages: OpTypesAndCodecs) -> Op:
    return Op(
        code,
        name,
        messages.request,
        messages.result,
        traits.kind,
        traits.routing,
        traits.idempotent,
        messages.v1,
        messages.v2,
    )
