"""Appends whose records have their own partition keys and deduplication keys."""

from cluster.levels import KEYED_APPENDS
from cluster.primitives.queue.dedup import DEDUP_MS
from cluster.primitives.runs.delivery import level_of_posts
from cluster.primitives.stream.rows import key_hash_of
from cluster.primitives.table import level_of
from cluster.services.import_calls import refuse_page
from cluster.state import timers
from cluster.state.store import Table
from flo._export.documents import to_document, to_row
from flo.wire.admin.export import pack_rows
from flo.wire.messages.export import EXPIRED, KNOWS_ALL, KNOWS_LEVEL_20, WRITTEN, ExportRowKind
from flo.wire.status import Reason
from tests.unit.state import stream_kit as kit
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.helpers import START_MS
from tests.unit.state.stream_kit import Bounds, StreamBench


def once(bench, *keys, at_ms=0):
    """For each key: when its record was appended, its sequence number, and whether it repeats."""
    code, added = bench.one(kit.append_keyed(*[(b"x", None, key) for key in keys]), at_ms=at_ms)
    assert code == 0
    return [(ms - START_MS, sequence, repeated) for ms, sequence, repeated in added]


def test_a_repeat_gets_the_first_id_for_five_minutes_also_after_a_trim_and_a_crash():
    bench = StreamBench(level=KEYED_APPENDS)
    assert once(bench, b"a", None, b"a", None) == [(0, 0, 0), (0, 1, 0), (0, 0, 1), (0, 2, 0)]
    bench.one(kit.trim(bounds=Bounds(max_len=1)))
    bench.crash()
    assert once(bench, b"a", at_ms=DEDUP_MS - 1) == [(0, 0, 1)]
    assert len(bench.records()) == 1
    assert once(bench, b"a", at_ms=DEDUP_MS) == [(DEDUP_MS, 0, 0)]
    bench.run(at_ms=2 * DEDUP_MS)
    assert bench.rows(Table.QUEUE_DEDUP, Table.TIMERS) == 0


def test_a_key_is_free_before_its_timer_has_run():
    bench = StreamBench(level=KEYED_APPENDS)
    keys = [b"%d" % number for number in range(timers.TIMERS_PER_ENTRY + 5)]
    once(bench, *keys)
    assert not any(repeated for _, _, repeated in once(bench, *keys, at_ms=DEDUP_MS))
    assert bench.rows(Table.QUEUE_DEDUP) == bench.rows(Table.TIMERS) == len(keys)


def test_a_new_stream_of_the_same_name_knows_no_key():
    bench = StreamBench(level=KEYED_APPENDS)
    once(bench, b"a")
    bench.one(kit.delete(force=True))
    assert once(bench, b"a", at_ms=1) == [(1, 0, 0)]
    bench.tidy(2 * DEDUP_MS)
    assert bench.rows(Table.QUEUE_DEDUP, Table.TIMERS) == 0


def test_each_record_has_its_own_partition_unless_one_is_given():
    bench = StreamBench(level=KEYED_APPENDS)
    bench.one(kit.create(64))
    items = [(key or b"none", key, None) for key in (b"ada", b"alan", None)]
    bench.one(kit.append_keyed(*items))
    bench.one(kit.append_keyed(*items, partition=9))
    expected = [key_hash_of(b"ada") % 64, key_hash_of(b"alan") % 64, 0, 9, 9, 9]
    assert [each.partition for each in bench.records()] == expected
    refused = bench.one(kit.append_keyed((b"x", None, b"a"), partition=64))
    assert refused[0] == Reason.OUT_OF_RANGE
    assert bench.rows(Table.QUEUE_DEDUP) == 0


def test_keys_are_exported_and_imported():
    bench = StreamBench(level=KEYED_APPENDS)
    once(bench, b"a", b"b")
    bench.take(b"one")
    rows = rows_of(bench)
    assert rows_of(bench, max_bytes=1) == rows
    keys = [row for row in rows if row[0] == ExportRowKind.STREAM_DEDUP]
    assert len(keys) == 2
    assert [to_row(to_document(row)) for row in keys] == keys
    assert refuse_page(pack_rows(keys), KNOWS_ALL ^ KNOWS_LEVEL_20) is not None
    copy, late = StreamBench(level=KEYED_APPENDS), StreamBench(level=KEYED_APPENDS)
    assert set(outcomes(copy.one(bring_back(numbered(rows))))) == {WRITTEN}
    assert once(copy, b"b", b"c", at_ms=5) == [(0, 1, 1), (5, 0, 0)]
    assert outcomes(late.one(bring_back(numbered(rows)), at_ms=DEDUP_MS)).count(EXPIRED) == 2


def test_no_log_below_the_level_gets_a_key():
    command = kit.append_keyed((b"x", None, b"a"))
    assert level_of(command) == KEYED_APPENDS
    assert level_of_posts((((command[0], *command[4:]),),)) == KEYED_APPENDS
