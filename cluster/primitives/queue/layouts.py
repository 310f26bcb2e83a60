"""Command layouts of queues, as stored in the log."""

from __future__ import annotations

from typing import Final, TypeAlias

ENQUEUE = 0x170
DEQUEUE = 0x171
ACK = 0x172
NACK = 0x174
DLQ_REQUEUE = 0x178
TOUCH = 0x17D
PURGE = 0x17F
ENQUEUE_BATCH = 0xF002
DLQ_PURGE = 0xF010
CONFIGURE = 0xF011
SETTLE = 0xF012
SET_RETRIES = 0xF013
DLQ_REQUEUE_AFTER = 0xF014
DELETE = 0xF038

EnqueueCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, int, int, bytes | None]
"""namespace, queue, payload, priority, delay_ms, deduplication key"""
BatchItem: TypeAlias = tuple[bytes, int, int, bytes | None]
"""payload, priority, delay_ms, deduplication key"""
EnqueueBatchCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, tuple[BatchItem, ...]]
"""namespace, queue, items"""
BATCH_ITEMS_AT: Final = 6
DequeueCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int, int | None, int]
"""namespace, queue, count, visibility_ms (None: the queue's), maximum bytes of the response"""
DEQUEUE_COUNT_AT: Final = 6
SequencesCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, tuple[int, ...]]
"""Acknowledge, or requeue dead letters: namespace, queue, sequences"""
SEQUENCES_AT: Final = 6
NackCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, tuple[int, ...], int]
"""namespace, queue, sequences, 1 to make them dead letters"""
TouchCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, tuple[int, ...], int | None]
"""namespace, queue, sequences, extend_ms (None: the queue's visibility timeout)"""
PurgeCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes]
"""Purge messages or dead letters: namespace, queue"""
DeleteCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int]
"""namespace, queue, 1 to delete one that holds messages"""
ConfigureCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, int | None, int | None, int | None
]
"""namespace, queue, delivery, visibility_ms, max_attempts (None: unchanged)"""
Report: TypeAlias = tuple[int, int, int, int | None]
"""sequence, token, outcome, ms"""
SETTLED_SEQUENCE_AT: Final = 0
SETTLED_TOKEN_AT: Final = 1
SETTLED_OUTCOME_AT: Final = 2
SettleCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, tuple[Report, ...]]
"""namespace, queue, reports"""
SETTLE_REPORTS_AT: Final = 6
SetRetriesCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int | None, int | None]
"""namespace, queue, first_ms, max_ms (None: unchanged)"""
RequeueAfterCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int, int, tuple[int, ...]]
"""namespace, queue, delay_ms, 1 for all dead letters, else the sequences"""
REQUEUE_SEQUENCES_AT: Final = 8
