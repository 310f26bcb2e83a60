"""Exports the functions of a partition, the system keys of the engine, then runs, oldest first.

A page ends between two runs, so each is read at one moment, unless it is large itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import MESSAGE_ORDER, RUNS
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.runs import message_keys, rows
from cluster.primitives.runs.functions import NO_RULES, Function, decode_function
from cluster.primitives.runs.posts import read_targets
from cluster.primitives.runs.record import (
    ASKING,
    DELAYED,
    HELD,
    QUEUED,
    READY,
    WAITING,
    Run,
    read_run,
)
from cluster.primitives.runs.steps import OPEN, URGENT, Step
from cluster.primitives.sizes import bytes_of
from cluster.primitives.transfer.export import ExportScope, scan_names
from cluster.state.checksum import corrupt, unseal
from cluster.state.machine import read_level
from cluster.state.store import Table
from flo.wire.admin.export import pack_place, pack_rows, unpack_place
from flo.wire.messages.engine_terms import ENGINE, home_of
from flo.wire.messages.export import ExportRowKind
from flo.wire.messages.export_runs import BEFORE_FUNCTIONS, LAST_PART, OF_POSTS
from flo.wire.messages.run_memos import mark_as_ordered
from flo.wire.messages.run_rules import row_of_rules
from flo.wire.routing import partition_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cluster.primitives.runs.layouts import Fields
    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction

EXPORT_RUNS: Final = 0x1F050

_WHOLE_BYTES: Final = 256 << 10
"""A page may exceed its size by so much to complete a run."""
_ROW_BYTES: Final = 128
_NUMBER_MAX: Final = 2**64 - 1
_ACTION: Final = b"a"
_LISTS: Final[tuple[tuple[int, bytes], ...]] = (
    (int(ExportRowKind.RUN_MESSAGE), rows.MESSAGE),
    (int(ExportRowKind.RUN_NOTE), rows.NOTE),
    (int(ExportRowKind.RUN_STEP), rows.STEP),
)


def export_runs(view: ReadView, args: Sequence[Any]) -> Result:
    """`(0, rows, place)`, both packed; the place is None at the end."""
    namespace, prefix, packed, room, partition, count = args
    after = unpack_place(packed) or BEFORE_FUNCTIONS
    if after == OF_POSTS:
        return 0, pack_rows([_posts_row(view.txn)]), None
    view.check_timers()
    page: list[Any] = []
    scope = ExportScope(namespace or None, _ACTION + prefix)
    for place, row in _scan(view, scope, after, (partition, count)):
        if row:
            page.append(row)
        room -= _ROW_BYTES + bytes_of(row)
        is_inside = place[0] == ExportRowKind.RUN and place[5] != LAST_PART
        if room < (-_WHOLE_BYTES if is_inside else 0):
            return 0, pack_rows(page), pack_place(place)
    return 0, pack_rows(page), None


def _scan(
    view: ReadView, scope: ExportScope, after: Fields, here: tuple[int, int]
) -> Iterator[tuple[Fields, Fields]]:
    """Places with their rows. An empty row only counts towards the size of the page."""
    txn = view.txn
    if after[0] == ExportRowKind.FUNCTION:
        for namespace, name, function in _scan_functions(txn, scope, after):
            place: Fields = (int(ExportRowKind.FUNCTION), namespace, name)
            if place != after:
                spread = partition_of(namespace, name, here[1]) != here[0]
                numbers = (spread, function.deleted, function.revision, *function.settings)
                yield place, (*place, *map(int, numbers), function.about, *_rules(function))
        after = (int(ExportRowKind.SYSTEM), b"", b"")
    if after[0] == ExportRowKind.SYSTEM:
        yield from _scan_keys(view, scope, after)
        after = ()
    for namespace, name, function in _scan_functions(txn, scope, after):
        names: Fields = (namespace, name)
        seq, run_id, part = after[3:] if after[1:3] == names else (0, b"", b"")
        for run in _scan_runs(txn, function, seq):
            number = int.from_bytes(run.number, "big")
            if number > seq or run.id >= run_id:
                begun = part if number == seq and run.id == run_id else b""
                of: Fields = (namespace, name, number, run.id)
                for at, kind, fields in scan_parts(txn, run, begun):
                    yield (int(ExportRowKind.RUN), *of, at), (kind, *of, *fields)
        if seq < _NUMBER_MAX:
            yield (int(ExportRowKind.RUN), *names, _NUMBER_MAX, b"", LAST_PART), ()


def _rules(function: Function) -> Fields:
    rules = function.rules
    if rules is NO_RULES:
        return ()
    return tuple([int(each) if isinstance(each, bool) else each for each in row_of_rules(rules)])


def _scan_keys(
    view: ReadView, scope: ExportScope, after: Fields
) -> Iterator[tuple[Fields, Fields]]:
    """A prefix selects keys by their homes. An import derives those of `ENGINE` from the others."""
    head = system_namespace(b"")
    wanted = head if scope.namespace is None else head + scope.namespace + b"\x00"
    start = head + after[1] + b"\x00" + after[2] if after[1] else b""
    for full, record in keyspace.scan(view.txn, wanted, start):
        namespace, _, key = full[len(head) :].partition(b"\x00")
        place: Fields = (int(ExportRowKind.SYSTEM), namespace, key)
        is_wanted = home_of(key) is not None and key.startswith(scope.prefix[len(_ACTION) :])
        if is_wanted and namespace != ENGINE and live(record, view.stamp_ms) is not None:
            yield place, (*place, record.expires_at_ms, record.value)
        else:
            yield place, ()


def _scan_functions(
    txn: ReadTransaction, scope: ExportScope, after: Fields
) -> Iterator[tuple[bytes, bytes, Function]]:
    start: Fields = (after[0], after[1], _ACTION + after[2]) if after else ()
    for namespace, name, function in scan_names(txn, b"f", scope, start, decode_function):
        yield namespace, name[1:], function


def _scan_runs(txn: ReadTransaction, function: Function, first: int) -> Iterator[Run]:
    """The runs from a number on. LISTED has the newest first, and tables are only read forwards:
    so this reads ranges of numbers that hold a few runs each, and reverses them."""
    width = few = 64
    while first < _NUMBER_MAX:
        last = min(first + width, _NUMBER_MAX)
        end = function.listed_key(first.to_bytes(8, "big"))
        found: list[tuple[bytes, bytes]] = []
        for key, row in txn.scan(Table.LISTED, function.listed_key(last.to_bytes(8, "big"))):
            if key > end or len(found) > few:
                break
            found.append((key, row))
        if len(found) > few:
            width //= 8
            continue
        for key, row in reversed(found):
            run = read_run(txn, unseal(Table.LISTED, key, row))
            if run is None:
                raise corrupt(Table.LISTED, key, "the run index refers to a missing run")
            yield run
        first, width = last + 1, width * (2 if found else 8)


def scan_parts(txn: ReadTransaction, run: Run, after: bytes) -> Iterator[tuple[bytes, int, Fields]]:
    """Name, kind and fields of each part after the named one. Names rise.

    They end with the run's time of creation. If that has changed, the run has continued as new, and
    its parts begin again, since those of two rounds do not belong together.
    """
    if after >= LAST_PART:
        return
    created = run.created_ms.to_bytes(8, "big")
    after = after.removesuffix(created) if after.endswith(created) else b""
    birth = rows.need(txn, run, rows.BIRTH)
    if not after:
        yield b"\x00" + created, int(ExportRowKind.RUN), _head(txn, run, birth)
    for kind, prefix in _LISTS:
        rank = bytes((kind,))
        if rank < after[:1]:
            continue
        start = after[1:] + b"\x00" if rank == after[:1] else b""
        found = rows.scan(txn, run, prefix, start)
        if prefix == rows.MESSAGE and start[:1] != prefix and read_level(txn)[0] >= MESSAGE_ORDER:
            named = sorted([(at[17:] + at[:17], at) for at, _ in rows.scan(txn, run, prefix)])
            found = ((name, rows.need(txn, run, at)) for name, at in named if name >= start)
        for place, row in found:
            more: Fields = (_pooled(txn, run, place, row),) if prefix == rows.STEP else ()
            yield rank + place + created, kind, row + more
    data = rows.input_of(txn, run, birth)
    later: Fields = birth[rows.ORIGIN_AT :]
    if digests := message_keys.read(txn, run):
        later = (*(later or rows.NO_ORIGIN), digests)
    yield LAST_PART, int(ExportRowKind.RUN_INPUT), (data, *later)


def _pooled(txn: ReadTransaction, run: Run, place: bytes, row: Fields) -> int:
    step = Step(rows.step_of(place), row)
    if step.status != OPEN:
        return 0
    return 1 if rows.need(txn, run, rows.wait_place(step.ended_ms, step.number))[0] else 0


def _head(txn: ReadTransaction, run: Run, birth: Fields) -> Fields:
    """The fields of `flo.wire.messages.export_runs.RunHeader`."""
    _, labels, asked_version, parent, parent_function = birth[: rows.ORIGIN_AT]
    is_queued = run.gate == QUEUED or bool(run.queue)
    state, memo = run.state, rows.need(txn, run, rows.MEMO)[0] if run.memo_bytes else b""
    if run.queue and (run.gate != ASKING or run.attempt or run.steps):
        state = DELAYED if run.gate == ASKING else READY  # This tells an import who has a place.
    return (
        *(state, int(run.paused), int(run.suspect), int(run.only_called), run.priority),
        *(labels, asked_version, run.version, parent, parent_function),
        *(run.attempt, run.failures, run.holder, run.created_ms, run.taken_ms, run.ended_ms),
        0 if state <= HELD else run.created_ms if is_queued else run.due_ms,
        run.run_end_ms,
        min(run.least - run.unseen, URGENT) if run.state == WAITING else 0,
        mark_as_ordered(memo) if run.is_ordered and run.steps else memo,
        *(rows.get(txn, run, rows.END) or rows.NO_END),
        *(run.steps, run.order),
    )


def _posts_row(txn: ReadTransaction) -> Fields:
    """See `flo.wire.messages.export_runs.OF_POSTS`."""
    targets = read_targets(txn)
    oldest = min([_next_post(txn, target, 0) for target in targets], default=0)
    newest = max([_last_post(txn, target) for target in targets], default=0)
    return int(read_level(txn)[0] >= RUNS), oldest, newest


def _next_post(txn: ReadTransaction, target: int, first: int) -> int:
    head = target.to_bytes(2, "big")
    for key, _ in txn.scan(Table.POSTS, head + first.to_bytes(8, "big")):
        return int.from_bytes(key[2:], "big") if key.startswith(head) else 0
    return 0


def _last_post(txn: ReadTransaction, target: int) -> int:
    """Finds the number bit by bit, as there may be very many rows."""
    last = 0
    for bit in range(63, -1, -1):
        if _next_post(txn, target, last | 1 << bit):
            last |= 1 << bit
    return last
