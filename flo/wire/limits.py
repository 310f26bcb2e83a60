"""Limits of every field, and the refusals for values outside them.

A refusal names the field, its size and the limit. It affects one request; the connection stays
open.
"""

from __future__ import annotations

from typing import Final

from flo.wire.errors import ProtocolError, refused
from flo.wire.run_terms import NAME_BYTES_MAX, TEXT_BYTES_MAX
from flo.wire.status import Reason

NAMESPACE_BYTES_MAX: Final = 63
# A key is stored after its namespace and a separator.
KEY_WITH_NAMESPACE_BYTES_MAX: Final = 4095
ROUTING_KEY_BYTES_MAX: Final = 4096
VALUE_BYTES_MAX_DEFAULT: Final = 1 << 20
# Limit of the v2 table: with the longest names, this is exactly a frame of 256 KiB.
V2_VALUE_BYTES_MAX: Final = 253_817
# For responses with messages or records, without the header. These clients read much longer answers
# than the requests that they send: this holds the largest value with its names and headers.
V2_ANSWER_BYTES_MAX: Final = VALUE_BYTES_MAX_DEFAULT + (64 << 10)
V2_DOCUMENT_BYTES_MAX: Final = 252_819
JSON_PATH_BYTES_MAX: Final = 1024
# The current version of a key and 64 before it.
HISTORY_ENTRIES_MAX: Final = 65
MGET_KEYS_MAX: Final = 256
# For one page of namespaces.
NAMESPACES_MAX: Final = 1000
QUOTA_MAX: Final = 1 << 50
"""The highest limit that an operator can set, in messages or bytes."""
LIMITED_MAX: Final = 1000
"""Namespaces with a limit, and queues with limits in one partition."""
V1_SCAN_LIMIT_MAX: Final = 1000
V2_SCAN_LIMIT_MAX: Final = 1024
V2_CURSOR_BYTES_MAX: Final = 64
V1_CURSOR_BYTES_MAX: Final = 4096
APPEND_RECORDS_MAX: Final = 1000
HEADERS_MAX: Final = 256
# For one read, group read or claim of a stream.
READ_LIMIT_MAX: Final = 1000
# For one import command.
IMPORT_ROWS_MAX: Final = 1000
STREAM_PARTITIONS_MAX: Final = 1024
STREAM_LIST_LIMIT_MAX: Final = 1000
GROUP_NAME_BYTES_MAX: Final = 255
GROUP_LIST_LIMIT_MAX: Final = 1000
# The number of milliseconds in 2^64 nanoseconds.
TTL_MS_MAX: Final = 18_446_744_073_709
WAIT_MS_MAX: Final = 300_000
# For one dequeue or peek.
QUEUE_COUNT_MAX: Final = 100
QUEUE_DLQ_LIMIT_MAX: Final = 1000
QUEUE_LIST_LIMIT_MAX: Final = 1000
QUEUE_BATCH_ITEMS_MAX: Final = 1000
# Also the number of dead letters that a queue keeps.
QUEUE_SEQUENCES_MAX: Final = 10_000
QUEUE_ATTEMPTS_MAX: Final = 0xFFFF
# For one ack, nack or touch of a group.
GROUP_IDS_MAX: Final = 10_000
GROUP_DELIVERIES_MAX: Final = 0xFF
GROUP_STANDBYS_MAX: Final = 0xFFFF
# For leases and timeouts of groups, whose fields have four bytes.
LEASE_MS_MAX: Final = 0xFFFF_FFFF
RETENTION_MAX: Final = 0xFFFF_FFFF_FFFF_FFFF
RETENTION_AGE_S_MAX: Final = TTL_MS_MAX // 1000
WORKER_LIST_LIMIT_MAX: Final = 1024
# Of an action.
DESCRIPTION_BYTES_MAX: Final = 2048
# What the integer fields of the wire hold.
U8_MAX: Final = 0xFF
U16_MAX: Final = 0xFFFF
U32_MAX: Final = 0xFFFF_FFFF
U64_MAX: Final = 0xFFFF_FFFF_FFFF_FFFF
I64_MIN, I64_MAX = -(1 << 63), (1 << 63) - 1


