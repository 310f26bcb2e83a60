"""The system keys by which a partition and the follower of its events tell each other how far they
are."""

from typing import Final

from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.run_ids import ID_BYTES

EVENT_CURSOR: Final = system_key(b"", b"events")
"""A partition that has it for a namespace follows that namespace's events."""
OVERDUE: Final = system_key(b"", b"overdue/")
"""Begins the keys of the runs whose waits time out once the events up to a time are delivered."""


def overdue_key(at_ms: int, run: bytes) -> bytes:
    return OVERDUE + (at_ms.to_bytes(8, "big") + run).hex().encode()


def overdue_of(key: bytes) -> tuple[int, bytes] | None:
    """The time and the run; None for a key that `overdue_key` has not made."""
    try:
        named = bytes.fromhex(key.removeprefix(OVERDUE).decode())
    except ValueError:
        return None
    return (int.from_bytes(named[:8], "big"), named[8:]) if len(named) == 8 + ID_BYTES else None
