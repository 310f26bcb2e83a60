"""Steps, waits and messages. A wait is an open step, and the log ends it once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import MESSAGE_ORDER, PATTERN_WAITS, ROLLBACK_OUTCOMES, UNREAD_INPUT
from cluster.primitives.runs import event_listeners, flow_control, rows
from cluster.primitives.runs.announcing import announce_step
from cluster.primitives.runs.hints import FAILURES_MIN, attempt_of
from cluster.primitives.runs.layouts import LEAVE
from cluster.primitives.runs.moves import enlarge, move
from cluster.primitives.runs.record import LARGE, OUTSIDE, READY, WAITING, Run
from flo.wire.messages.engine_terms import decode_listen
from flo.wire.messages.run_sagas import FINISHED, ROLLBACK, ROLLED_BACK, RUNNING, UNDO
from flo.wire.run_terms import DATA_BYTES_MAX, RESTING, STEPS_MAX, StepKind, StepStatus

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction, WriteTransaction

RECEIVE: Final = int(StepKind.RECEIVE)
CALL: Final = int(StepKind.CALL)
TRY: Final = int(StepKind.TRY)
EVENT: Final = int(StepKind.EVENT)
OPEN: Final = int(StepStatus.OPEN)
DONE: Final = int(StepStatus.DONE)
FAILED: Final = int(StepStatus.FAILED)
ELAPSED: Final = int(StepStatus.ELAPSED)
ABANDONED: Final = int(StepStatus.ABANDONED)

URGENT: Final = STEPS_MAX
"""The weight of a wait that wakes its run at once; a pooled one weighs 1."""
STEP_COST: Final = 1024
"""What the change of a step takes of an entry's capacity."""
_MIDDLE: Final = 1 << 63


class Step:
    """The fields of `flo.wire.messages.run.Step`, and the step's number."""

    def __init__(self, number: int, row: rows.Row) -> None:
        self.number = number
        self.id: bytes = row[rows.STEP_ID_AT]
        self.name: bytes = row[rows.STEP_NAME_AT]
        self.kind: int = row[rows.STEP_KIND_AT]
        self.status: int = row[rows.STEP_STATUS_AT]
        self.output: bytes = row[rows.STEP_OUTPUT_AT]
        self.child: bytes = row[rows.STEP_CHILD_AT]
        self.detail: bytes = row[rows.STEP_DETAIL_AT]
        self.order: int = row[rows.STEP_ORDER_AT]
        self.began_ms: int = row[rows.STEP_BEGAN_MS_AT]
        self.ended_ms: int = row[rows.STEP_ENDED_MS_AT]

    def write(self, txn: WriteTransaction, run: Run) -> None:
        said = (self.id, self.name, self.kind, self.status, self.output, self.child, self.detail)
        row = (*said, self.order, self.began_ms, self.ended_ms)
        rows.put(txn, run, rows.step_place(self.number), row)

    def set_output(self, run: Run, output: bytes) -> None:
        run.nbytes += len(output) - len(self.output)
        self.output = output

    def receiver_place(self) -> bytes:
        return rows.named(rows.RECEIVER, self.name) + rows.encode_step(self.number)


def read_step(txn: ReadTransaction, run: Run, number: int) -> Step:
    return Step(number, rows.need(txn, run, rows.step_place(number)))


def bytes_of_step(row: rows.Row) -> int:
    """The size of a stored or reported step: its id, name and output."""
    return len(row[rows.STEP_ID_AT]) + len(row[rows.STEP_NAME_AT]) + len(row[rows.STEP_OUTPUT_AT])


def add_step(context: Context, run: Run, reported: rows.Row) -> None:
    """Appends a step. A wait for a message takes the first one that is there."""
    step_id, name, kind, status, output, ms, child, pooled = reported
    txn, now_ms, number = context.txn, context.stamp_ms, run.steps
    if len(output) > DATA_BYTES_MAX:
        enlarge(context, run)
    run.steps += 1
    run.nbytes += bytes_of_step(reported)
    keeps_failing = kind == TRY and attempt_of(step_id) >= FAILURES_MIN
    if keeps_failing or (status == FAILED and step_id.startswith(UNDO)):
        context.hints.add(run)
    if step_id in (ROLLBACK, ROLLED_BACK) and context.level >= ROLLBACK_OUTCOMES:
        run.rollback = RUNNING if step_id == ROLLBACK else FINISHED
    if status != OPEN:
        run.order += 1
        began_ms = max(0, now_ms - (ms or 0))
        row = (step_id, name, kind, status, output, child, b"", run.order, began_ms, now_ms)
        rows.put(txn, run, rows.step_place(number), row)
        if run.size_class == LARGE:
            index_end(txn, run, number, kind, status)
        if run.namespace not in context.quiet:
            announce_step(context, run, row)
        return
    until_ms = 0 if ms is None else now_ms + ms
    step = Step(number, (step_id, name, kind, OPEN, output, child, b"", 0, now_ms, until_ms))
    open_wait(context, run, step, pooled=pooled)
    may_take = kind == RECEIVE and run.messages and not run.is_ordered
    if may_take and (place := rows.first(txn, run, rows.named(rows.MESSAGE, name))):
        _deliver(context, run, step, place)


