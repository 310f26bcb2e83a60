"""The functions that encode and decode one operation in one revision."""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, NamedTuple, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire.codec.payload import DecodedRequestPayload

B = TypeVar("B")
R = TypeVar("R")


class Codec(NamedTuple, Generic[B, R]):
    """Encodes and decodes one operation in one revision.

    `decode_request` gets the payload and the value limit in bytes, `decode_result` the response's
    data and the request. `missing` is the result that this revision expresses with status "not
    found". `encode_extended`, if there is one, encodes the result for an extended request, and
    `encode_detailed` for one that asks for details; `decode_result` accepts these forms too.
    """

    decode_request: Callable[[DecodedRequestPayload, int], B]
    encode_request: Callable[[B], DecodedRequestPayload]
    encode_result: Callable[[R], bytes]
    decode_result: Callable[[bytes, B], R]
    missing: R | None = None
    encode_extended: Callable[[R], bytes] | None = None
    encode_detailed: Callable[[R], bytes] | None = None
