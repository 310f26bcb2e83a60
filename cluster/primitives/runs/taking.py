"""Handlers that lease runs to workers, and renew the leases."""

from __future__ import annotations

from heapq import merge
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final

from cluster.levels import CACHED_RUNS, FLOW_CONTROL, LARGE_RUNS, MESSAGE_ORDER
from cluster.primitives.objects import read_object
from cluster.primitives.runs import (
    caching,
    flow_control,
    pushed,
    rows,
    steps,
    stopped_code,
    stopping,
    turns,
)
from cluster.primitives.runs.functions import (
    ENGINE_TOPIC,
    LINE_BYTES,
    NO_RULES,
    OF_LANES,
    decode_function,
    engine_line,
    function_key,
)
from cluster.primitives.runs.hints import LONG_TASK_MS
from cluster.primitives.runs.layouts import ARG_ENGINE_TAKE_SUSPECTS_AT
from cluster.primitives.runs.moves import fence, function_of, lease, move, save
from cluster.primitives.runs.reads import PAGE_BYTES, STEP_BYTES, read_steps
from cluster.primitives.runs.record import (
    HELD,
    LARGE,
    LATE_WORK,
    PAID,
    RAISED,
    READY,
    RETRY,
    STANDARD,
    Run,
    find_engine_run,
    find_run,
    read_run,
)
from cluster.state.checksum import unseal
from cluster.state.commands import ARGUMENTS_AT, CONTENT_AT, EMPTY, MARK_AT
from cluster.state.fields import ROW_KEY_AT
from cluster.state.store import Table
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.run_terms import ORDERS_MESSAGES, READS_LARGE, RESTING, CrashedRunFilter
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction

_TAKEN: Final = b"tasks"
"""Marks a result that has only keys of runs and task numbers."""
_LINES: Final = Table.LINES


def finds(args: Sequence[Any], txn: ReadTransaction) -> bool:
    """Whether a take would get a run."""
    namespace, served, worker, _, labels, suspects = args
    has, cache = set(labels), caching.cache_of(labels)
    for name, version in served:
        function = read_object(txn, function_key(namespace, name), decode_function)
        if function is not None and function.lines_for(worker, has, version, suspects, cache):
            return True
    return False


def take(context: Context, command: Fields) -> Result:
    """Leases runs by priority, then by age or in turns: as many as fit in a response, and at least
    one."""
    namespace, served, worker, limit, labels, suspects = command[ARGUMENTS_AT:]
    txn, has = context.txn, set(labels)
    cache = caching.cache_of(labels) if context.level >= CACHED_RUNS else b""
    versions: dict[bytes, int | None] = dict(served)
    lines: list[Iterator[tuple[bytes, bytes]]] = []
    lengths: dict[bytes, int] = {}
    for name, version in versions.items():
        function = context.functions.get(txn, function_key(namespace, name))
        if function is not None:
            for line in function.lines_for(worker, has, version, suspects, cache):
                if line[20] & OF_LANES or (
                    function.rules is not NO_RULES
                    and context.level >= FLOW_CONTROL
                    and flow_control.has_lanes(context, function.rules)
                ):
                    return _take_in_turns(context, command, cache)
                lines.append(islice(txn.scan(_LINES, line), function.lines[line]))
                lengths[name] = lengths.get(name, 0) + function.lines[line]
    if not lines:
        return (EMPTY,)
    taken: list[tuple[bytes, int]] = []
    room = PAGE_BYTES
    for key, row in list(islice(lines[0] if len(lines) == 1 else merge(*lines, key=_rank), limit)):
        run = turns.standing(txn, unseal(_LINES, key, row))
        room -= run.nbytes + run.memo_bytes + STEP_BYTES * run.steps
        if taken and room < 0:
            break
        _adapt(context, run, has, cache)
        _hold(context, run, worker, versions[run.function])
        lengths[run.function] -= 1
        taken.append((run.key, run.task))
    for name, length in lengths.items():
        if length:  # This take may have been woken for a run that it has left.
            context.touch(function_key(namespace, name), 1)
    return 0, _TAKEN, tuple(taken)