def _deliver(context: Context, run: Run, step: Step, place: bytes) -> None:
    step.set_output(run, rows.need(context.txn, run, place)[rows.MESSAGE_DATA_AT])
    rows.delete(context.txn, run, place)
    run.messages -= 1
    run.nbytes -= len(step.output)
    end_wait(context, run, step, DONE)


def held_messages(txn: ReadTransaction, run: Run) -> list[tuple[bytes, Step]]:
    """The first message of each awaited name with its wait, the earliest first."""
    firsts = rows.first_messages(txn, run) if run.waits and run.is_ordered else []
    found = [(place, rows.first(txn, run, rows.RECEIVER + place[1:17])) for place in firsts]
    return [(place, read_step(txn, run, rows.step_of(wait))) for place, wait in found if wait]


def offer(context: Context, run: Run, activity: bytes = b"") -> bool:
    """Delivers the earliest awaited message of an ordered run, if DESIGN.md allows that now."""
    txn, rests = context.txn, run.state == WAITING or activity == RESTING
    if rests:
        rows.delete(txn, run, rows.DELIVERY)
    if run.messages and run.waits:  # The timer looks at the deferred waits again.
        run.wake_ms = rows.time_of_wait(rows.first(txn, run, rows.WAIT))
    if not (held := held_messages(txn, run) if rests or activity else []):
        return False
    place, wait = held[0]
    _, _, latest, names = rows.get(txn, run, rows.DELIVERY) or (0, 0, b"", ())
    for earlier in rows.first_messages(txn, run):
        is_untried = place[1:17] in names and earlier[17:] > latest[17:]
        may_be_awaited = earlier[1:17] in names or is_untried
        is_backlog = int.from_bytes(earlier[25:], "big") <= run.taken_ms
        if earlier[17:] < place[17:] and may_be_awaited and is_backlog:
            return False
    names = sorted({*names, *[at[1:17] for at, _ in rows.scan(txn, run, rows.RECEIVER)]})
    rows.put(txn, run, rows.DELIVERY, (context.stamp_ms, wait.number, place, names))
    _deliver(context, run, wait, place)
    wake(context, run)
    return True


def open_wait(context: Context, run: Run, step: Step, *, pooled: bool) -> None:
    """Writes an open step, and the rows by which its end finds it."""
    txn = context.txn
    step.write(txn, run)
    wait: rows.Row = (pooled,)
    if step.kind == EVENT:
        listen, has_patterns = decode_listen(step.output), context.level >= PATTERN_WAITS
        key = event_listeners.add(
            txn, run, step.number, step.name, listen, has_patterns=has_patterns
        )
        wait = (pooled, key)
    rows.insert(txn, run, rows.wait_place(step.ended_ms, step.number), wait)
    if step.kind == RECEIVE:
        rows.insert(txn, run, step.receiver_place(), ())
    run.waits += 1
    if step.ended_ms and not 0 < run.wake_ms <= step.ended_ms:
        run.wake_ms = step.ended_ms


def end_wait(
    context: Context, run: Run, step: Step, status: int, *, has_left: bool = False
) -> None:
    """Writes the end into an open step. The run leaves a child that has not answered, unless it
    `has_left` it."""
    txn, until_ms = context.txn, step.ended_ms
    place = rows.wait_place(until_ms, step.number)
    if status != ABANDONED:
        run.unseen += (
            1 if status == DONE and rows.need(txn, run, place)[rows.WAIT_POOLED_AT] else URGENT
        )
    if step.kind == EVENT:
        event_listeners.remove(txn, rows.need(txn, run, place)[rows.WAIT_LISTENER_AT])
        if status != DONE:
            step.set_output(run, b"")
    rows.delete(txn, run, place)
    run.waits -= 1
    context.posts.room -= STEP_COST
    if 0 < until_ms <= run.wake_ms:
        run.wake_ms = rows.time_of_wait(rows.first(txn, run, rows.WAIT)) if run.waits else 0
    if step.kind == RECEIVE:
        rows.delete(txn, run, step.receiver_place())
        if status == DONE and not run.by_engine and context.level >= UNREAD_INPUT:
            numbers = (*_unseen(txn, run), step.number)
            rows.put(txn, run, rows.UNSEEN, (run.task, run.report, numbers))
    elif step.kind == TRY and status == ELAPSED:
        flow_control.count_retry(context, run)
    elif step.kind == CALL and step.child and not (step.detail or has_left):
        leave = (LEAVE, run.namespace, step.child, run.id, step.number)
        context.posts.add(context, leave, can_wait=True)
    run.order += 1
    step.status, step.order, step.ended_ms = status, run.order, context.stamp_ms
    step.write(txn, run)
    if run.size_class == LARGE:
        index_end(txn, run, step.number, step.kind, status)
    if run.namespace not in context.quiet:
        announce_step(context, run, (step.id, step.name, step.kind, status, step.output))


