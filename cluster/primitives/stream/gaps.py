"""Counts the records that XDEL has deleted behind the first one of a stream.

Their rows are gone, but later records keep their ordinals and byte counts. So a tree over the
ordinals has what is missing: a node has the deleted records and their bytes for each of its 32
children, and the children at height 0 are single ordinals.

    STREAM_PARTS   stream id, 0xFFFF, ordinal after the node, height -> records and bytes, by child

A node has no row if none or all of its records are deleted, so the rows depend on the remaining
records only. Nobody asks what precedes the first record. So a child that has it is not kept up to
date, and a deletion writes only as many nodes as its distance from there needs.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.stream.rows import records_prefix
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.stream.rows import RecordRow, Stream
    from cluster.state.store import ReadTransaction, WriteTransaction

_BITS: Final = 5
_CHILDREN: Final = 1 << _BITS
_NODE: Final = Struct(f"<{2 * _CHILDREN}Q")
_PLACE: Final = Struct(">QB")
_NO_PARTITION: Final = b"\xff\xff"
_SWEPT_MAX: Final = 16
"""Nodes that a trim deletes itself; the rest is garbage."""


def gaps_prefix(stream_id: int) -> bytes:
    return records_prefix(stream_id) + _NO_PARTITION


def add_gap(txn: WriteTransaction, stream: Stream, ordinal: int, nbytes: int) -> None:
    """Counts a deleted record that is not the first."""
    stream.deleted += 1
    stream.deleted_bytes += nbytes
    stream.deletions += 1
    shift = 0
    while ordinal >> shift != stream.removed >> shift:
        key, child = _key(stream, ordinal, shift), ordinal >> shift & _CHILDREN - 1
        node = _read(txn, key)
        node[child] += 1
        node[_CHILDREN + child] += nbytes
        shift += _BITS
        if sum(node[:_CHILDREN]) == 1 << shift:
            txn.delete(Table.STREAM_PARTS, key)
        else:
            txn.put(Table.STREAM_PARTS, key, seal(key, _NODE.pack(*node)))


def deleted_after(txn: ReadTransaction, stream: Stream, ordinal: int) -> tuple[int, int]:
    """The deleted records behind a remaining one, and the bytes of their payloads."""
    count = nbytes = shift = 0
    while stream.deleted and ordinal >> shift != (stream.appended - 1) >> shift:
        node = _read(txn, _key(stream, ordinal, shift))
        following = (ordinal >> shift & _CHILDREN - 1) + 1
        count += sum(node[following:_CHILDREN])
        nbytes += sum(node[_CHILDREN + following :])
        shift += _BITS
    return count, nbytes


def count_from(txn: ReadTransaction, stream: Stream, row: RecordRow | None) -> int:
    """The remaining records from this one on; None stands for the end."""
    if row is None:
        return 0
    return stream.appended - row.ordinal - deleted_after(txn, stream, row.ordinal)[0]


def ordinal_at(txn: ReadTransaction, stream: Stream, index: int) -> int:
    """The ordinal of the remaining record with this index. Beyond either end, it counts on."""
    if index >= stream.count:
        return stream.removed + stream.deleted + index
    if index <= 0 or not stream.deleted:
        return stream.removed + index
    ordinal, shift = stream.removed, 0
    while shift >= 0:
        node, child = _read(txn, _key(stream, ordinal, shift)), ordinal >> shift & _CHILDREN - 1
        while child < _CHILDREN and (1 << shift) - node[child] <= index:
            index -= (1 << shift) - node[child]
            ordinal += 1 << shift
            child += 1
        if child < _CHILDREN:
            shift -= _BITS
            continue
        # Up to a node that also has earlier ordinals: one that begins here may have lost them all.
        while not ordinal >> shift & _CHILDREN - 1:
            shift += _BITS
    return ordinal


def pass_gaps(context: Context, stream: Stream) -> None:
    """Forgets the gaps before the first record, after a trim."""
    txn, prefix = context.txn, gaps_prefix(stream.stream_id)
    left = (
        (0, 0) if stream.removed == stream.appended else deleted_after(txn, stream, stream.removed)
    )
    stream.deleted, stream.deleted_bytes = left
    last = prefix + _PLACE.pack(stream.removed, 0xFF)
    keys: list[bytes] = []
    for key, _ in txn.scan(Table.STREAM_PARTS, prefix):
        if key > last:
            break
        if len(keys) == _SWEPT_MAX:
            context.garbage.add(txn, Table.STREAM_PARTS, prefix, last)
            break
        keys.append(key)
    if not stream.deleted:
        shifts = range(0, stream.appended.bit_length(), _BITS)
        keys += [_key(stream, stream.removed, shift) for shift in shifts]
    for key in keys:
        txn.delete(Table.STREAM_PARTS, key)


def copy_gaps(txn: WriteTransaction, source: Stream, target: Stream) -> None:
    """For a copy with the same ordinals."""
    prefix = gaps_prefix(source.stream_id)
    nodes: list[tuple[bytes, bytes]] = []
    for key, row in txn.scan(Table.STREAM_PARTS, prefix + _PLACE.pack(source.removed + 1, 0)):
        if not key.startswith(prefix):
            break
        nodes.append((key[len(prefix) :], unseal(Table.STREAM_PARTS, key, row)))
    for place, body in nodes:
        key = gaps_prefix(target.stream_id) + place
        txn.put(Table.STREAM_PARTS, key, seal(key, body))


def _key(stream: Stream, ordinal: int, shift: int) -> bytes:
    """Of the node above this ordinal whose children have `1 << shift` ordinals each."""
    end = (ordinal | (_CHILDREN << shift) - 1) + 1
    place: bytes = _PLACE.pack(end, shift // _BITS)
    return gaps_prefix(stream.stream_id) + place


def _read(txn: ReadTransaction, key: bytes) -> list[int]:
    row = txn.get(Table.STREAM_PARTS, key)
    if row is None:
        return [0] * (2 * _CHILDREN)
    return list(_NODE.unpack(unseal(Table.STREAM_PARTS, key, row)))
