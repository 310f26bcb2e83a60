"""The commands that commit. Each holds all operations of its transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.state.commands import CODE_AT
from flo.wire.messages.kv_ranges import RANGE_UNCHANGED
from flo.wire.runs.run_ops import COMMIT, COMMIT_IF

if TYPE_CHECKING:
    from collections.abc import Sequence

TXN_COMMIT = 0x111
"""The commit below level 7; `flo.wire.runs.run_ops.COMMIT` is that of later levels."""
COMMITS: Final = frozenset((COMMIT, COMMIT_IF))
"""The commands that begin with the fields of `CommitCommand`."""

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
COMMIT_TXN_AT: Final = 4
COMMIT_CHANGES_AT: Final = 5
COMMIT_EXPECTED_AT: Final = 6
COMMIT_POSTS_AT: Final = 7
COMMIT_CONDITIONS_AT: Final = 8
"""Only in `COMMIT_IF`."""
EXPECTED_VERSION_AT: Final = 2


def ranges_of(command: Sequence[Any]) -> list[Operation]:
    """Kind, namespace, prefix, number of keys and digest of each range that a command expects."""
    if command[CODE_AT] != COMMIT_IF:
        return []
    return [each for each in command[COMMIT_CONDITIONS_AT] if each[CODE_AT] == RANGE_UNCHANGED]
