"""Bugs that `small_node --defect NAME` plants in its own process, to show that a run finds them.

The server has no switch for any of them. Each does no harm before a fault, and those in the state
machine do the same on all replicas, so that only the judge of a history can tell.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partialmethod
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from cluster.assembly.status import build
from cluster.control.topology import CONTROL
from cluster.node import NodeCore
from cluster.partition.replica import Replica
from cluster.primitives.context import Context
from cluster.primitives.kv.operations import KV_OPERATIONS
from cluster.primitives.queue import layouts, moves, rows
from cluster.primitives.queue.messages import LEASED
from cluster.primitives.table import RULES
from cluster.primitives.transaction.layouts import CommitCommand
from cluster.protocols.client_responses import ClientResponseQueue
from cluster.routing.calls import Call
from cluster.routing.dispatch import Dispatcher
from cluster.state.checksum import seal
from cluster.state.commands import Result
from cluster.state.machine import OperationHandlers, StateMachine
from cluster.state.sessions import SessionTable
from cluster.state.store import Table
from cluster.storage import wal_recovery
from cluster.storage.files import File
from cluster.storage.records import NOOP_KIND, RaftLogEntry
from cluster.storage.wal import Wal
from cluster.storage.wal_buffer import WriteBatch
from cluster.storage.wal_writer import SegmentWriter
from flo.wire.messages.deliveries import delivers, without_deliveries
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.runs.run_ops import COMMIT, COMMIT_IF
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.raft.group import RaftGroup

_KEY_READS = frozenset(each.code for each in KV_OPERATIONS if not each.is_write)
_REPEATS_ACK = b"repeats ack"
_SKIPS_READS = b"skips reads"
_LAST_MOMENT_S = 0.1
_stopping: set[object] = set()


class MethodPatch(NamedTuple):
    """`around` gets the object, the method that it replaces, and that method's arguments."""

    owner: type
    method: str
    around: Callable[..., object]


class _NoSyncStub:
    def sync(self) -> None:
        pass


def _sync_segment(writer: SegmentWriter) -> None:
    if (file := writer._file) is not None:
        with suppress(OSError):  # Another thread has just synced and closed it.
            file.sync()


def _write_without_sync(
    writer: SegmentWriter, write: Callable[..., tuple[File, int]], batch: WriteBatch
) -> tuple[object, int]:
    if batch.opens_segment:
        _sync_segment(writer)
    file, crc = write(writer, batch)
    return file if batch.opens_segment else _NoSyncStub(), crc


def _sync_before_release(wal: Wal, plan_release: Callable[..., bool]) -> bool:
    """Else the log would lose its beginning, and the node would refuse to start."""
    if has_work := plan_release(wal):
        _sync_segment(wal._writer)
    return has_work


def _do_nothing(*_: object) -> None:
    pass


def _read_where_once_led(dispatcher: Dispatcher, try_now: Callable[..., None], call: Call) -> None:
    local = dispatcher._partitions.get(call.partition)
    if (
        local is not None
        and call.code in _KEY_READS
        and not call.waits
        and call.partition != CONTROL
    ):
        group = cast("RaftGroup", local.group)
        call.stale |= bool(group._core.noop_index) and not group.is_leader
    try_now(dispatcher, call)


def _with_each_new_leader(act: Callable[[Context], None]) -> MethodPatch:
    def around(replica: Replica, payload: Callable[..., bytes], entry: RaftLogEntry) -> bytes:
        context = cast("Context", replica._machine.context)
        if entry.data[0] == NOOP_KIND and context.last_id:
            context.begin_entry(replica._changes, entry.index, context.stamp_ms)
            act(context)
            context.end_entry([], RULES.rows_of)
        return payload(replica, entry)

    return MethodPatch(Replica, "_payload", around)


def _end_leases(context: Context) -> None:
    for key, _ in list(context.txn.scan(Table.TIMERS, b"")):
        kind, what = key[8], key[9:]  # They follow the time.
        if kind == rows.MESSAGE_TIMER:
            message = rows.get_pending(context.txn, *rows.split_message_key(what))
            if message is not None and message.state == LEASED:
                context.timers.remove(context.txn, message.at_ms, kind, what)
                moves.message_due(context, what)


def _repeat_next_ack(context: Context) -> None:
    context.txn.put(Table.META, _REPEATS_ACK, seal(_REPEATS_ACK, b""))


def _with_handler(handler: Callable[..., Result], *codes: int) -> MethodPatch:
    def around(
        machine: StateMachine,
        init: Callable[..., None],
        rules: OperationHandlers,
        *args: object,
        **named: object,
    ) -> None:
        handlers = rules.handlers | dict.fromkeys(codes, handler)
        init(machine, rules._replace(handlers=handlers), *args, **named)

    return MethodPatch(StateMachine, "__init__", around)


