"""Posts: commands that another command leaves behind, for any partition.

A row of POSTS is `target partition + number -> post`. Numbers rise and have gaps.
"""

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.runs.layouts import FORGET, LAST_POSTS_AT, TRACKED
from cluster.primitives.sizes import bytes_of
from cluster.primitives.stream.layouts import STREAM_APPEND, STREAM_APPEND_KEYED
from cluster.state.checksum import seal, unseal
from cluster.state.commands import CODE_AT, NESTED_NAME_AT, NESTED_NAMESPACE_AT
from cluster.state.fields import ROW_KEY_AT
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.routing import partition_of, partition_of_slot, stream_home
from flo.wire.runs.run_ops import RULE, START

if TYPE_CHECKING:
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.context import BaseStateMachineContext
    from cluster.state.store import ReadTransaction, WriteTransaction

POSTED: Final = b"o"
"""The topic that a new row touches."""
ROWS_MAX = 100_000
BYTES_MAX = 64 << 20
"""With so many undelivered posts, clients cannot add work."""
ENTRY_ROOM = 4 << 20
"""What the posts of one log entry may cost before their consequences are left to later entries."""
BATCH_MAX: Final = 256
_BATCH_BYTES: Final = 256 << 10
_POST_COST: Final = 1024
_REMOVED_MAX: Final = 16 * BATCH_MAX

_KEY: Final = Struct(">HQ")
_SIZE_KEY: Final = b"posts"
_SIZE: Final = Struct("<QQ")


class PartitionOutbox:
    """The posts that a partition makes."""

    def __init__(self, partition: int, partition_count: int) -> None:
        self.partition = partition
        self.partition_count = partition_count
        self.here: deque[Fields] = deque()
        """Posts for this partition, which run as soon as the present command is complete."""
        self.callers: dict[bytes, bytes] = {}
        """By the number of a run, the place of a caller that its end may answer. Only a hint, which
        saves most ends a scan."""
        self.room = ENTRY_ROOM
        self.rows = 0
        self.nbytes = 0
        self.rejections = 0
        """Posts without a receipt that this replica has rejected since its start."""
        self._changed = False

    @property
    def is_full(self) -> bool:
        return self.rows >= ROWS_MAX or self.nbytes >= BYTES_MAX

    @property
    def is_backed_up(self) -> bool:
        """Whether posts that may be lost are dropped, to leave the capacity to the others."""
        return self.rows >= ROWS_MAX // 10 or self.nbytes >= BYTES_MAX // 10

    def load(self, txn: ReadTransaction) -> None:
        self.rows, self.nbytes = _read_size(txn)
        self.here.clear()
        self._changed = False

    def begin_entry(self) -> None:
        self.room = ENTRY_ROOM

    def flush(self, txn: WriteTransaction) -> None:
        if self._changed:
            self._changed = False
            txn.put(Table.META, _SIZE_KEY, seal(_SIZE_KEY, _SIZE.pack(self.rows, self.nbytes)))

    def target_of(self, post: Fields) -> int:
        code, namespace, name = post[CODE_AT], post[NESTED_NAMESPACE_AT], post[NESTED_NAME_AT]
        if code == TRACKED:
            return self.target_of(post[LAST_POSTS_AT][0])
        if code == RULE:
            return partition_of_slot(name, self.partition_count)
        if code >= START and code != FORGET:
            return partition_of_slot(slot_of_id(name), self.partition_count)
        home = stream_home(name) if code in (STREAM_APPEND, STREAM_APPEND_KEYED) else name
        return partition_of(namespace, home, self.partition_count)

    def add(
        self, context: BaseStateMachineContext, post: Fields, *, can_wait: bool = False
    ) -> None:
        """Leaves a post behind. One that `can_wait` may be overtaken by later ones: in an entry
        without capacity it becomes a row even for this partition, which ends chain reactions."""
        target = self.target_of(post)
        self.room -= _POST_COST + bytes_of(post)
        if target == self.partition and (self.room > 0 or not can_wait):
            self.here.append(post)
            return
        key = _KEY.pack(target, context.new_id())
        self.insert(context.txn, key, seal(key, pack(post)))
        context.touch(POSTED, 1)

    def insert(self, txn: WriteTransaction, key: bytes, row: bytes) -> None:
        txn.insert(Table.POSTS, key, row)
        self._count(1, len(row))

    def remove(self, txn: WriteTransaction, target: int, last: int) -> bool:
        """Deletes the rows for a target up to a number; false if some are left for another call."""
        end = _KEY.pack(target, last)
        keys: list[bytes] = []
        for key, row in txn.scan(Table.POSTS, _KEY.pack(target, 0)):
            if key > end or len(keys) == _REMOVED_MAX:
                break
            keys.append(key)
            self._count(-1, -len(row))
        for key in keys:
            txn.delete(Table.POSTS, key)
        return len(keys) < _REMOVED_MAX

    def _count(self, rows: int, nbytes: int) -> None:
        self.rows += rows
        self.nbytes += nbytes
        self._changed = True


def _read_size(txn: ReadTransaction) -> tuple[int, int]:
    row = txn.get(Table.META, _SIZE_KEY)
    return _SIZE.unpack(bytes(_SIZE.size) if row is None else unseal(Table.META, _SIZE_KEY, row))


def read_count(txn: ReadTransaction) -> int:
    """The number of rows. Raises `CorruptState`."""
    return _read_size(txn)[0]


def read_targets(txn: ReadTransaction) -> list[int]:
    """The partitions for which there are rows."""
    targets: list[int] = []
    start = b""
    while (row := next(iter(txn.scan(Table.POSTS, start)), None)) is not None:
        targets.append(_KEY.unpack(row[ROW_KEY_AT])[0])
        start = row[ROW_KEY_AT][:2] + b"\xff" * 9
    return targets


def read_batch(
    txn: ReadTransaction, target: int, after: int, bytes_max: int
) -> tuple[list[int], list[Any]]:
    """Numbers and posts of the next delivery to a target. Raises `CorruptState`."""
    numbers: list[int] = []
    posts: list[Any] = []
    room = min(bytes_max, _BATCH_BYTES)
    for key, row in txn.scan(Table.POSTS, _KEY.pack(target, after + 1)):
        partition, number = _KEY.unpack(key)
        room -= len(row)
        if partition != target or len(posts) == BATCH_MAX or (posts and room < 0):
            break
        numbers.append(number)
        posts.append(unpack(unseal(Table.POSTS, key, row)))
    return numbers, posts
