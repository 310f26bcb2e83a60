"""A reservation asks the leader to delay other writes to some keys for one attempt of a
transaction.

It is a commit without changes that expects a version which no key reaches, so every release
answers `CAS_MISMATCH`. That answer follows all earlier writes, since it comes through the log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.messages.kv_ranges import RANGE_UNCHANGED
from flo.wire.messages.run import ExpectedVersion, KvCommitIf, KvCommitWithOutbox

if TYPE_CHECKING:
    from collections.abc import Iterable

RESERVING: Final = (1 << 64) - (1 << 16)
"""The version that a reservation expects, before its milliseconds are added."""
RESERVED_MS_MAX: Final = 2000


def reservation(
    namespace: bytes,
    slot: int,
    keys: Iterable[bytes],
    duration_ms: int,
    prefixes: Iterable[bytes] = (),
) -> KvCommitWithOutbox | KvCommitIf:
    """A duration of 0 ends the session's reservation of these keys. It needs at least one."""
    version = RESERVING + min(duration_ms, RESERVED_MS_MAX)
    expected = tuple([ExpectedVersion(key, version) for key in keys])
    if ranges := tuple([(RANGE_UNCHANGED, prefix, 0, b"") for prefix in prefixes]):
        return KvCommitIf(namespace, slot, expected, conditions=ranges)
    return KvCommitWithOutbox(namespace, slot, expected)
