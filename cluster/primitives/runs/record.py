"""The record of a run: everything that changes with its state, in one row of RUNS."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.levels import ACCESS
from cluster.state.checksum import seal, unseal
from cluster.state.overlay import Overlay
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.run_terms import RunSizeClass, RunState

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

REJOIN_TIMER: Final = 10
REJOIN_ALL: Final = b"a"
REJOIN_HERE: Final = b"h"
"""The timers that begin the reviews of `transfer/rejoining.py`."""
RUN_TIMER: Final = 7

READY: Final = int(RunState.READY)
HELD: Final = int(RunState.HELD)
WAITING: Final = int(RunState.WAITING)
DELAYED: Final = int(RunState.DELAYED)
COMPLETED: Final = int(RunState.COMPLETED)
FAILED: Final = int(RunState.FAILED)
CANCELLED: Final = int(RunState.CANCELLED)
TIMED_OUT: Final = int(RunState.TIMED_OUT)

STANDARD: Final = int(RunSizeClass.STANDARD)
RAISED: Final = int(RunSizeClass.RAISED)
LARGE: Final = int(RunSizeClass.LARGE)

LATE_LEASE: Final = 1
"""Three quarters of the lease are over: a touch or a report saves the task."""
LATE_WORK: Final = 2
"""The longest time of task or run is over: only a report that ends the task is in time."""

BEFORE: Final = 1
"""Where a run is in its lane: it waits for its delay or debounce."""
PACED: Final = 2
"""Below level 20: the throttle has given it a time."""
QUEUED: Final = 3
"""It waits to be let in, to its actor if it has one."""
INSIDE: Final = 4
OUTSIDE: Final = 5
"""A pause or a wait has freed its place. It asks for another one before it can be taken again."""
ASKING: Final = 6
"""It stands in a queue of its lane, and gets its place with its take."""

FIRST_TAKE: Final = 1
"""What the next take of a run is to the throttle."""
RETRY: Final = 2
PAID: Final = 4
"""That take has happened. If the run is given back, the next one counts again."""

_RUNS: Final = Table.RUNS
_FLAGS: Final = [(False, False), (False, True), (True, False), (True, True)]
_BLANK: Final[tuple[Any, ...]] = (*[b""] * 5, *[False] * 3, *[0] * 28)

# The stored row. It may end before `by_engine` or a later field; see `Run.row`.
_NUMBER_AT: Final = 0
_NAMESPACE_AT: Final = 1
_FUNCTION_AT: Final = 2
_DEMAND_AT: Final = 3
_HOLDER_AT: Final = 4
_PAUSED_AT: Final = 5
_SUSPECT_AT: Final = 6
_ONLY_CALLED_AT: Final = 7
_STATE_AT: Final = 8
_CHANGE_AT: Final = 9
_PRIORITY_AT: Final = 10
_VERSION_AT: Final = 11
_TASK_AT: Final = 12
_REPORT_AT: Final = 13
_ATTEMPT_AT: Final = 14
_FAILURES_AT: Final = 15
_LATE_AT: Final = 16
_LEASE_MS_AT: Final = 17
_CREATED_MS_AT: Final = 18
_TAKEN_MS_AT: Final = 19
_ENDED_MS_AT: Final = 20
_DUE_MS_AT: Final = 21
_TASK_END_MS_AT: Final = 22
_RUN_END_MS_AT: Final = 23
_WAKE_MS_AT: Final = 24
_AT_MS_AT: Final = 25
_STEPS_AT: Final = 26
_ORDER_AT: Final = 27
_WAITS_AT: Final = 28
_UNSEEN_AT: Final = 29
_LEAST_AT: Final = 30
_MESSAGES_AT: Final = 31
_CALLERS_AT: Final = 32
_NOTES_AT: Final = 33
_MEMO_BYTES_AT: Final = 34
_NBYTES_AT: Final = 35
_BY_ENGINE_AT: Final = 36
_LANE_AT: Final = 37
_GATE_AT: Final = 38
_LISTENS_AT: Final = 39
_FAVOURITE_AT: Final = 40
_BLOCKED_AT: Final = 41
_POSITION_AT: Final = 42
_SIZE_CLASS_AT: Final = 43
_LARGE_FROM_AT: Final = 44
_CACHED_AT: Final = 45
_TAGS_AT: Final = 46
_OWES_AT: Final = 47
_QUEUE_AT: Final = 48
_ACTOR_AT: Final = 49
_ROLLBACK_AT: Final = 50


class Run:
    """Times are unix milliseconds, and 0 where there is none."""

    # Without slots, CPython gives each instance of more than 30 attributes a slow dict.
    __slots__ = (
        "actor",
        "at_ms",
        "attempt",
        "blocked",
        "by_engine",
        "cached",
        "callers",
        "change",
        "created_ms",
        "demand",
        "due_ms",
        "ended_ms",
        "failures",
        "favourite",
        "function",
        "gate",
        "holder",
        "id",
        "is_ordered",
        "is_unsettled",
        "key",
        "lane",
        "large_from",
        "late",
        "lease_ms",
        "least",
        "listens",
        "memo_bytes",
        "messages",
        "namespace",
        "nbytes",
        "notes",
        "number",
        "only_called",
        "order",
        "owes",
        "paused",
        "position",
        "priority",
        "queue",
        "report",
        "restarts",
        "rollback",
        "run_end_ms",
        "size_class",
        "state",
        "steps",
        "stopped_task",
        "stopped_until_ms",
        "stored",
        "suspect",
        "tags",
        "taken_ms",
        "task",
        "task_end_ms",
        "unseen",
        "version",
        "waits",
        "wake_ms",
    )

    def __init__(self, key: bytes, row: tuple[Any, ...] = _BLANK) -> None:
        self.key, self.stored = key, row
        """Its key in RUNS, and wherever the partition refers to it: its id, followed by its
        namespace if a run of another namespace had the id first. And the row as it was read."""
        self.id = key if len(key) == ID_BYTES else key[:ID_BYTES]
        self.number: bytes = row[_NUMBER_AT]
        """Begins the keys of its other rows: an id may come back, a number never does."""
        self.namespace: bytes = row[_NAMESPACE_AT]
        self.function: bytes = row[_FUNCTION_AT]
        self.demand: bytes = row[_DEMAND_AT]
        """A digest of the labels and the version that it was started with."""
        self.holder: bytes = row[_HOLDER_AT]
        self.paused: bool = row[_PAUSED_AT]
        self.suspect: bool = row[_SUSPECT_AT]
        self.is_ordered, self.only_called = _FLAGS[row[_ONLY_CALLED_AT]]
        """It gets its messages one at a time; and nobody but its callers has started it, so it ends
        when the last one leaves. They share a field, so that the row does not grow."""
        self.state: int = row[_STATE_AT]
        self.change: int = row[_CHANGE_AT]
        self.priority: int = row[_PRIORITY_AT]
        self.version: int = row[_VERSION_AT]
        self.task: int = row[_TASK_AT]
        self.report: int = row[_REPORT_AT]
        """The number of the task's latest report; its checksum if the worker sends no numbers."""
        self.attempt: int = row[_ATTEMPT_AT]
        self.failures: int = row[_FAILURES_AT]
        self.late: int = row[_LATE_AT]
        self.lease_ms: int = row[_LEASE_MS_AT]
        self.created_ms: int = row[_CREATED_MS_AT]
        self.taken_ms: int = row[_TAKEN_MS_AT]
        self.ended_ms: int = row[_ENDED_MS_AT]
        self.due_ms: int = row[_DUE_MS_AT]
        """When its state ends: a delay, a step of the lease, or the time that it is kept."""
        self.task_end_ms: int = row[_TASK_END_MS_AT]
        self.run_end_ms: int = row[_RUN_END_MS_AT]
        self.wake_ms: int = row[_WAKE_MS_AT]
        """The earliest end of its open waits."""
        self.at_ms: int = row[_AT_MS_AT]
        """The time of its only timer."""
        self.steps: int = row[_STEPS_AT]
        self.order: int = row[_ORDER_AT]
        self.waits: int = row[_WAITS_AT]
        self.unseen: int = row[_UNSEEN_AT]
        """The weight of the waits that have ended since it was taken."""
        self.least: int = row[_LEAST_AT]
        self.messages: int = row[_MESSAGES_AT]
        self.callers: int = row[_CALLERS_AT]
        self.notes: int = row[_NOTES_AT]
        self.memo_bytes: int = row[_MEMO_BYTES_AT]
        self.nbytes: int = row[_NBYTES_AT]
        """The size of input, key, headers, steps, messages and edits."""
        self.by_engine: bool = row[_BY_ENGINE_AT] if len(row) > _BY_ENGINE_AT else False
        self.lane: bytes = row[_LANE_AT] if len(row) > _BY_ENGINE_AT else b""
        self.gate: int = row[_GATE_AT] if len(row) > _BY_ENGINE_AT else 0
        self.listens: int = row[_LISTENS_AT] if len(row) > _BY_ENGINE_AT else 0
        """How many events would cancel it."""
        self.favourite: bytes = row[_FAVOURITE_AT] if len(row) > _FAVOURITE_AT else b""
        """The only worker or cache that gets the ready run before `due_ms`."""
        self.blocked: bytes = row[_BLOCKED_AT] if len(row) > _BLOCKED_AT else b""
        """Why no worker could replay the delayed run."""
        self.position: int = row[_POSITION_AT] if len(row) > _BLOCKED_AT else 0
        """Its place among the blocked runs of its function."""
        self.size_class: int = row[_SIZE_CLASS_AT] if len(row) > _SIZE_CLASS_AT else STANDARD
        self.large_from: int = row[_LARGE_FROM_AT] if len(row) > _SIZE_CLASS_AT else 0
        """How many steps it had when it became `LARGE`."""
        self.cached: bytes = row[_CACHED_AT] if len(row) > _CACHED_AT else b""
        """Which worker's cache has it; see `caching.py`."""
        self.tags: bytes = row[_TAGS_AT] if len(row) > _TAGS_AT else b""
        """Names its rows in the index of tags; see `tags.py`."""
        self.owes: int = row[_OWES_AT] if len(row) > _OWES_AT else 0
        """`FIRST_TAKE`, `RETRY` and `PAID`; 0 until it is ready in a lane at level 20."""
        self.queue: bytes = row[_QUEUE_AT] if len(row) > _OWES_AT else b""
        """The name of the queue of its lane in which it stands; see `lanes.py`."""
        self.actor: bytes = row[_ACTOR_AT] if len(row) > _OWES_AT else b""
        """The lane of the actor that it holds or waits for."""
        self.rollback, self.restarts, self.stopped_task, self.stopped_until_ms = _last_fields(row)
        """A run `restarts` when its rollback has finished. `stopped_code.py` has the last two."""
        self.is_unsettled = False
        """Whether `save` must settle its lane. It is not stored."""

    def row(self) -> tuple[object, ...]:
        row: tuple[object, ...] = (
            self.number,
            self.namespace,
            self.function,
            self.demand,
            self.holder,
            self.paused,
            self.suspect,
            2 + self.only_called if self.is_ordered else self.only_called,
            self.state,
            self.change,
            self.priority,
            self.version,
            self.task,
            self.report,
            self.attempt,
            self.failures,
            self.late,
            self.lease_ms,
            self.created_ms,
            self.taken_ms,
            self.ended_ms,
            self.due_ms,
            self.task_end_ms,
            self.run_end_ms,
            self.wake_ms,
            self.at_ms,
            self.steps,
            self.order,
            self.waits,
            self.unseen,
            self.least,
            self.messages,
            self.callers,
            self.notes,
            self.memo_bytes,
            self.nbytes,
        )
        if self.rollback or self.stopped_task:
            last = (self.rollback, self.restarts, self.stopped_task, self.stopped_until_ms)
            return (*row, *self._later_fields(), *last)
        if self.size_class or self.cached or self.blocked or self.tags or self.owes or self.actor:
            return row + self._later_fields()
        if self.by_engine or self.lane or self.listens or self.favourite:
            ruled: tuple[object, ...] = (self.by_engine, self.lane, self.gate, self.listens)
            return (*row, *ruled, self.favourite) if self.favourite else row + ruled
        return row

    def _later_fields(self) -> tuple[object, ...]:
        later: tuple[object, ...] = (
            self.by_engine,
            self.lane,
            self.gate,
            self.listens,
            self.favourite,
            self.blocked,
            self.position,
            self.size_class,
            self.large_from,
        )
        if self.owes or self.actor or self.rollback or self.stopped_task:
            return (*later, self.cached, self.tags, self.owes, self.queue, self.actor)
        if self.tags:
            return (*later, self.cached, self.tags)
        if self.cached:
            return (*later, self.cached)
        return later if self.size_class else later[:-2]

    @property
    def has_ended(self) -> bool:
        return self.state >= COMPLETED

    def next_ms(self) -> int:
        """When its timer must run."""
        if self.state >= COMPLETED:
            return self.ended_ms if self.callers else self.due_ms
        at_ms = _earlier(self.due_ms, self.wake_ms)
        return at_ms if self.late else _earlier(at_ms, _earlier(self.task_end_ms, self.run_end_ms))


