"""Requests and responses about the time to live of a key, and about all keys with a prefix.

They are in `messages` too, with the unions of all requests and responses.
"""

from __future__ import annotations

from flo.wire.messages.named_tuple import NamedTuple

ADDED_MAX = 256
REMOVED_MAX = 4096
"""Members that one `KvWatchSet` may add, and remove."""


class KvTtl(NamedTuple):
    """Returns how long a key still lives."""

    namespace: bytes
    key: bytes


class KvTtlLeft(NamedTuple):
    """The version of a key, and the milliseconds until it expires; None if it does not."""

    version: int
    left_ms: int | None


class KvDeletePrefix(NamedTuple):
    """Deletes a few of the keys with a prefix in one partition: the first ones after `after`."""

    partition: int
    namespace: bytes
    prefix: bytes
    after: bytes = b""


class KvPrefixDeleted(NamedTuple):
    """How many keys were deleted, and the last one if there may be more."""

    deleted: int
    last: bytes | None


class KvWatchCursor(NamedTuple):
    """What a watching client knows of a partition; `cluster/primitives/kv/watch.py` explains it.

    `KvWatchCursor(0, 0, 0, b"")` begins with all present keys, and `KvWatchCursor(v, v, 0, None)`
    with the first change after version `v`.
    """

    gone: int
    written: int
    since: int
    listed: bytes | None


class KvWatch(NamedTuple):
    """Returns what has changed in one partition: of the keys with a prefix, or of the only key
    `prefix` if `exact` is set.

    Without a place it begins with the next change. With `wait_ms` it waits for one.
    """

    partition: int
    namespace: bytes
    prefix: bytes
    exact: bool
    place: KvWatchCursor | None
    wait_ms: int = 0


class KvChange(NamedTuple):
    """The present state of a key that has changed; `value` is None if it is gone. The version of a
    counter has `COUNTER_MARK`."""

    key: bytes
    version: int
    value: bytes | None


class KvChanges(NamedTuple):
    """Changes, and the place to continue from.

    `lost`: keys may be gone of which the client was not told, and all present ones follow. `more`:
    the next response has further changes.
    """

    lost: bool
    more: bool
    place: KvWatchCursor
    changes: tuple[KvChange, ...]


class KvSetMember(NamedTuple):
    """A watch in a set, under a number that its client chooses; the fields are as in `KvWatch`.
    With `at_once` it is answered even if nothing has changed."""

    number: int
    prefix: bytes
    exact: bool
    at_once: bool
    place: KvWatchCursor | None


class KvWatchSet(NamedTuple):
    """Changes a set of watches at the leader of a partition, and returns what has changed for its
    members; `cluster/primitives/kv/watch_sets.py` explains it.

    `set_id` is random. `sequence` numbers the requests from 1; `base` and `revision` are from the
    last response, or 0.
    """

    partition: int
    namespace: bytes
    set_id: int
    base: int
    sequence: int
    revision: int
    removed: tuple[int, ...]
    added: tuple[KvSetMember, ...]
    wait_ms: int = 0


class KvSetChanges(NamedTuple):
    """The changes of some members, by their numbers. The others have none up to `revision`.

    `sequence` is that of the last request that the leader has had; 0 if it does not know the set.
    `refused` members were not added, because the partition has too many watches.
    """

    sequence: int
    revision: int
    refused: tuple[int, ...]
    changed: tuple[tuple[int, KvChanges], ...]