def check_namespace(namespace: bytes) -> None:
    if len(namespace) > NAMESPACE_BYTES_MAX:
        raise refused(
            Reason.FIELD_TOO_LONG,
            f"namespace of {len(namespace)} bytes: at most {NAMESPACE_BYTES_MAX} allowed",
        )
    # Routing joins namespace and key with a NUL, so a NUL inside could make two names equal.
    if 0 in namespace:
        raise refused(Reason.MALFORMED, "namespace contains a NUL byte")


def check_key(namespace: bytes, key: bytes) -> None:
    if not key or len(namespace) + len(key) > KEY_WITH_NAMESPACE_BYTES_MAX or 0 in key:
        raise _bad_key(namespace, key)


def check_queue(namespace: bytes, queue: bytes) -> None:
    """Names of queues follow the rules for keys."""
    if not queue or len(namespace) + len(queue) > KEY_WITH_NAMESPACE_BYTES_MAX or 0 in queue:
        raise _bad_key(namespace, queue, "queue name")


def check_stream(namespace: bytes, stream: bytes) -> None:
    """So do names of streams."""
    if not stream or len(namespace) + len(stream) > KEY_WITH_NAMESPACE_BYTES_MAX or 0 in stream:
        raise _bad_key(namespace, stream, "stream name")


def check_prefix(namespace: bytes, prefix: bytes) -> None:
    """Prefixes follow the rules for keys, but may be empty."""
    if prefix:
        check_key(namespace, prefix)


def _bad_key(namespace: bytes, key: bytes, field: str = "key") -> ProtocolError:
    if not key:
        return refused(Reason.MALFORMED, f"{field} is empty")
    key_bytes_max = KEY_WITH_NAMESPACE_BYTES_MAX - len(namespace)
    if len(key) > key_bytes_max:
        return refused(
            Reason.FIELD_TOO_LONG,
            f"{field} of {len(key)} bytes: at most {key_bytes_max} allowed in this namespace",
        )
    return refused(Reason.MALFORMED, f"{field} contains a NUL byte")


def check_length(field: str, value: bytes, bytes_max: int) -> None:
    if len(value) > bytes_max:
        raise refused(
            Reason.FIELD_TOO_LONG, f"{field} of {len(value)} bytes: at most {bytes_max} allowed"
        )


def check_name(field: str, name: bytes) -> bytes:
    """For names of actions, and ids of their runs and workers."""
    check_length(field, name, NAME_BYTES_MAX)
    if not name or 0 in name:
        raise _bad_key(b"", name, field)
    return name


def cut_text(text: bytes, bytes_max: int = TEXT_BYTES_MAX) -> bytes:
    """The beginning of a text as valid UTF-8: official SDKs lose a response with anything else."""
    valid = text[: bytes_max + 3].decode(errors="replace").encode()
    return valid[:bytes_max].decode(errors="ignore").encode()


def check_range(field: str, value: int, *, least: int, most: int) -> None:
    if not least <= value <= most:
        raise refused(Reason.OUT_OF_RANGE, f"{field} of {value}: {least} to {most} allowed")


def check_routing_key(routing_key: bytes | None) -> bytes | None:
    if routing_key is not None:
        check_length("routing key", routing_key, ROUTING_KEY_BYTES_MAX)
    return routing_key


def check_ttl_ms(ttl_ms: int) -> int:
    check_range("TTL in milliseconds", ttl_ms, least=0, most=TTL_MS_MAX)
    return ttl_ms


def check_wait_ms(wait_ms: int) -> int:
    check_range("wait in milliseconds", wait_ms, least=0, most=WAIT_MS_MAX)
    return wait_ms


def check_delay_ms(delay_ms: int) -> int:
    # The same maximum as for a time to live.
    check_range("delay in milliseconds", delay_ms, least=0, most=TTL_MS_MAX)
    return delay_ms


# --- for requests that were not read from the wire, see `rules` ---


def in_range(number: object, least: int, most: int) -> bool:
    """Whether this is an `int` within the bounds. A float or a bool is none."""
    return type(number) is int and least <= number <= most


def is_flag(flag: object) -> bool:
    """Whether this is a `bool`. 0, 1 and None are none."""
    return type(flag) is bool
