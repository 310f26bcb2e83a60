"""The commands that commit. Each holds all operations of its transaction."""

from __future__ import annotations

from typing import Any, TypeAlias

TXN_COMMIT = 0x111
"""The commit below level 7; `flo.wire.runs.run_ops.COMMIT` is that of later levels."""

OPERATIONS_MAX = 256
"""Operations of one transaction."""

Operation: TypeAlias = tuple[Any, ...]
"""A command without session, sequence number and floor: its code, then its arguments."""
Operations: TypeAlias = tuple[Operation, ...]
TxnCommitCommand: TypeAlias = tuple[int, int, int, int, int, Operations]
"""transaction id, operations"""
CommitCommand: TypeAlias = tuple[
    int, int, int, int, int, Operations, tuple[tuple[bytes, bytes, int], ...], Operations
]
"""transaction id or 0, operations, expected versions (namespace, key, version), posts"""
