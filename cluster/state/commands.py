"""The encoding of log entries and their commands.

An entry is msgpack `[entry_version, stamp_ms, [command, ...]]`; without commands it only carries
the current time. A command is `[code, session, sequence, floor, ...arguments]` with the operation
code of the wire protocol. `floor` is the lowest sequence number that the client still waits for.
Session 0 means that the command is not deduplicated. Old entries must stay readable, so a layout
never changes: a new one gets a new code or a new entry version.

Commands and rows are plain tuples, since named ones are slow to create. A constant that ends in
`_AT` is the index of a field. It is a `Final` literal, which mypy and mypyc treat as the number.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.state.errors import UnknownCommand
from cluster.state.packing import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Sequence

ENTRY_VERSION: Final = 1

DEFER_CLEANUP: Final = 0x10
"""A flag in the entry version: the entry leaves the cleanup of expired and deleted data to later
entries."""
DEFER_TIMERS: Final = 0x20
"""A flag in a log entry's format version byte: applying the entry runs no due timers, such as lease
timeouts, and leaves them to later entries."""
_DEFER_ALL: Final = DEFER_CLEANUP | DEFER_TIMERS

OPEN_SESSION: Final = 0xF001

CODE_AT: Final = 0
SESSION_AT: Final = 1
SEQUENCE_AT: Final = 2
FLOOR_AT: Final = 3
ARGUMENTS_AT: Final = 4

# The arguments for one key, queue or stream begin with its namespace and name.
NAMESPACE_AT: Final = 4
NAME_AT: Final = 5
NAMES_END: Final = 6

# Namespace and name in the arguments alone, as reads and blocked calls have them.
ARG_NAMESPACE_AT: Final = 0
ARG_NAME_AT: Final = 1
ARG_NAMES_END: Final = 2

# Indexes in a nested command, such as a post or an operation of a commit: `[code, ...arguments]`.
NESTED_ARGUMENTS_AT: Final = 1
NESTED_NAMESPACE_AT: Final = 1
NESTED_NAME_AT: Final = 2
NESTED_SHIFT: Final = 3
"""How many positions earlier an argument is in a command that is nested in another, since nested
commands omit the three session fields."""

Item: TypeAlias = "int | bytes | Sequence[Item] | None"
"""Type of the fields of commands and results; sequences are decoded to tuples."""
Command: TypeAlias = tuple[Item, ...]
"""A command's fields: operation code, session id, sequence number, the lowest sequence number that
the client still waits for (floor), then the operation's arguments."""
DecodedCommand: TypeAlias = tuple[int, int, int, int, *tuple[Item, ...]]
"""A command tuple from a log entry: four validated integers (operation code, session id, sequence
number, and the session's lowest unacknowledged sequence number), then the arguments."""
OpenSessionCommand: TypeAlias = tuple[int, int, int, int, int]
"""The command that opens a session. Its argument is a token of 64 random bits chosen by the client;
the same token gets the same session."""
TOKEN_AT: Final = 4

Result: TypeAlias = tuple[Item, ...]
"""A command's result. `(0, ...)` is success, anything else a refusal: a `Reason` value or a status
code of this module. If a reason has several causes, a text follows it."""
STATUS_AT: Final = 0

SESSION_UNKNOWN: Final = 1001
"""The session never existed or has expired. The command did not run now, but an earlier copy may
have."""
BELOW_FLOOR: Final = 1002
"""The client no longer waits for this sequence number. The command did not run now, but an earlier
copy may have."""
EMPTY: Final = 1003
"""The status of a dequeue or pop that found no data and changed nothing. This result is not stored,
so the same sequence number can run again when there is data."""
GROUP_LOCKED: Final = 1004
"""The result code for a consumer that cannot join an exclusive consumer group, where one consumer
is active at a time, because too many already wait to take over."""
FROZEN: Final = 1005
"""The result code for a write to a partition that an operator has made read-only. It is not cached
in the client's session, so a retry can succeed after the freeze."""
QUEUE_FULL: Final = 1010
"""The status for a queue at its limit. It is followed by namespace and name, the unit, the limit,
the usage, and the amount that was to be added."""
OVER_LIMIT: Final = 1011
"""The result code for a command that the leader refused because of a quota. The result's second
field is a message that names the quota."""
CONSUMED: Final = b"consumed"
"""Marks a result whose messages were deleted from their queue, so that only the result has them."""
REPLIES: Final = b"replies"
"""Marks a result with the replies of Redis commands, which may be large."""
MARK_AT: Final = 1
CONTENT_AT: Final = 2
"""The index of the messages or Redis replies in a result tuple `(0, type tag, content)`."""

_Entry: TypeAlias = tuple[int, int, tuple[DecodedCommand, ...]]


def encode_entry(stamp_ms: int, commands: Sequence[Command], deferred: int = 0) -> bytes:
    """The payload of a log entry. `stamp_ms` is the leader's time, unix milliseconds."""
    return pack((ENTRY_VERSION | deferred, stamp_ms, commands))


def entry_head(stamp_ms: int, deferred: int = 0) -> bytes:
    """The bytes of an entry's payload before its array of commands: version and timestamp."""
    return encode_entry(stamp_ms, (), deferred)[:-1]


def deferred_by(payload: bytes) -> int:
    """Returns the flags with which a valid encoded log entry postpones cleanup (`DEFER_CLEANUP`) or
    due timers (`DEFER_TIMERS`) to later entries."""
    return payload[1] & _DEFER_ALL


def decode_entry(
    payload: bytes, field_counts: dict[int, int]
) -> tuple[int, tuple[DecodedCommand, ...]]:
    """Time and commands of an entry. `field_counts` has the number of fields of each known command.

    Raises `UnknownCommand` for a version, code or layout that this version does not know.
    """
    try:
        version, stamp_ms, commands = cast(_Entry, unpack(payload))
        if version & ~_DEFER_ALL != ENTRY_VERSION:
            raise UnknownCommand(
                f"unsupported log entry version {version!r}; this node supports version "
                f"{ENTRY_VERSION}"
            )
        for command in commands:
            if field_counts.get(command[CODE_AT]) != len(command):
                raise UnknownCommand(
                    f"unknown log command {command[CODE_AT]!r} with {len(command)} fields"
                )
    except (ValueError, TypeError, IndexError) as error:
        raise UnknownCommand(
            f"cannot decode a log entry of {len(payload)} bytes: {error}"
        ) from error
    return stamp_ms, commands
