"""How the rows of streams, their keys and their groups must agree, once no garbage is left."""

from collections import Counter
from itertools import takewhile

from cluster.primitives.group import dead_letters, due_index, rows
from cluster.primitives.group.members import find_slot, scan_members
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.retained_versions import STREAM
from cluster.primitives.objects import name_of_id, object_key, scan_objects
from cluster.primitives.stream.gaps import count_from, gaps_prefix, ordinal_at
from cluster.primitives.stream.rows import (
    FIRST_ID,
    decode_stream,
    find_record,
    is_gone,
    records_prefix,
    scan_records,
)
from cluster.state.store import Table


def audit_streams(txn):
    streams = dict(scan_objects(txn, b"\x00s", b"", decode_stream))
    keys = keyspace.scan(txn, b"", b"\x00\xff")
    assert {full: each.head[:8] for full, each in keys if each.kind == STREAM} == {
        full[2:]: records_prefix(each.stream_id) for full, each in streams.items() if each.has_key
    }
    expected = Counter()
    for full, stream in streams.items():
        assert name_of_id(txn, stream.stream_id) == full
        _audit_stream(txn, stream, expected)
    expected[Table.KV] -= len(list(keyspace.scan(txn, b"\x00g", b"")))
    for table in expected.keys() - {Table.KV}:
        expected[table] -= len(list(txn.scan(table, b"")))
    assert not any(expected.values()), expected
    assert streams or not any(list(txn.scan(table, b"")) for table in _TABLES)


_TABLES = (
    *(Table.STREAM_RECORDS, Table.STREAM_PARTS, Table.TIMERS),
    *(Table.GROUP_PENDING, Table.GROUP_DUE, Table.GROUP_MEMBERS),
)


def _audit_stream(txn, stream, expected):
    records = list(scan_records(txn, stream, FIRST_ID))
    assert len(records) == stream.count
    assert not records or records[0].ordinal == stream.removed
    for index, each in enumerate(records):
        assert ordinal_at(txn, stream, index) == each.ordinal
        assert count_from(txn, stream, each) == len(records) - index
    assert sum(len(each.payload) for each in records) == stream.payload_bytes
    assert not records or records[-1].id <= stream.last
    expected.update(dict.fromkeys(_TABLES, 0))
    expected[Table.STREAM_RECORDS] += len(records)
    expected[Table.STREAM_PARTS] += len(records) * (stream.partitions > 1)
    expected[Table.STREAM_PARTS] += _count_nodes(txn, stream, records)
    expected[Table.TIMERS] += stream.age_timer_ms > 0
    head = object_key(b"g", records_prefix(stream.stream_id), b"")
    groups = dict(scan_objects(txn, head, b"", rows.decode_group))
    assert len(groups) == stream.groups
    expected[Table.KV] += len(groups)
    for full, group in groups.items():
        prefix = rows.group_prefix(stream.stream_id, group.group_id)
        assert rows.find_group_name(txn, prefix) == full[len(head) :]
        _audit_group(txn, stream, group, prefix, expected)


def _count_nodes(txn, stream, records):
    """A node of the tree of gaps needs a remaining record below it, or room for the next ones."""
    prefix, count = gaps_prefix(stream.stream_id), 0
    ordinals = [*(each.ordinal for each in records), stream.appended]
    for key, _ in txn.scan(Table.STREAM_PARTS, prefix):
        if not key.startswith(prefix):
            break
        end, span = int.from_bytes(key[-9:-1], "big"), 32 ** (key[-1] + 1)
        assert stream.deleted
        assert any(end - span <= each < end for each in ordinals)
        count += 1
    return count


def _audit_group(txn, stream, group, prefix, expected):
    entries = {rows.id_of_key(key): each for key, each in rows.scan_entries(txn, prefix, FIRST_ID)}
    assert len(entries) == group.pending
    for of, entry in entries.items():
        assert of >= group.swept
        assert is_gone(txn, stream, of) or find_record(txn, stream.stream_id, of) is not None
        assert 0 <= entry.counted <= entry.deliveries
    due = [rows.id_of_key(key) for key, _ in rows.scan_due(txn, prefix, FIRST_ID)]
    assert [of for of in due if of in entries] == [
        of for of, each in entries.items() if each.state == rows.DUE
    ]
    assert (len(due), len(set(due) - set(entries))) == (group.due, group.parked)
    assert group.free == group.due or group.mode == rows.KEY_SHARED
    members = dict(scan_members(txn, prefix))
    assert sum(each.joined for each in members.values()) == group.members
    assert {name: each.entries for name, each in members.items() if each.entries} == Counter(
        each.consumer for each in entries.values()
    )
    dead = dict(dead_letters.scan(txn, group, FIRST_ID))
    assert len(dead) == group.letters
    assert not dead.keys() & entries.keys()
    expected[Table.GROUP_PENDING] += len(entries) + len(dead)
    expected[Table.GROUP_DUE] += len(due)
    expected[Table.GROUP_MEMBERS] += 1 + len(members)
    slots = takewhile(
        lambda row: row[0].startswith(prefix + b"\x00"),
        txn.scan(Table.GROUP_MEMBERS, prefix + b"\x00"),
    )
    slot_rows = len(list(slots))
    expected[Table.GROUP_MEMBERS] += slot_rows
    if group.by_key and not group.is_converting:
        assert slot_rows == _audit_keys(txn, prefix, entries)
    expected[Table.TIMERS] += sum(map(rows.has_timer, entries.values()))
    expected[Table.TIMERS] += group.lease_timer_ms > 0


def _audit_keys(txn, prefix, entries):
    """Checks the slots and the index of a group that orders by key; returns their rows."""
    due, opened, count = {}, {}, 0
    for key, slot in rows.scan_due(txn, prefix, FIRST_ID):
        due.setdefault(slot, []).append(rows.id_of_key(key))
    for of in due.pop(rows.NO_SLOT, []):
        opened.setdefault(b"", []).append((of, rows.NO_SLOT))
    for slot in ({each.slot for each in entries.values()} | set(due)) - {rows.NO_SLOT}:
        assert slot >= rows.KEY_SLOTS_FROM
        mine, ids = [each for each in entries.values() if each.slot == slot], due.get(slot, [])
        holders = [each.consumer for each in mine if each.state == rows.LEASED]
        paused = sum(each.state == rows.PAUSED for each in mine)
        held = find_slot(txn, prefix, slot)
        if held is None:
            assert (holders, paused, ids) == ([], 0, [])
            continue
        assert holders == [held.consumer] * held.entries
        assert (held.paused, held.due) == (paused, len(ids))
        listed = list(due_index.scan_slot(txn, prefix, slot, FIRST_ID))
        assert listed == [(of, of not in entries) for of in ids]
        count += 1 + len(ids)
        if ids and not paused:
            opened.setdefault(held.consumer, []).append((ids[0], slot))
    for holder, slots in opened.items():
        assert list(due_index.scan_open(txn, prefix, holder)) == sorted(slots)
        count += len(slots)
    return count
