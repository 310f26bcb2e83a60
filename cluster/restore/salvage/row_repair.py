"""Replaces lost rows without which intact ones could not be read, such as the record of a queue."""

from collections.abc import Callable, Collection, Iterator
from itertools import takewhile
from struct import pack

from cluster.levels import encode_level, release_of
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.chunks import ChunkedString
from cluster.primitives.kv.history_rows import digest_of, earlier_of, slot_of
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.retained_versions import CHUNKED, ZSET
from cluster.primitives.objects import name_id, scan_objects
from cluster.primitives.queue import rows as queues
from cluster.primitives.queue.messages import LEASED, READY, Message
from cluster.primitives.queue.moves import find_with
from cluster.primitives.redis.zsets.rows import KEPT_BYTES, SCORE_BYTES
from cluster.primitives.runs.functions import Function, function_key
from cluster.primitives.runs.record import read_run
from cluster.primitives.stream.rows import FIRST_ID, Stream, decode_stream, scan_records
from cluster.primitives.transfer.commands import VERSIONS_APART
from cluster.restore.salvage.losses import named
from cluster.state.checksum import seal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.garbage import is_garbage
from cluster.state.machine import LEVEL_KEY
from cluster.state.store import ReadTransaction, Table, WriteTransaction
from flo.wire.messages.run import FunctionRunSettings

STATE_KEY = b"state"
_ID = 8
_UNUSED_ID = 1 << 48