def _last_fields(row: tuple[Any, ...]) -> tuple[int, bool, int, int]:
    if len(row) <= _ROLLBACK_AT:
        return 0, False, 0, 0
    rollback, restarts, task, until_ms = row[_ROLLBACK_AT:]
    return rollback, restarts, task, until_ms


def _earlier(one_ms: int, other_ms: int) -> int:
    return one_ms if not other_ms or 0 < one_ms < other_ms else other_ms


def read_run(txn: ReadTransaction, key: bytes) -> Run | None:
    """Raises `CorruptState`."""
    drafted = txn.drafted(_RUNS, key) if isinstance(txn, Overlay) else None
    if drafted is not None:
        return Run(key, drafted)
    stored = txn.get(_RUNS, key)
    if stored is None:
        return None
    row: Any = unpack(unseal(_RUNS, key, stored))
    return Run(key, row)


def find_run(txn: ReadTransaction, namespace: bytes, run_id: bytes) -> Run | None:
    """A run of this namespace. Raises `CorruptState`."""
    run = read_run(txn, run_id)
    if run is None or run.namespace != namespace:
        run = read_run(txn, run_id + namespace)
    return run if run is not None and run.namespace == namespace else None


def place_run(
    txn: ReadTransaction, namespace: bytes, run_id: bytes, level: int
) -> tuple[bytes, Run | None]:
    """The key for a new run, and the run that is in its way. Anybody can compute an id from a name,
    so from level `ACCESS` on that is never one of another namespace."""
    first = read_run(txn, run_id)
    if level < ACCESS or (first is not None and first.namespace == namespace):
        return run_id, first
    apart = run_id + namespace
    return run_id if first is None else apart, read_run(txn, apart)


def find_engine_run(txn: ReadTransaction, run_id: bytes, task: int) -> Run | None:
    """A run of the engine in any namespace; of several, the one with this task."""
    found = read_run(txn, run_id)
    if found is None or found.task != task:
        for key, _ in txn.scan(_RUNS, run_id + b"\x00"):
            if not key.startswith(run_id):
                break
            other = read_run(txn, key)
            if other is not None and other.task == task:
                found = other
    return found if found is not None and found.by_engine else None


def write_run(txn: WriteTransaction, run: Run) -> None:
    """A record changes several times before the state is stored, so it is packed only then."""
    if isinstance(txn, Overlay):
        txn.draft(_RUNS, run.key, run.row())
    else:
        txn.put(_RUNS, run.key, seal(run.key, pack(run.row())))
