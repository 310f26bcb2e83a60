"""Moves keys, queues, streams and settings to the partitions that their names have now.

Keys are copied as they are stored, so they keep versions and history, which an import would
renumber. Whatever has ids of its partition is exported and imported.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby, islice
from typing import cast

from cluster.primitives.context import Context
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.bounds import HistoryLimits
from cluster.primitives.kv.chunks import split_if_large, whole
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.databases import account
from cluster.primitives.kv.history_rows import digest_of, earlier_of, missing, slot_of
from cluster.primitives.kv.keyspace import Record
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.queue import dedup
from cluster.primitives.runs.system import call_engine, needs_engine
from cluster.primitives.transfer.elements import scan_elements
from cluster.primitives.transfer.export import ExportScope, export_rows
from cluster.primitives.usage.quotas import Quotas
from cluster.restore.moving import DataRepartitioner
from cluster.state.store import ReadTransaction, Table
from flo.functions._store.followers import followed_by
from flo.wire.messages.engine_terms import ENGINE, REGISTRY, home_of, name_key
from flo.wire.messages.export import ROW_NAMES_END, SECTIONS, STREAMS, ExportRowKind, Place, Row
from flo.wire.routing import partition_of

_AFTER_OBJECTS = b"\x00\xff"
_KEPT_GROUPS = b"\x00k"
_WORKERS = b"{workers}"
_NO_QUEUE = 0
_BEFORE_QUEUES: Place = (int(ExportRowKind.QUEUE), b"", b"")
_PAGE_BYTES = 256 << 10
_ROWS_MAX = 16


def move_settings(move: DataRepartitioner, source: int, txn: ReadTransaction) -> None:
    """What has no name that tells its partition. It must be there before the queues."""
    bounds = HistoryLimits()
    bounds.load(txn)
    quotas = Quotas()
    quotas.load(txn)
    for full, limits in quotas.queues.items():
        move.add(move.home(*full[2:].split(b"\x00", 1)), partial(_limit_queue, full, limits))
    for target in move.heirs(source):
        move.add(target, partial(_set_bounds, bounds.named))
        move.add(target, partial(_limit_namespaces, quotas))
        if needs_engine(txn):
            move.add(target, lambda context: call_engine(context.txn))
    for digest, known in dedup.scan_dedups(txn, _NO_QUEUE, b""):
        for target in move.heirs(source):
            move.add(target, partial(_remember_deleted_queue, digest, known))


def move_data(move: DataRepartitioner, source: int, txn: ReadTransaction) -> None:
    if source in move.sources:
        _move_keys(move, source, txn)
    _move_system_keys(move, source, txn)
    if source in move.sources:
        for (section, namespace, name), rows in groupby(_exported(move, txn), _object_of):
            target = (move.stream_home if section == STREAMS else move.home)(namespace, name)
            if move.takes(source, target):
                _move_rows(move, target, rows)
    for full, record in keyspace.scan(txn, _KEPT_GROUPS, b""):
        namespace, stream, _ = full[len(_KEPT_GROUPS) :].split(b"\x00", 2)
        move.add(move.stream_home(namespace, stream), partial(_put, full, record, ()))


def _set_bounds(named: dict[bytes, int], context: Context) -> None:
    """A change that had reached only some partitions counts where it keeps more."""
    for namespace, nbytes in named.items():
        if nbytes > context.bounds.named.get(namespace, -1):
            context.bounds.set(context.txn, namespace, nbytes)


def _limit_queue(full: bytes, limits: tuple[int, int], context: Context) -> None:
    context.quotas.set_queue(context.txn, full, *limits)


def _limit_namespaces(old: Quotas, context: Context) -> None:
    """Where the old partitions differ, the higher limit counts."""
    for name, nbytes in old.namespaces.items():
        if nbytes > context.quotas.namespaces.get(name, 0):
            context.quotas.set_namespace(context.txn, name, nbytes, is_full=name in old.full)


def _remember_deleted_queue(digest: bytes, known: dedup.DedupEntry, context: Context) -> None:
    key = _NO_QUEUE.to_bytes(8, "big") + digest
    other = dedup.get_dedup(context.txn, key)
    if other is not None:
        dedup.forget(context, key, other)
    dedup.remember(context, key, max(known, other or known))


def _move_keys(move: DataRepartitioner, source: int, txn: ReadTransaction) -> None:
    now_ms = move.new.now_ms
    for full, stored in keyspace.scan(txn, b"", _AFTER_OBJECTS):
        if live(stored, now_ms) is None:
            continue
        namespace, _, key = full.partition(b"\x00")
        target = move.home(namespace, key)
        if not move.takes(source, target):
            continue
        record = whole(txn, stored)
        if record.head:
            elements = scan_elements(txn, full, record, b"")
            _move_rows(move, target, (row for _, row in elements if row))
            continue
        earlier = list(_earlier(txn, full, record)) if record.writes > 1 else ()
        nbytes = len(full) + len(record.value) + sum([len(row) + 128 for _, row in earlier])
        move.objects += 1 + len(earlier)
        move.add(target, partial(_put, full, record, earlier), nbytes)


def _earlier(txn: ReadTransaction, full: bytes, record: Record) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a key's history."""
    digest = digest_of(full)
    for write in range(record.writes - earlier_of(record.writes, record.kept), record.writes):
        slot = slot_of(digest, write)
        row = txn.get(Table.HISTORY, slot)
        if row is None:
            raise missing(slot)
        yield slot, row


