"""The options field of a payload: `[tag:u8][length:u8][bytes]`, and our own tags in it.

For the protocol's own tags we are as lenient as the original: unknown tags, and integers of another
width, are ignored. Tags 0xE0 to 0xEF are ours; a known one with another width is refused. A request
with any of ours comes from our own client, and gets an extended answer (see DESIGN.md).
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from struct import Struct
from types import MappingProxyType
from typing import Final, TypeAlias

from flo.wire.errors import LocalProtocolError, refused, unreadable
from flo.wire.fields import u8, u16_at, u32, u32_at, u64
from flo.wire.messages.core import CallContext
from flo.wire.status import Reason
from flo.wire.tuples import build

Options: TypeAlias = Mapping[int, bytes]

NO_OPTIONS: Final[Options] = MappingProxyType({})

TTL_SECONDS: Final = 0x01
EXPECTED_VERSION: Final = 0x02
ONLY_IF_ABSENT: Final = 0x03
ONLY_IF_PRESENT: Final = 0x04
LIMIT: Final = 0x05
KEYS_ONLY: Final = 0x06
ROUTING_KEY: Final = 0x08
TRANSACTION: Final = 0x09
PRIORITY: Final = 0x10
DELAY_MS: Final = 0x11
VISIBILITY_MS: Final = 0x12
DEDUP_KEY: Final = 0x13
COUNT: Final = 0x15
TO_DEAD_LETTER: Final = 0x16
BLOCK_MS: Final = 0x17
WAIT_FOR_CHANGE_MS: Final = 0x18
STREAM_START: Final = 0x21
STREAM_END: Final = 0x22
TAIL: Final = 0x23
PARTITION: Final = 0x24
PARTITION_KEY: Final = 0x25
TRIM_AGE_S: Final = 0x26
TRIM_BYTES: Final = 0x27
DRY_RUN: Final = 0x28
RETAIN_LEN: Final = 0x29
RETAIN_AGE_S: Final = 0x2A
RETAIN_BYTES: Final = 0x2B
FORCE: Final = 0x2C
ACK_TIMEOUT_MS: Final = 0x30
MAX_DELIVER: Final = 0x31
GROUP_MODE: Final = 0x32
REDELIVERY_DELAY_MS: Final = 0x33
EXTEND_ACK_MS: Final = 0x38
MAX_STANDBYS: Final = 0x39
SLOTS: Final = 0x3A

SESSION: Final = 0xE0
SEQUENCE: Final = 0xE1
FLOOR: Final = 0xE2
CONSISTENCY: Final = 0xE3
DEADLINE_MS: Final = 0xE4
# A time to live that is not a whole number of seconds. It overrides the rounded seconds beside it.
TTL_MS: Final = 0xE5
# Marks the value of an append as a batch of records, as it always is in v2.
BATCH: Final = 0xE6
# The client reads the most detailed response, see `Codec.encode_detailed`.
DETAILED: Final = 0xE7
# These are flags; see `CallContext`.
PINGS: Final = 0xE8
RETURNS: Final = 0xE9
EXPIRES: Final = 0xEA
FROM_HANDLER: Final = 0xED
# A flag of a group's read; see `GroupRead`.
FREE_KEYS: Final = 0xEC

_OWN_FIRST: Final = 0xE0
_OWN_LAST: Final = 0xEF

# The options at the end of our client's writes and reads, as one block each: four tags, and the
# last of them.
_WRITE_BLOCK: Final = Struct("<HQHQHQHI")
_pack_write: Final = _WRITE_BLOCK.pack
_pack_read: Final = Struct("<HI").pack
_WRITE_BYTES: Final = 36
_READ_BYTES: Final = 6
_unpack_write: Final = _WRITE_BLOCK.unpack_from
_from_bytes: Final = int.from_bytes
_SESSION_HEAD: Final = SESSION | 8 << 8
_SEQUENCE_HEAD: Final = SEQUENCE | 8 << 8
_FLOOR_HEAD: Final = FLOOR | 8 << 8
_DEADLINE_HEAD: Final = DEADLINE_MS | 4 << 8
_FLAGS: Final = tuple(
    b"".join(
        bytes((tag, 0))
        for bit, tag in enumerate((DETAILED, PINGS, RETURNS, EXPIRES, FROM_HANDLER))
        if chosen >> bit & 1
    )
    for chosen in range(32)
)
"""The flags of a context as options, by their bits."""


def parse_options(data: bytes, at: int, end: int) -> dict[int, bytes]:
    """Decodes the options between two offsets; the last of repeated tags counts. Raises
    `ProtocolError`."""
    options: dict[int, bytes] = {}
    while at < end:
        if at + 2 > end:
            raise unreadable("truncated option: its length byte is missing")
        stop = at + 2 + data[at + 1]
        if stop > end:
            raise unreadable(f"option 0x{data[at]:02x} is longer than the options field")
        options[data[at]] = data[at + 2 : stop]
        at = stop
    return options


def encode_options(options: Options) -> bytes:
    """Encodes the options, in the mapping's order."""
    out = bytearray()
    for tag, value in options.items():
        if len(value) > 0xFF:
            raise LocalProtocolError(
                f"option 0x{tag:02x} of {len(value)} bytes: at most 255 fit; shorten the field"
            )
        out += bytes((tag, len(value)))
        out += value
    return bytes(out)


