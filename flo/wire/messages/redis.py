"""Redis commands for one partition, and their replies.

The RESP handler makes these requests of what Redis clients send, and `flo.jobs` sends them itself.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

REDIS_READ: Final = 0xF060
REDIS_WRITE: Final = 0xF061
REDIS_TAKE: Final = 0xF064
REDIS_AWAIT: Final = 0xF065

DATABASES: Final = tuple([b"redis%d" % number for number in range(16)])
"""The namespaces of the numbered databases."""
TAG: Final = b"{.}"
"""Precedes every key of a numbered database, which keeps them in one partition."""

TAGGED: Final = 1
"""Flag: the namespace is one of `DATABASES`, and the keys are stored behind `TAG`."""
RESP3: Final = 2
"""Flag: the replies are in RESP3, not RESP2."""
ATOMIC: Final = 4
"""Flag: the commands are a transaction."""
SCRIPTED: Final = 8
"""Flag of a `RedisWrite`: there are scripts among the commands, so the leader runs them first."""
FLAGS_MAX: Final = TAGGED | RESP3 | ATOMIC | SCRIPTED

COMMANDS_MAX: Final = 10_000
"""Commands in one request, and watched keys, below level 19."""

LARGE_COMMANDS_MAX: Final = 100_000
"""The same from level 19 on, like the following limits."""
LARGE_VALUE_BYTES_MAX: Final = 16 << 20
"""Of one word or string, unless `value_bytes_max` is set."""
LARGE_REQUEST_BYTES_MAX: Final = 32 << 20
"""Of the words of a command, of a transaction, or of the effects of a script."""
LARGE_WORDS_MAX: Final = (1 << 21) + 8
"""Of the same."""
LARGE_PACKED_BYTES_MAX: Final = 48 << 20
"""Of the same as they are packed, with up to 5 more bytes for each word and command."""
LARGE_REPLY_BYTES_MAX: Final = 128 << 20
"""Of the replies to a command or a transaction."""

Watched: TypeAlias = tuple[tuple[bytes, int], ...]
"""Keys with their versions, which the command `WATCH` replies as an array. A missing key has a
number too, which only the partition can compare; 0 just requires that the key is missing."""


class RedisRead(NamedTuple):
    """Commands that change nothing. `commands` is a msgpack array of arrays of bytes."""

    namespace: bytes
    slot: int
    flags: int
    commands: bytes


class RedisWrite(NamedTuple):
    """Any commands. With `ATOMIC`, they run only if the `watched` keys still have their versions;
    else the request is refused with `CAS_MISMATCH`."""

    namespace: bytes
    slot: int
    flags: int
    commands: bytes
    watched: Watched = ()


class RedisBlockingPop(NamedTuple):
    """One blocking command that takes something, such as BLPOP. It waits for `wait_ms`, whatever
    its own timeout says; if nothing came, its reply is empty."""

    namespace: bytes
    slot: int
    flags: int
    commands: bytes
    wait_ms: int = 0


class RedisBlockingRead(NamedTuple):
    """The same for a command that changes nothing, such as XREAD."""

    namespace: bytes
    slot: int
    flags: int
    commands: bytes
    wait_ms: int = 0


class RedisReplies(NamedTuple):
    """The replies of the first commands, each encoded in RESP.

    The other commands did not run, since the partition has had its share of work: the client sends
    them again, in a new request. Of a transaction, all commands run or none.
    """

    replies: tuple[bytes, ...]