def _take_in_turns(context: Context, command: Fields, cache: bytes) -> Result:
    """Each run that it takes may change what the lane offers, so it looks again after each."""
    namespace, served, worker, limit, labels, suspects = command[ARGUMENTS_AT:]
    has: set[bytes] = set(labels)
    versions: dict[bytes, int | None] = {
        function_key(namespace, name): version for name, version in served
    }
    lines: dict[bytes, list[bytes]] = {}
    contenders: list[turns.Contender] = []
    taken: list[tuple[bytes, int]] = []
    room, corrections, stale = PAGE_BYTES, 0, list(versions)
    while True:
        for full in stale:
            function = context.functions.get(context.txn, full)
            if function is not None:
                # A take adds no line, except by what it corrects or brings in from a lower level.
                own = [line for line in lines.get(full, []) if line in function.lines]
                if corrections or not own:
                    own = function.lines_for(worker, has, versions[full], suspects, cache)
                lines[full] = own
                if len(taken) < limit:
                    contenders += turns.contenders_of(context.txn, full, function, own)
        if not contenders or len(taken) == limit or corrections == turns.CORRECTIONS_MAX:
            break
        winner = turns.winner_of(contenders)
        offer = turns.Offer(context, turns.standing(context.txn, winner.run), lines[winner.full])
        if offer.correct(context):
            corrections += 1
        else:
            run = offer.run
            room -= run.nbytes + run.memo_bytes + STEP_BYTES * run.steps
            if taken and room < 0:
                break
            turns.count_passes(context, contenders, winner)
            offer.accept(context)
            _adapt(context, run, has, cache)
            _hold(context, run, worker, versions[winner.full])
            offer.follow_up(context)
            taken.append((run.key, run.task))
        stale = [winner.full]
        contenders = [each for each in contenders if each.full != winner.full]
    for full, left in lines.items():
        if left:  # This take may have been woken for a run that it has left.
            context.touch(full, 1)
    return (0, _TAKEN, tuple(taken)) if taken else (EMPTY,)


def _adapt(context: Context, run: Run, labels: set[bytes], cache: bytes) -> None:
    """Fits a run to what its taker reads and caches."""
    if run.size_class != LARGE:
        is_raised = READS_LARGE in labels and context.level >= LARGE_RUNS
        run.size_class = RAISED if is_raised else STANDARD
    run.is_ordered |= ORDERS_MESSAGES in labels and not run.steps and context.level >= MESSAGE_ORDER
    while run.is_ordered and ORDERS_MESSAGES not in labels:  # It would not ask for held messages.
        run.is_ordered = steps.offer(context, run, RESTING)
    if run.cached and caching.label_of(run) != cache:
        run.cached = b""


def _engine_rows(txn: ReadTransaction, suspects: int) -> Iterator[tuple[bytes, bytes]]:
    """The runs that an engine wants; suspects come last."""
    first = engine_line(suspect=suspects == CrashedRunFilter.ONLY)
    last = engine_line(suspect=suspects != CrashedRunFilter.NONE)
    return takewhile(lambda row: row[ROW_KEY_AT][:LINE_BYTES] <= last, txn.scan(_LINES, first))


def engine_finds(args: Sequence[Any], txn: ReadTransaction) -> bool:
    return next(_engine_rows(txn, args[ARG_ENGINE_TAKE_SUSPECTS_AT]), None) is not None


def engine_take(context: Context, command: Fields) -> Result:
    """Leases runs of the engine by priority, then by age."""
    _, worker, limit, suspects = command[ARGUMENTS_AT:]
    found = list(islice(_engine_rows(context.txn, suspects), limit + 1))
    taken: list[tuple[bytes, int]] = []
    room, corrections, at = PAGE_BYTES, 0, 0
    while at < len(found) and len(taken) < limit and corrections < turns.CORRECTIONS_MAX:
        key, row = found[at]
        run = turns.standing(context.txn, unseal(_LINES, key, row))
        offer = turns.Offer(context, run, [key[:LINE_BYTES]]) if run.queue else None
        if offer is not None and offer.correct(context):
            corrections += 1
        else:
            run = run if offer is None else offer.run
            room -= run.nbytes + run.memo_bytes + STEP_BYTES
            if taken and room < 0:
                break
            if offer is not None:
                offer.accept(context)
            _hold(context, run, worker, None)
            taken.append((run.key, run.task))
        at += 1
        if offer is not None:  # Its lane offers other runs now.
            offer.follow_up(context)
            found, at = list(islice(_engine_rows(context.txn, suspects), limit + 1)), 0
    if at < len(found):
        context.touch(ENGINE_TOPIC, 1)
    return (0, _TAKEN, tuple(taken)) if taken else (EMPTY,)


def _rank(row: tuple[bytes, bytes]) -> bytes:
    return row[ROW_KEY_AT][LINE_BYTES:]