def index_end(txn: WriteTransaction, run: Run, number: int, kind: int, status: int) -> None:
    """Lists a step of a large run if a retry may drop it."""
    has_passed = status in (DONE, ABANDONED) or (status == ELAPSED and kind != CALL)
    if kind == TRY or not has_passed:
        rows.put(txn, run, rows.UNSUCCESSFUL + rows.encode_step(number), ())


def end_first_wait(context: Context, run: Run, status: int) -> None:
    """Ends the open wait whose time is over first."""
    end_wait(context, run, first_wait(context.txn, run), status)


def first_wait(txn: ReadTransaction, run: Run) -> Step:
    # Most runs wait for their last step alone, which saves a scan.
    step = read_step(txn, run, run.steps - 1) if run.waits == 1 else None
    if step is None or step.status != OPEN:
        step = read_step(txn, run, rows.step_of(rows.first(txn, run, rows.WAIT)))
    return step


def open_steps(txn: ReadTransaction, run: Run) -> list[Step]:
    """In the order in which their times are over."""
    places = [place for place, _ in rows.scan(txn, run, rows.WAIT)] if run.waits else []
    return [read_step(txn, run, rows.step_of(place)) for place in places]


def has_news(run: Run) -> bool:
    """Whether another task would get further than the latest one."""
    return not run.waits or run.unseen >= run.least


def wake(context: Context, run: Run) -> None:
    """Makes a waiting run ready if enough of its waits have ended."""
    if run.state == WAITING and has_news(run):
        if run.gate == OUTSIDE:
            flow_control.advance(context, run)
        else:
            move(context, run, READY)


def abandon(context: Context, run: Run, numbers: tuple[int, ...]) -> None:
    """Closes waits whose ends the code will not use, and hands their messages on in order."""
    taken: list[Step] = []
    for number in sorted(set(numbers)):
        step = read_step(context.txn, run, number)
        if step.status == OPEN:
            end_wait(context, run, step, ABANDONED)
        elif step.kind == RECEIVE and step.status == DONE:
            taken.append(step)
    unwanted: list[tuple[Step, bytes]] = []
    for step in taken:
        data, step.status = step.output, ABANDONED
        step.set_output(run, b"")
        step.write(context.txn, run)
        if not hand_over(context, run, step.name, data):
            unwanted.append((step, data))
    for step, data in reversed(unwanted):
        keep_message(context, run, step.name, data, _former_position(context.txn, run, step))


def _former_position(txn: ReadTransaction, run: Run, step: Step) -> bytes:
    """That of a wait's message; if it is unknown, one in front of any others."""
    latest, head = rows.get(txn, run, rows.DELIVERY), rows.named(rows.MESSAGE, step.name)
    if latest and latest[1] == step.number and rows.get(txn, run, latest[2]) is None:
        return bytes(latest[2][17:])
    firsts = rows.first_messages(txn, run) if run.is_ordered else [rows.first(txn, run, head)]
    first = firsts[0] if firsts else b""
    return first and (int.from_bytes(first[17:25], "big") - 1).to_bytes(8, "big")


def _unseen(txn: ReadTransaction, run: Run) -> tuple[int, ...]:
    task, report, numbers = rows.get(txn, run, rows.UNSEEN) or (0, 0, ())
    return tuple(numbers) if task == run.task and report == run.report else ()


def return_unseen(context: Context, run: Run) -> None:
    """For a stopped run whose task is over: messages that no task has seen are unread again."""
    if numbers := _unseen(context.txn, run):
        waiting = [it.number for it in open_steps(context.txn, run) if it.kind == RECEIVE]
        abandon(context, run, (*numbers, *waiting))


def find_receiver(txn: ReadTransaction, run: Run, name: bytes) -> Step | None:
    """The first open wait for a message."""
    place = rows.first(txn, run, rows.named(rows.RECEIVER, name)) if run.waits else b""
    return read_step(txn, run, rows.step_of(place)) if place else None


def hand_over(context: Context, run: Run, name: bytes, data: bytes) -> bool:
    """Ends the first open wait for a message, unless it must be kept."""
    if receiver := None if run.is_ordered else find_receiver(context.txn, run, name):
        receiver.set_output(run, data)
        end_wait(context, run, receiver, DONE)
    return receiver is not None


def keep_message(context: Context, run: Run, name: bytes, data: bytes, at: bytes = b"") -> None:
    """Keeps a message for a later wait, by default behind the others."""
    stamp = context.stamp_ms.to_bytes(8, "big") if context.level >= MESSAGE_ORDER else b""
    at = at or (_MIDDLE + context.new_id()).to_bytes(8, "big") + stamp
    rows.put(context.txn, run, rows.named(rows.MESSAGE, name) + at, (name, data))
    run.messages += 1
    run.nbytes += len(data)
