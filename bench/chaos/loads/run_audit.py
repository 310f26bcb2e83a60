"""Checks that everything that a partition stores about runs agrees."""

from collections import Counter, defaultdict
from collections.abc import Callable

from bench.chaos.loads.lane_audit import LaneAudit
from cluster.primitives.objects import scan_objects
from cluster.primitives.runs import rows, steps, tags, wait_timeouts
from cluster.primitives.runs.functions import (
    decode_function,
    engine_line,
    function_key,
    line_key,
)
from cluster.primitives.runs.posts import PartitionOutbox
from cluster.primitives.runs.record import (
    DELAYED,
    READY,
    RUN_TIMER,
    WAITING,
    Run,
    read_run,
)
from cluster.state.store import ReadTransaction, Table
from flo.wire.messages.run import bytes_of_origin
from flo.wire.messages.run_edits import EDITED, bytes_of_edited
from flo.wire.messages.run_tags import tags_in
from flo.wire.run_terms import EVENT_CURSORS, HISTORY_MAX, TIMELINE_MAX, StepKind


def keys_of(txn: ReadTransaction, table: Table) -> list[bytes]:
    return [key for key, _ in txn.scan(table, b"")]


def audit(txn: ReadTransaction, is_chosen: Callable[[Run], bool] = lambda _: True) -> list[Run]:
    """Returns the chosen runs. The steps and messages of the others are not looked at."""
    runs = [run for key in keys_of(txn, Table.RUNS) if (run := read_run(txn, key)) is not None]
    chosen = list(filter(is_chosen, runs))
    _audit_functions(txn, runs)
    timers = [key for key in keys_of(txn, Table.TIMERS) if key[8] == RUN_TIMER]
    due = sorted((run.next_ms(), run.key) for run in runs if run.next_ms())
    assert [(int.from_bytes(key[:8]), key[9:]) for key in timers] == due
    garbage = {key[1:] for key in keys_of(txn, Table.GARBAGE) if key[0] == Table.RUN_ROWS}
    owners = {key[:8] for key, _ in txn.scan(Table.RUN_ROWS, b"")}
    assert owners - garbage == {run.number for run in runs}
    for run in chosen:
        _audit_run(txn, run)
    _audit_listens(txn, [run for run in runs if is_chosen(run) or not run.has_ended])
    posts = PartitionOutbox(0, 1)
    posts.load(txn)
    sizes = [len(row) for _, row in txn.scan(Table.POSTS, b"")]
    assert (posts.rows, posts.nbytes) == (len(sizes), sum(sizes))
    return chosen


def _audit_functions(txn: ReadTransaction, runs: list[Run]) -> None:
    by_function: defaultdict[bytes, list[Run]] = defaultdict(list)
    for run in runs:
        by_function[function_key(run.namespace, run.function)].append(run)
    functions = dict(scan_objects(txn, b"\x00f", b"", decode_function))
    lanes = LaneAudit(txn, runs, list(functions.values()))
    lanes.check()
    lines, offered = lanes.offers()
    listed: list[bytes] = []
    tagged: list[bytes] = []
    for full, function in functions.items():
        own = by_function[full]
        ready = [run for run in own if run.state == READY and not run.paused and not run.queue]
        assert all(run.by_engine == function.rules.engine for run in own)
        if function.rules.engine:
            lines += [line_key(engine_line(suspect=run.suspect), run) for run in ready]
            ready = []
        assert own or not function.deleted
        assert function.counts == [sum(run.state == state for run in own) for state in range(8)]
        blocked = [run for run in own if run.blocked]
        assert all(run.state == DELAYED and run.due_ms for run in blocked)
        standing = [*map(function.line_of, ready), *[function.blocked_line()] * len(blocked)]
        of_lanes = {line: count for line, count in offered.items() if line[:8] == function.number}
        assert function.lines == {**Counter(standing), **of_lanes}
        lines += [function.blocked_key(run.position) for run in blocked]
        demands = {demand: count for demand, (_, count) in function.demands.items()}
        assert demands == dict(Counter(run.demand for run in own if not run.has_ended))
        lines += [line_key(function.line_of(run), run) for run in ready]
        listed += [function.listed_key(run.number) for run in own]
        tagged += [key for run in own if run.tags for key in tags.keys_of(function, run)]
    assert len(listed) == len(runs)
    assert keys_of(txn, Table.LINES) == sorted(lines)
    assert keys_of(txn, Table.LISTED) == sorted(listed + tagged)


def _audit_listens(txn: ReadTransaction, runs: list[Run]) -> None:
    keys: set[bytes] = set()
    for run in runs:
        cancellers = rows.get(txn, run, rows.CANCELLERS) or ()
        assert len(cancellers) == run.listens
        assert not (run.has_ended and cancellers)
        keys.update(cancellers, *[row[1:] for _, row in rows.scan(txn, run, rows.WAIT)])
    assert keys_of(txn, Table.LISTENS) == sorted(keys), (
        "the index of event listeners (LISTENS) does not match the stored runs"
    )


def _audit_run(txn: ReadTransaction, run: Run) -> None:
    def found(kind: bytes) -> dict[bytes, rows.Row]:
        return dict(rows.scan(txn, run, kind))

    stored, messages = found(rows.STEP), list(found(rows.MESSAGE).values())
    assert list(stored) == [rows.step_place(number) for number in range(run.steps)]
    every = [steps.Step(number, row) for number, row in enumerate(stored.values())]
    waits = [step for step in every if step.status == steps.OPEN]
    receivers = [step for step in waits if step.kind == steps.RECEIVE]
    assert sorted(step.order for step in every if step.order) == list(range(1, run.order + 1))
    assert run.waits == len(waits) == run.steps - run.order
    assert set(found(rows.WAIT)) == {rows.wait_place(each.ended_ms, each.number) for each in waits}
    assert set(found(rows.RECEIVER)) == {step.receiver_place() for step in receivers}
    if {name for name, _ in messages} & {step.name for step in receivers}:
        assert run.is_ordered
        assert run.state != WAITING
    first_ms = min((step.ended_ms for step in waits if step.ended_ms), default=0)
    if run.wake_ms != first_ms and not (run.is_ordered and run.messages):
        assert steps.first_wait(txn, run).kind in (StepKind.EVENT, StepKind.SLEEP)
        assert first_ms < run.wake_ms <= first_ms + wait_timeouts.PATIENCE_MS
    assert (run.messages, run.callers) == (len(messages), len(found(rows.CALLER)))
    birth = rows.need(txn, run, rows.BIRTH)
    data = len(rows.input_of(txn, run, birth)) + bytes_of_origin(birth[rows.ORIGIN_AT :])
    if run.tags:
        digests = map(tags.digest_of, tags_in(birth[rows.ORIGIN_AT + 1]))
        assert run.tags == bytes((run.state,)) + b"".join(digests)
    data += sum(len(data) for _, data in messages)
    edits = [detail for kind, detail, _ in found(rows.NOTE).values() if kind == EDITED]
    data += sum(map(bytes_of_edited, edits))
    assert run.nbytes == data + sum(map(steps.bytes_of_step, stored.values()))
    notes = [row for row in found(rows.NOTE).values() if row[0] not in (EDITED, EVENT_CURSORS)]
    assert len(notes) <= (HISTORY_MAX if run.by_engine else TIMELINE_MAX)
    memo = (rows.get(txn, run, rows.MEMO) or (b"",))[0]
    assert run.memo_bytes == len(memo)
    assert run.at_ms == run.next_ms()
    assert not (run.has_ended and waits)
    assert not (run.state == WAITING and steps.has_news(run)), (
        "a waiting run should have been woken"
    )