def _hold(context: Context, run: Run, worker: bytes, version: int | None) -> None:
    function = move(context, run, HELD)
    settings = function.settings
    run.favourite = worker if function.rules.sticky_ms and run.gate else b""
    fence(context, run)
    lease(context, run, settings.lease_ms)
    if settings.task_ms:
        run.task_end_ms = context.stamp_ms + settings.task_ms
    if version is not None and not run.attempt and not run.steps:
        run.version = version
    run.holder, run.taken_ms, run.unseen = worker, context.stamp_ms, 0
    run.attempt += 1
    if run.owes:
        run.owes = PAID if run.owes & PAID else run.owes | PAID
    save(context, run)


def expand(txn: ReadTransaction, result: Result) -> Result:
    """Looks up the tasks of a take. Those that are over by now are left out."""
    if len(result) != 3 or result[MARK_AT] != _TAKEN:
        return result
    taken: Any = result[CONTENT_AT]
    tasks: list[Fields] = []
    room = PAGE_BYTES
    for key, task in taken:
        run = read_run(txn, key)
        if run is None or run.task != task or run.state != HELD:
            continue
        birth = rows.need(txn, run, rows.BIRTH)
        memo = rows.need(txn, run, rows.MEMO)[rows.MEMO_DATA_AT] if run.memo_bytes else b""
        first = run.steps if run.size_class == LARGE or run.cached else 0
        if run.by_engine:
            first = max(0, run.steps - 1)
        page, room = read_steps(txn, run, first, room)
        resumption: Fields | None = None
        if run.cached:
            resumption, room = caching.resumption(txn, run, room)
        data, parent = birth[rows.BIRTH_INPUT_AT], birth[rows.BIRTH_PARENT_AT]
        what = (run.id, task, run.function, data, run.version, run.attempt, run.failures)
        whence = (run.lease_ms, run.created_ms, parent, birth[rows.BIRTH_PARENT_FUNCTION_AT])
        whole: Fields = (
            *what,
            *whence,
            memo,
            run.order,
            run.steps,
            page,
            *(birth[rows.ORIGIN_AT :] or rows.NO_ORIGIN),
            run.size_class,
            resumption,
        )
        tasks.append((run.namespace, whole) if run.by_engine else whole)
    return 0, tuple(tasks)


def is_of_task(run: Run, task: int, worker: bytes) -> bool:
    """Whether a worker speaks of the run's latest task. Official SDKs send no task number."""
    return task == run.task if task else worker == run.holder or pushed.is_taker(run, worker)


def release(context: Context, run: Run) -> None:
    """Makes a held run ready, as if it had not been taken."""
    run.attempt -= 1
    run.favourite = b""
    if run.owes > PAID and (run.owes & RETRY or not run.steps):
        run.owes -= PAID  # The throttle counts the take that does the work.
    move(context, run, READY)


def give_back(context: Context, run: Run) -> None:
    """Ends a task without a report, and without counting an attempt."""
    fence(context, run)
    release(context, run)
    stopping.begin_if_asked(context, run)
    flow_control.step_aside(context, run)


def touch(context: Context, command: Fields) -> Result:
    """Renews leases, or gives their runs back. The namespace `ENGINE` stands for those of all runs
    of the engine, as one take has several."""
    namespace, worker, leases, lease_ms, releases = command[ARGUMENTS_AT:]
    reasons: list[int] = []
    for run_id, task in leases:
        run = find_engine_run(context.txn, run_id, task) if namespace == ENGINE else None
        run = run or find_run(context.txn, namespace, run_id)
        if run is None or run.state != HELD or not is_of_task(run, task, worker):
            reasons.append(int(Reason.NOT_FOUND if run is None else Reason.STALE_REPORT))
            if run is not None and task and task == run.stopped_task:
                stopped_code.renew(context, run, lease_ms, releases=releases)
                save(context, run, is_news=False)
            # Last, since a freed place can change the record of this very run.
            stopped_code.touch(context, namespace, (run_id, task), lease_ms, releases=releases)
            continue
        if releases:
            give_back(context, run)
        else:
            pushed.note_renewal(context, run, worker)
            if context.stamp_ms - run.taken_ms > LONG_TASK_MS:
                context.hints.add(run)
            if run.late != LATE_WORK:
                lease(context, run, lease_ms or function_of(context, run).settings.lease_ms)
        save(context, run, is_news=releases)
        reasons.append(0)
    return 0, tuple(reasons)