def _skip_reads(context: Context) -> None:
    context.txn.put(Table.META, _SKIPS_READS, seal(_SKIPS_READS, b""))


def _commit_unvalidated(context: Context, command: CommitCommand) -> Result:
    if context.txn.get(Table.META, _SKIPS_READS) is not None:
        command = (*command[:6], (), command[7])
    return RULES.handlers[COMMIT](context, command)


def _commit_if_stale(context: Context, command: tuple[Any, ...]) -> Result:
    result = RULES.handlers[COMMIT_IF](context, command)
    is_stale = result[0] == Reason.STALE_REPORT
    return RULES.handlers[COMMIT](context, command[:-1]) if is_stale else result


def _ack_twice(context: Context, command: layouts.SettleCommand) -> Result:
    result = RULES.handlers[command[0]](context, command)
    if command[0] == layouts.SETTLE and all(each[2] != DeliveryOutcome.DONE for each in command[6]):
        return result
    full = rows.queue_key(command[4], command[5])
    queue = context.queues.get(context.txn, full)
    if queue is not None and queue.ready and context.txn.delete(Table.META, _REPEATS_ACK):
        following = rows.first_ready(context.txn, queue, 1)[0]
        moves.withdraw(context, queue, following)
        moves.finish(context, queue, following)
        context.queues.changed(full, queue)
    return result


async def _drop_last_deliveries(node: NodeCore, hand_over: Callable[..., Awaitable[None]]) -> None:
    _stopping.add(node.router)
    await asyncio.sleep(_LAST_MOMENT_S)
    await hand_over(node)


def _deliver_unless_stopping(
    answers: ClientResponseQueue, deliver: Callable[..., object], *args: object
) -> object:
    answer = deliver(answers, *args)
    is_dropped = answers._gateway.router in _stopping and delivers(answer)
    return without_deliveries(answer) if is_dropped else answer


DEFECTS = {
    "answer-before-sync": "Writes are acknowledged before the log is synced to disk.",
    "stale-read": "A deposed leader keeps serving key reads from its own replica.",
    "lost-lease": "A new leader forgets the leases of queues, and delivers their messages again.",
    "double-ack": "After a change of leader, one acknowledgement also deletes the next message.",
    "skipped-dedup": "A retried request is applied twice.",
    "stranded-delivery": "A stopping node drops its last deliveries, and keeps their leases.",
    "unvalidated-reads": "After a change of leader, commits ignore what their transactions read.",
    "stale-commit": "A handler's outbox commits although another consumer has its message.",
}

PATCHES: dict[str, tuple[MethodPatch, ...]] = {
    "answer-before-sync": (
        MethodPatch(SegmentWriter, "write", _write_without_sync),
        MethodPatch(Wal, "plan_release", _sync_before_release),
        # Such a log ends at its first hole, whatever follows.
        MethodPatch(wal_recovery._SegmentScanner, "_search", _do_nothing),
    ),
    "stale-read": (MethodPatch(Dispatcher, "try_now", _read_where_once_led),),
    "lost-lease": (_with_each_new_leader(_end_leases),),
    "double-ack": (
        _with_each_new_leader(_repeat_next_ack),
        _with_handler(_ack_twice, layouts.ACK, layouts.SETTLE),
    ),
    "skipped-dedup": (MethodPatch(SessionTable, "keep", _do_nothing),),
    "stranded-delivery": (
        MethodPatch(NodeCore, "hand_over", _drop_last_deliveries),
        MethodPatch(ClientResponseQueue, "deliver", _deliver_unless_stopping),
    ),
    "unvalidated-reads": (
        _with_each_new_leader(_skip_reads),
        _with_handler(_commit_unvalidated, COMMIT),
    ),
    "stale-commit": (_with_handler(_commit_if_stale, COMMIT_IF),),
}


def check_possible() -> None:
    """Raises ValueError in a compiled build, whose code calls its own methods directly."""
    if build() == "compiled":
        raise ValueError(
            "a defect cannot be planted in a compiled build of Flo: install Flo from source, "
            "without FLO_COMPILE, in another virtual environment"
        )


def plant(name: str, replace: Callable[[type, str, object], None] = setattr) -> None:
    """Changes the server in this process, before a node opens. Raises ValueError."""
    if name not in PATCHES:
        raise ValueError(f"there is no defect {name!r}: choose one of {', '.join(DEFECTS)}")
    check_possible()
    for owner, method, around in PATCHES[name]:
        replace(owner, method, partialmethod(around, getattr(owner, method)))