def _put(
    full: bytes, record: Record, earlier: Sequence[tuple[bytes, bytes]], context: Context
) -> None:
    """Writes a key that is not there."""
    if record.expires_at_ms:
        context.expiry.move(context.txn, full, old_ms=0, new_ms=record.expires_at_ms)
    split_if_large(context, record)
    account(context, full, None, record)
    keyspace.put(context.txn, full, record)
    for slot, row in earlier:
        context.txn.put(Table.HISTORY, slot, row)


def _move_system_keys(move: DataRepartitioner, source: int, txn: ReadTransaction) -> None:
    head = system_namespace(b"")
    for full, record in keyspace.scan(txn, head, b""):
        if live(record, move.new.now_ms) is not None:
            namespace, _, key = full[len(head) :].partition(b"\x00")
            targets = _places_of(move, source, namespace, key)
            move.objects += bool(targets) and targets[0] in move.share
            for target in targets:
                move.add(target, partial(_put_first, full, record), len(record.value))


def _places_of(move: DataRepartitioner, source: int, namespace: bytes, key: bytes) -> Sequence[int]:
    """The new partitions of a system key."""
    home = home_of(key)
    if home is None or key.startswith(_WORKERS):
        return [move.home(system_namespace(namespace), key)]
    if home.startswith(b'"') and key == name_key(home) and not move.keeps_slots:
        return []  # It names a run that is dropped.
    followed = followed_by(key) if namespace == ENGINE and key.startswith(REGISTRY) else None
    if followed is not None and followed.function:
        namespace, home = followed.namespace, followed.function
    if not home:
        return move.heirs(source)
    # Nobody reads a copy outside its home, as imports leave them in the registry.
    is_read = partition_of(namespace, home, len(move.old)) == source
    return [move.home(namespace, home)] * is_read


def _put_first(full: bytes, record: Record, context: Context) -> None:
    """Keys without a home come from several partitions. Their copies are alike: all cursors of
    events stand at the end."""
    if keyspace.get(context.txn, full) is None:
        _put(full, record, (), context)


def _exported(move: DataRepartitioner, txn: ReadTransaction) -> Iterator[Row]:
    """The rows of all queues and streams."""
    after: Place | None = _BEFORE_QUEUES
    while after is not None:
        scope = ExportScope(None, b"")
        rows, after = export_rows(txn, move.new.now_ms, scope, after, max_bytes=_PAGE_BYTES)
        yield from rows


def _object_of(row: Row) -> tuple[int, bytes, bytes]:
    kind, namespace, name = cast("tuple[int, bytes, bytes]", row[:ROW_NAMES_END])
    return SECTIONS[kind], namespace, name


def _move_rows(move: DataRepartitioner, target: int, rows: Iterable[Row]) -> None:
    """Those of one collection, queue or stream."""
    numbered = enumerate(rows)
    while batch := list(islice(numbered, _ROWS_MAX)):
        move.objects += len(batch)
        move.add_rows(target, batch)
