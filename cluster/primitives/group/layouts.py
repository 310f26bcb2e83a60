"""Command layouts of consumer groups, as stored in the log."""

from __future__ import annotations

from typing import Final, TypeAlias

GROUP_CREATE = 0x150
GROUP_JOIN = 0x151
GROUP_LEAVE = 0x152
GROUP_READ = 0x153
GROUP_ACK = 0x154
GROUP_CLAIM = 0x155
GROUP_NACK = 0x159
GROUP_TOUCH = 0x15A
GROUP_DELETE = 0x15C
GROUP_CONFIGURE = 0xF020
GROUP_SETTLE = 0xF021
GROUP_SET_RETRIES = 0xF022
GROUP_DLQ_REQUEUE = 0xF024
GROUP_DLQ_PURGE = 0xF025

IDS_MAX: Final = 10_000
"""Maximum ids in one acknowledgement, since a command must stay short."""

WAIT_FOR_RECORDS: Final = 0
"""What an empty read waits for: records for the group."""
WAIT_FOR_LEASE: Final = 1
"""The end of the current lease on an exclusive group."""
WAIT_FOR_KEYS: Final = 2
"""Records in slots that the consumer may take; in a key_shared group each consumer has its own
topic."""
WAIT_FOR_FREE_KEYS: Final = 3
"""Like `WAIT_FOR_KEYS`, for a read that takes only the first record of keys that nobody holds."""

GroupCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes]
"""Delete, or purge of dead letters: namespace, stream, group"""
GroupCreateCommand: TypeAlias = tuple[
    *tuple[int, int, int, int, bytes, bytes, bytes, int, int | None, int | None, int],
    *tuple[int | None, int | None, int | None, int | None],
]
"""namespace, stream, group, mode; the first id in two parts, 1 to start at the end; settings as
below"""
GroupConfigureCommand: TypeAlias = tuple[
    *tuple[int, int, int, int, bytes, bytes, bytes],
    *tuple[int | None, int | None, int | None, int | None],
]
"""namespace, stream, group; ack_timeout_ms, max_deliver, max_standbys, slots (None: unchanged)"""
MemberCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes]
"""Join or leave: namespace, stream, group, consumer"""
GroupReadCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, int, int, int]
"""namespace, stream, group, consumer, limit, what to wait for if there is nothing, maximum bytes of
the response"""
READ_LIMIT_AT: Final = 8
READ_WAITS_AT: Final = 9
READ_MAX_BYTES_AT: Final = 10
Ids: TypeAlias = tuple[tuple[int, int], ...]
AckCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, Ids]
"""namespace, stream, group, consumer, ids"""
IDS_AT: Final = 8
NackCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, Ids, int]
"""namespace, stream, group, consumer, ids, delay_ms"""
TouchCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, Ids, int | None]
"""namespace, stream, group, consumer, ids, extend_ms (None: the group's ack timeout)"""
Report: TypeAlias = tuple[int, int, int, int, int | None]
"""the id in two parts, token, outcome, ms (None: the group's setting)"""
SettleCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, tuple[Report, ...]]
"""namespace, stream, group, consumer, reports"""
REPORTS_AT: Final = 8
SetRetriesCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, bytes, int | None, int | None
]
"""namespace, stream, group, first_ms, max_ms (None: unchanged)"""
RequeueCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, Ids, int]
"""namespace, stream, group, ids, delay_ms"""
REQUEUE_IDS_AT: Final = 7
ClaimCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, bytes, bytes, int, int, int, int, int
]
"""namespace, stream, group, consumer, min_idle_ms, the first id in two parts, limit, maximum bytes
of the response"""
CLAIM_LIMIT_AT: Final = 11
