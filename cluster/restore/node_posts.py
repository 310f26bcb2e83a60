"""Lets posts flow between partitions whose copies end at different moments.

A target skips all posts up to the last number that it has from their source (`deliver`). A source
that is behind would use those numbers again, or has used them in entries that were never committed.
So each mark is lowered to the last post that the source still holds and the target really has.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from struct import Struct
from typing import Any, cast

from cluster.partition.replica import Replica
from cluster.primitives.runs.layouts import (
    DELIVER,
    DELIVER_NUMBERS_AT,
    DELIVER_POSTS_AT,
    DELIVER_SOURCE_AT,
)
from cluster.primitives.runs.posts import read_batch
from cluster.primitives.table import RULES
from cluster.restore.node_replica import OfflineReplicaReader
from cluster.restore.states import ScratchPartitionStores
from cluster.state.checksum import seal, unseal
from cluster.state.commands import CODE_AT, decode_entry
from cluster.state.packing import pack
from cluster.state.store import Table, WriteTransaction
from cluster.storage.records import COMMANDS_KIND

_ROW_KEY = Struct(">HQ")
_MARK = b"in"


def last_post(replica: Replica) -> int:
    """The highest number among the posts that it holds."""
    with replica.view() as (txn, _):
        return max((_ROW_KEY.unpack(key)[1] for key, _ in txn.scan(Table.POSTS, b"")), default=0)


def set_marks(
    states: ScratchPartitionStores,
    copies: Mapping[int, OfflineReplicaReader | None],
    sure: Mapping[int, int],
) -> None:
    """`sure` has, for each partition, the last post of a committed entry. A salvaged partition has
    no copy."""
    for target, copy in copies.items():
        lowered = {}
        for source, mark in _marks(states.replicas[target]).items():
            held = dict(_held(states.replicas[source], target, mark))
            doubtful = {n: post for n, post in held.items() if n > sure.get(source, 0)}
            missed = doubtful.keys() - (_delivered(copy, source, doubtful) if copy else ())
            before = min(missed, default=mark + 1)
            last = max((number for number in held if number < before), default=0)
            if last != mark:
                lowered[source] = last
        if lowered:
            states.change(target, partial(_put_marks, lowered))


def _marks(replica: Replica) -> dict[int, int]:
    marks = {}
    with replica.view() as (txn, _):
        for key, row in txn.scan(Table.META, _MARK):
            if not key.startswith(_MARK):
                break
            if len(key) == len(_MARK) + 2:
                marks[int.from_bytes(key[-2:])] = int.from_bytes(unseal(Table.META, key, row))
    return marks


def _put_marks(marks: Mapping[int, int], txn: WriteTransaction) -> None:
    for source, last in marks.items():
        key = _MARK + source.to_bytes(2)
        txn.put(Table.META, key, seal(key, last.to_bytes(8)))


def _held(source: Replica, target: int, last: int) -> Iterator[tuple[int, bytes]]:
    after = 0
    while after < last:
        with source.view() as (txn, _):
            numbers, posts = read_batch(txn, target, after, 1 << 20)
        yield from ((n, pack(post)) for n, post in zip(numbers, posts, strict=True) if n <= last)
        after = max(numbers, default=last)


def _delivered(
    target: OfflineReplicaReader, source: int, posts: Mapping[int, bytes]
) -> Iterator[int]:
    """Those of the posts that the target's log has, with the same content."""
    for entries in target.batches(target.base, target.end) if posts else ():
        for entry in entries:
            if entry.data[0] != COMMANDS_KIND or len(entry.data) == 1:
                continue
            for command in cast("Any", decode_entry(entry.data[1:], RULES.field_counts)[1]):
                if command[CODE_AT] == DELIVER and command[DELIVER_SOURCE_AT] == source:
                    sent = zip(command[DELIVER_NUMBERS_AT], command[DELIVER_POSTS_AT], strict=False)
                    yield from (number for number, post in sent if posts.get(number) == pack(post))