def integer_option(options: Options, tag: int, width: int) -> int | None:
    """Reads an integer of the protocol's own tags: one of another width counts as absent."""
    if tag not in options:
        return None
    value = options[tag]
    return _integer(value) if len(value) == width else None


def _integer(value: bytes) -> int:
    return u32_at(value, 0) if len(value) == 4 else _from_bytes(value, "little")


def refuse_transaction(options: Options) -> None:
    """Refuses a transaction id, for operations that do not support transactions."""
    if integer_option(options, TRANSACTION, 8) is not None:
        raise refused(
            Reason.CONFLICTING_FIELDS,
            "this operation cannot be part of a transaction: omit the transaction id",
        )


def exact_option(options: Options, tag: int, width: int) -> int | None:
    """Reads an integer of our tags, or any in v2: one of another width is refused."""
    if tag not in options:
        return None
    value = options[tag]
    if len(value) != width:
        raise refused(
            Reason.MALFORMED, f"option 0x{tag:02x} of {len(value)} bytes: {width} expected"
        )
    return _integer(value)


def has_own_tag(options: Options) -> bool:
    return any(_OWN_FIRST <= tag <= _OWN_LAST for tag in options)


def read_context(options: Options) -> CallContext | None:
    """Decodes the context that our own client sends; None for other clients."""
    if not has_own_tag(options):
        return None
    consistency = exact_option(options, CONSISTENCY, 1) or 0
    if consistency > 1:
        raise refused(
            Reason.OUT_OF_RANGE, f"invalid read consistency of {consistency}: 0 or 1 allowed"
        )
    fields = (
        exact_option(options, SESSION, 8),
        exact_option(options, SEQUENCE, 8),
        exact_option(options, FLOOR, 8),
        consistency == 1,
        exact_option(options, DEADLINE_MS, 4),
        DETAILED in options,
        PINGS in options,
        RETURNS in options,
        EXPIRES in options,
        FROM_HANDLER in options,
    )
    return build(CallContext, fields)


def read_own_block(data: bytes, at: int, end: int) -> CallContext | None:
    """Decodes the context if the options are exactly what our client sends with most calls, else
    None.

    This fast path for the commonest requests needs one unpack, instead of a loop, a dict and six
    lookups.
    """
    size = end - at
    detailed = size in (_READ_BYTES + 2, _WRITE_BYTES + 2) and u16_at(data, end - 2) == DETAILED
    handler = size == _WRITE_BYTES + 2 and u16_at(data, end - 2) == FROM_HANDLER
    if detailed or handler:
        size -= 2
    if size == _WRITE_BYTES:
        block: tuple[int, int, int, int, int, int, int, int] = _unpack_write(data, at)
        a, session, b, sequence, c, floor, d, ms = block
        if a == _SESSION_HEAD and b == _SEQUENCE_HEAD and c == _FLOOR_HEAD and d == _DEADLINE_HEAD:
            fields = (session, sequence, floor, False, ms, detailed, False, False, False, handler)
            return build(CallContext, fields)
    elif size == _READ_BYTES and u16_at(data, at) == _DEADLINE_HEAD:
        ms = u32_at(data, at + 2)
        return build(
            CallContext, (None, None, None, False, ms, detailed, False, False, False, False)
        )
    return None


def encode_context(context: CallContext) -> bytes:
    """Encodes a context as options, at least one, so that the response is extended."""
    session, sequence, floor, stale, ms, detailed, pings, returns, expires, handler = context
    flags = b""
    if detailed or pings or returns or expires or handler:
        flags = _FLAGS[detailed | pings << 1 | returns << 2 | expires << 3 | handler << 4]
    try:
        if not stale and ms is not None:
            if session is None and sequence is None and floor is None:
                return _pack_read(_DEADLINE_HEAD, ms) + flags
            if session is not None and sequence is not None and floor is not None:
                a, b, c, d = _SESSION_HEAD, _SEQUENCE_HEAD, _FLOOR_HEAD, _DEADLINE_HEAD
                return _pack_write(a, session, b, sequence, c, floor, d, ms) + flags
    except struct.error as error:
        raise LocalProtocolError(
            f"a number in the request's call context does not fit its field: {error}"
        ) from error
    return encode_options(_context_options(context)) + flags


def _context_options(context: CallContext) -> dict[int, bytes]:
    """All but the flags."""
    options: dict[int, bytes] = {}
    if context.session is not None:
        options[SESSION] = u64(context.session)
    if context.sequence is not None:
        options[SEQUENCE] = u64(context.sequence)
    if context.floor is not None:
        options[FLOOR] = u64(context.floor)
    if context.stale or context.deadline_ms is None:
        options[CONSISTENCY] = u8(context.stale)
    if context.deadline_ms is not None:
        options[DEADLINE_MS] = u32(context.deadline_ms)
    return options