class RowRepairer:
    """`damaged` are the tables that have lost rows; `lose` is told of further losses."""

    def __init__(
        self, txn: WriteTransaction, damaged: Collection[Table], lose: Callable[[str], None]
    ) -> None:
        self._txn = txn
        self._damaged = set(damaged)
        self._lose = lose

    def mend(self, applied_index: int, level: int) -> None:
        """The arguments count only if their rows are lost."""
        if Table.META in self._damaged:
            self._meta(applied_index, level)
        if self._damaged & {Table.KV, Table.LONG}:
            self._objects()
            self._functions()
        if self._damaged & {Table.QUEUE_READY, Table.QUEUE_STATE, Table.QUEUE_DEAD}:
            self._messages()
        if Table.ELEMENTS in self._damaged:
            self._sorted_sets()
        self._large_strings()
        self._histories()
        txn = self._txn
        self._delete(Table.RESULTS, lambda key, _: not txn.get(Table.SESSIONS, key[:_ID]))
        self._delete(
            Table.EXPIRY, lambda _, row: not keyspace.get_row(txn, row[keyspace.CHECKSUM_BYTES :])
        )

    def prepare_export(self) -> None:
        """After the log. An export would follow the index of runs, which may name lost ones."""
        self._histories()
        self._delete(Table.LISTED, lambda _key, _row: True)

    def _histories(self) -> None:
        """A key that lacks one of its earlier versions keeps none."""
        txn = self._txn
        for full in [
            full for full, each in keyspace.scan(txn, b"", b"") if _lacks(txn, full, each)
        ]:
            record = keyspace.get(txn, full)
            assert record is not None
            record.writes, record.kept = 1, None
            keyspace.put(txn, full, record)
            self._lose(named("the earlier versions of key", full))

    def _meta(self, applied_index: int, level: int) -> None:
        txn = self._txn
        revision = stamp_ms = 0
        for _, record in keyspace.scan(txn, b"", b""):
            revision, stamp_ms = max(revision, record.version), max(stamp_ms, record.created_ms)
        numbers = (applied_index, stamp_ms, revision + VERSIONS_APART, 0, _UNUSED_ID, 0)
        for key, body in (
            (STATE_KEY, pack("<6Q", *numbers)),
            (LEVEL_KEY, encode_level(level, release_of(level))),
            (b"child", _UNUSED_ID.to_bytes(_ID)),
        ):
            if txn.get(Table.META, key) is None:
                txn.put(Table.META, key, seal(key, body))
        for full, queue in scan_objects(txn, b"\x00q", b"", queues.decode_queue):
            name_id(txn, queue.live_id, full)

    def _objects(self) -> None:
        txn = self._txn
        for key, row in list(_with_prefix(txn, Table.META, b"id")):
            number, full = int.from_bytes(key[2:]), row[keyspace.CHECKSUM_BYTES :]
            if full[:2] in (b"\x00q", b"\x00s") and keyspace.get(txn, full) is None:
                is_queue = full[1:2] == b"q"
                self._put(
                    full, (self._queue(number, full) if is_queue else self._stream(number)).encode()
                )
                self._lose(named(f"the settings of {'queue' if is_queue else 'stream'}", full[2:]))
        for full, stream in list(scan_objects(txn, b"\x00s", b"", decode_stream)):
            found = keyspace.get(txn, full[2:])
            stream.has_key = found is not None and found.head[:_ID] == stream.stream_id.to_bytes(
                _ID
            )
            self._put(full, stream.encode())

    def _queue(self, live_id: int, full: bytes) -> queues.Queue:
        """Its bodies are under the id before `live_id`, unless it was purged."""
        txn, prefix = self._txn, live_id.to_bytes(_ID)
        owned = {each.queue_id for _, each in scan_objects(txn, b"\x00q", b"", queues.decode_queue)}
        owned |= {int.from_bytes(key[2:]) - 1 for key, _ in _with_prefix(txn, Table.META, b"id")}
        ids = {int.from_bytes(key[:_ID]) for key, _ in txn.scan(Table.QUEUE_BODY, b"")}
        left = [at for at in ids - owned if not is_garbage(txn, Table.QUEUE_BODY, at.to_bytes(_ID))]
        is_purged = live_id - 1 not in ids and len(left) == 1
        queue = queues.Queue(left[0] if is_purged else live_id - 1, live_id)
        queue.ready = sum(1 for _ in queues.scan_ready(txn, live_id))
        for key, row in _with_prefix(txn, Table.QUEUE_STATE, prefix):
            is_leased = queues.decode_pending(key, row).state == LEASED
            queue.leased, queue.delayed = queue.leased + is_leased, queue.delayed + (not is_leased)
        for dead in queues.scan_dead(txn, queue.queue_id):
            queue.dead, queue.last_death = queue.dead + 1, dead.death
        for sequence, _ in queues.scan_bodies(txn, queue.queue_id, 0):
            queue.last_sequence = sequence
        if not queue.last_sequence and (count := queue.ready + queue.leased + queue.delayed):
            self._lose(named(f"{count:,} messages of queue", full[2:]))
        return queue

    def _stream(self, stream_id: int) -> Stream:
        stream = Stream(stream_id, 0)
        for row in scan_records(self._txn, Stream(stream_id, 0, appended=1), FIRST_ID):
            if not stream.appended:
                stream.removed, stream.removed_bytes = row.ordinal, row.bytes_before
            stream.last_ms, stream.last_sequence = row.id
            stream.appended = row.ordinal + 1
            stream.appended_bytes = row.bytes_before + len(row.payload)
            stream.partitions = max(stream.partitions, row.partition + 1)
        return stream

    def _functions(self) -> None:
        txn = self._txn
        for key, row in txn.scan(Table.LISTED, b""):
            body = row[keyspace.CHECKSUM_BYTES :]
            run = read_run(txn, body) if len(key) == 2 * _ID and body else None
            if run and not keyspace.get(txn, full := function_key(run.namespace, run.function)):
                self._put(full, Function(key[:_ID], FunctionRunSettings(), b"").encode())
                self._lose(
                    named("the settings of function", run.namespace + b"\x00" + run.function)
                )

    def _messages(self) -> None:
        """A message that has lost its state is ready. Purged ones have none either, and are the
        oldest, so the queue's counts tell how many are live."""
        txn = self._txn
        for full, queue in list(scan_objects(txn, b"\x00q", b"", queues.decode_queue)):
            prefix = queue.queue_id.to_bytes(_ID)
            for key, _ in list(_with_prefix(txn, Table.QUEUE_STATE, prefix)):
                txn.delete(Table.QUEUE_STATE, key)
            for dead in list(queues.scan_dead(txn, queue.queue_id)):
                queues.put_dead(txn, queue.queue_id, dead)
            missing, stateless = queue.ready + queue.delayed + queue.leased + queue.dead, []
            for sequence, body in queues.scan_bodies(txn, queue.queue_id, 0):
                if find_with(txn, queue, sequence, body.priority):
                    missing -= 1
                else:
                    stateless.append(Message(READY, sequence, body.priority, len(body.payload)))
            for message in stateless[::-1][: max(missing, 0)]:
                queues.insert_ready(txn, queue.live_id, message)
            queue.ready = sum(1 for _ in queues.scan_ready(txn, queue.live_id))
            self._put(full, queue.encode())

    def _sorted_sets(self) -> None:
        """Each member has two rows, and either gives the other unless the member is long."""
        txn, table = self._txn, Table.ELEMENTS
        for its_id in [
            each.head[:_ID] for _, each in keyspace.scan(txn, b"", b"") if each.kind == ZSET
        ]:
            for key, row in list(_with_prefix(txn, table, its_id + b"m")):
                other = its_id + b"s" + row[keyspace.CHECKSUM_BYTES :]
                if len(row[keyspace.CHECKSUM_BYTES :]) <= KEPT_BYTES:
                    txn.put(table, other, seal(other, b""))
                elif txn.get(table, other) is None:
                    txn.delete(table, key)
            for key, row in list(_with_prefix(txn, table, its_id + b"s")):
                place, rest = key[_ID + 1 :], row[keyspace.CHECKSUM_BYTES :]
                other = its_id + b"m" + digest_of(place[SCORE_BYTES:KEPT_BYTES] + rest)
                txn.put(table, other, seal(other, place))

    def _large_strings(self) -> None:
        """One that has lost a chunk is dropped, like any other damaged value."""
        txn = self._txn
        for full, head in [
            (full, each.head) for full, each in keyspace.scan(txn, b"", b"") if each.kind == CHUNKED
        ]:
            if (
                sum(1 for _ in _with_prefix(txn, Table.ELEMENTS, head[:_ID]))
                != ChunkedString(head).rows
            ):
                keyspace.delete(txn, full)
                self._lose(named("key", full))

    def _put(self, full: bytes, body: bytes) -> None:
        keyspace.put(self._txn, full, Record(0, 0, body))

    def _delete(self, table: Table, is_dangling: Callable[[bytes, bytes], bool]) -> None:
        for key in [key for key, row in self._txn.scan(table, b"") if is_dangling(key, row)]:
            self._txn.delete(table, key)


def _lacks(txn: ReadTransaction, full: bytes, record: Record) -> bool:
    if record.writes <= 1 or full.startswith(b"\x00"):
        return False
    writes = range(record.writes - earlier_of(record.writes, record.kept), record.writes)
    return not all(txn.get(Table.HISTORY, slot_of(digest_of(full), each)) for each in writes)


def _with_prefix(
    txn: ReadTransaction, table: Table, prefix: bytes
) -> Iterator[tuple[bytes, bytes]]:
    return takewhile(lambda row: row[ROW_KEY_AT].startswith(prefix), txn.scan(table, prefix))
