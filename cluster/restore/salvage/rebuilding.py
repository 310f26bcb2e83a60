"""Imports the objects of a salvaged state into an empty one, which gets counts, timers and indexes
that agree with what is left."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from cluster.levels import encode_level, release_of
from cluster.primitives.context import Context
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.notifier import read_setting, write_setting
from cluster.primitives.redis import unconfirmed_rows
from cluster.primitives.runs.record import read_run
from cluster.primitives.runs.system import call_engine
from cluster.primitives.transfer.export_runs import scan_parts
from cluster.primitives.transfer.import_runs import join_children
from cluster.primitives.view import ReadView
from cluster.restore.move_data import move_data, move_settings
from cluster.restore.move_runs import FunctionRunRepartitioner
from cluster.restore.moving import DataRepartitioner
from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.salvage.losses import run_name
from cluster.restore.salvage.replaying import INCONSISTENT
from cluster.restore.states import ScratchPartitionStores
from cluster.state.store import ReadTransaction, Table
from cluster.storage.records import LEVEL_KIND, RaftLogEntry
from flo._backup.files import Advance
from flo._export.documents import describe
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.export import Row


class _SamePartitionMover(DataRepartitioner):
    """From one partition into a new state of the same."""

    def __init__(
        self,
        view: ReadView,
        new: OfflineRequestExecutor,
        advance: Advance,
        lose: Callable[[str], None],
    ) -> None:
        super().__init__([view], new, lambda _: advance(0))
        self.keeps_slots = True
        self.lose = lose
        (self._number,) = new.partitions

    def home(self, _namespace: bytes, _name: bytes, /) -> int:
        return self._number

    def heirs(self, _source: int, /) -> range:
        return range(self._number, self._number + 1)

    def refuse(self, row: Row) -> None:
        self.lose(describe(row))


class _SalvagedRunMover(FunctionRunRepartitioner):
    _move: _SamePartitionMover

    def run_rows(self, source: int) -> Iterator[tuple[Any, ...]]:
        """Without the index that an export follows."""
        txn = self._move.old[source].txn
        runs = filter(None, (read_run(txn, key) for key, _ in txn.scan(Table.RUNS, b"")))
        for number, key in sorted((each.number, each.key) for each in runs):
            run = read_run(txn, key)
            assert run is not None
            names = (run.namespace, run.function, int.from_bytes(number), run.id)
            try:
                parts = [(kind, *names, *fields) for _, kind, fields in scan_parts(txn, run, b"")]
            except INCONSISTENT:
                self._move.lose(run_name(run))
            else:
                yield from parts


def rebuild(
    states: ScratchPartitionStores,
    old: Context,
    txn: ReadTransaction,
    advance: Advance,
    lose: Callable[[str], None],
) -> None:
    """Adds the partition of `old`, whose rows `txn` has."""
    number = old.posts.partition
    entry = RaftLogEntry(1, 1, bytes([LEVEL_KIND]) + encode_level(old.level, release_of(old.level)))
    states.add(number).apply([entry], entry.index)
    new = OfflineRequestExecutor(states, [number])
    new.now_ms = old.stamp_ms
    new.apply(number)
    move = _SamePartitionMover(
        ReadView(txn, old.stamp_ms, None, level=old.level), new, advance, lose
    )
    move.add(number, partial(_continue, old, txn))
    move_settings(move, 0, txn)
    move_data(move, 0, txn)
    _SalvagedRunMover(move).move_all()
    move.finish()


def rejoin_callers(states: ScratchPartitionStores) -> None:
    """A rebuilt run has lost its callers in other partitions. One whose child was dropped calls
    again."""
    for number in range(states.partition_count):
        with OfflineRequestExecutor(states, [number]).changing(number) as context:
            for key in [key for key, _ in context.txn.scan(Table.RUNS, b"")]:
                join_children(context, key)


def _continue(old: Context, txn: ReadTransaction, context: Context) -> None:
    """Takes over the numbers, the settings, and what is in transit between partitions."""
    context.revision, context.last_id = old.revision + 1, old.last_id
    if old.bounds.default is not None:
        context.bounds.found(context.txn, is_empty=old.bounds.all_counted)
    if (events := read_setting(txn))[0]:
        write_setting(context.txn, *events)
    if any(keyspace.scan(txn, b"\x00y" + ENGINE + b"\x00", b"")):
        call_engine(context.txn)
    for key, row in txn.scan(Table.META, b"in"):
        if key.startswith(b"in") and len(key) == 4:
            context.txn.put(Table.META, key, row)
    for key, row in txn.scan(Table.POSTS, b""):
        context.posts.insert(context.txn, key, row)
    unconfirmed_rows.copy_all(txn, context)
