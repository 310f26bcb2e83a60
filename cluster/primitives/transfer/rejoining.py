"""Treats unfinished runs like imported ones after a partition has returned to older data.

Posts from and to that partition may be lost, so it tells all others, and each reviews its runs. A
review lives in its timer: its id, its time, and the key of the next run. A newer one replaces it.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import rows, steps
from cluster.primitives.runs.delivery import carry_out
from cluster.primitives.runs.layouts import REJOIN
from cluster.primitives.runs.moves import note, save
from cluster.primitives.runs.posts import read_batch, read_targets
from cluster.primitives.runs.record import REJOIN_ALL, REJOIN_HERE, REJOIN_TIMER, Run, read_run
from cluster.primitives.transfer.import_runs import join_children
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table
from flo.wire.messages.run_ids import new_id
from flo.wire.run_terms import STEPS_MAX, UNDELIVERED, WARNING, StepKind

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_LATEST: Final = b"rejoin"
_HEAD: Final = Struct(">QQ")
_RUN_COST: Final = 8192
_PAUSE_MS: Final = 20
_DELIVERY_MS: Final = 1000
_CAUSE: Final = b"a partition has returned to older data"
_MAY_MISS: Final = _CAUSE + b": send a message or event again if this run has missed it"


def rejoin_due(context: Context, what: bytes) -> None:
    txn, now_ms = context.txn, context.stamp_ms
    if what == REJOIN_ALL:
        for slot in range(context.posts.partition_count):
            nobody = new_id(slot, 0, 0)
            context.posts.add(context, (REJOIN, b"default", nobody, nobody, 0))
        carry_out(context)
    elif what == REJOIN_HERE:
        head = _HEAD.pack(context.new_id(), now_ms)
        txn.put(Table.META, _LATEST, seal(_LATEST, head))
        context.timers.add(txn, now_ms + _DELIVERY_MS, REJOIN_TIMER, head)
    elif (row := txn.get(Table.META, _LATEST)) and what.startswith(
        unseal(Table.META, _LATEST, row)
    ):
        _continue(context, what[: _HEAD.size], what[_HEAD.size :])


def _continue(context: Context, head: bytes, key: bytes) -> None:
    txn = context.txn
    number, since_ms = _HEAD.unpack(head)
    # A write that is still in the outbox must keep its run waiting.
    is_early = any(min(read_batch(txn, to, 0, 0)[0]) < number for to in read_targets(txn))
    while not (is_early or context.posts.is_backed_up) and context.posts.room > 0:
        key, _ = next(txn.scan(Table.RUNS, key), (b"", b""))
        run = read_run(txn, key) if key else None
        if run is None:
            txn.delete(Table.META, _LATEST)
            return
        context.posts.room -= _RUN_COST
        if run.steps and not run.has_ended:
            _note_losses(context, run, since_ms)
            join_children(context, key)
        key += b"\x00"
    pause_ms = _DELIVERY_MS if context.posts.room > 0 else _PAUSE_MS
    context.timers.add(txn, context.stamp_ms + pause_ms, REJOIN_TIMER, head + key)


def _note_losses(context: Context, run: Run, since_ms: int) -> None:
    """Writes and messages cannot be repeated, since their senders do not keep them."""
    txn, listens = context.txn, False
    for number in range(max(0, run.steps - STEPS_MAX), run.steps):
        step = steps.read_step(txn, run, number)
        context.posts.room -= steps.STEP_COST + len(step.output)
        listens |= step.status == steps.OPEN and step.kind in (steps.RECEIVE, steps.EVENT)
        if step.kind == StepKind.POST and step.detail == UNDELIVERED and step.ended_ms <= since_ms:
            step.detail = b"unconfirmed: " + _CAUSE
            step.write(txn, run)
    last = rows.get(txn, run, rows.note_place(max(0, run.notes - 1))) or ()
    if listens and not run.by_engine and run.created_ms <= since_ms and _MAY_MISS not in last:
        note(context, run, WARNING, _MAY_MISS)
        save(context, run)
