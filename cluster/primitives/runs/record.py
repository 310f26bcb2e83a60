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
_BLANK: Final[tuple[Any, ...]] = (*[b""] * 5, *[False] * 3, *[0] * 28)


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
        "run_end_ms",
        "size_class",
        "state",
        "steps",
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
        self.key = key
        """In RUNS, and wherever the partition refers to it: its id, followed by its namespace if a
        run of another namespace had the id first."""
        self.stored = row
        """The row as it was read."""
        self.id = key if len(key) == ID_BYTES else key[:ID_BYTES]
        self.number: bytes = row[0]
        """Begins the keys of its other rows: an id may come back, a number never does."""
        self.namespace: bytes = row[1]
        self.function: bytes = row[2]
        self.demand: bytes = row[3]
        """A digest of the labels and the version that it was started with."""
        self.holder: bytes = row[4]
        self.paused: bool = row[5]
        self.suspect: bool = row[6]
        self.only_called: bool = row[7]
        """Nobody but its callers has started it, so it ends when the last one leaves."""
        self.state: int = row[8]
        self.change: int = row[9]
        self.priority: int = row[10]
        self.version: int = row[11]
        self.task: int = row[12]
        self.report: int = row[13]
        """The number of the task's latest report; its checksum if the worker sends no numbers."""
        self.attempt: int = row[14]
        self.failures: int = row[15]
        self.late: int = row[16]
        self.lease_ms: int = row[17]
        self.created_ms: int = row[18]
        self.taken_ms: int = row[19]
        self.ended_ms: int = row[20]
        self.due_ms: int = row[21]
        """When its state ends: a delay, a step of the lease, or the time that it is kept."""
        self.task_end_ms: int = row[22]
        self.run_end_ms: int = row[23]
        self.wake_ms: int = row[24]
        """The earliest end of its open waits."""
        self.at_ms: int = row[25]
        """The time of its only timer."""
        self.steps: int = row[26]
        self.order: int = row[27]
        self.waits: int = row[28]
        self.unseen: int = row[29]
        """The weight of the waits that have ended since it was taken."""
        self.least: int = row[30]
        self.messages: int = row[31]
        self.callers: int = row[32]
        self.notes: int = row[33]
        self.memo_bytes: int = row[34]
        self.nbytes: int = row[35]
        """The size of input, key, headers, steps, messages and edits."""
        self.by_engine: bool = row[36] if len(row) > 36 else False
        self.lane: bytes = row[37] if len(row) > 36 else b""
        self.gate: int = row[38] if len(row) > 36 else 0
        self.listens: int = row[39] if len(row) > 36 else 0
        """How many events would cancel it."""
        self.favourite: bytes = row[40] if len(row) > 40 else b""
        """The only worker or cache that gets the ready run before `due_ms`."""
        self.blocked: bytes = row[41] if len(row) > 41 else b""
        """Why no worker could replay the delayed run."""
        self.position: int = row[42] if len(row) > 41 else 0
        """Its place among the blocked runs of its function."""
        self.size_class: int = row[43] if len(row) > 43 else STANDARD
        self.large_from: int = row[44] if len(row) > 43 else 0
        """How many steps it had when it became `LARGE`."""
        self.cached: bytes = row[45] if len(row) > 45 else b""
        """Which worker's cache has it; see `caching.py`."""
        self.tags: bytes = row[46] if len(row) > 46 else b""
        """Names its rows in the index of tags; see `tags.py`."""
        self.owes: int = row[47] if len(row) > 47 else 0
        """`FIRST_TAKE`, `RETRY` and `PAID`; 0 until it is ready in a lane at level 20."""
        self.queue: bytes = row[48] if len(row) > 47 else b""
        """The name of the queue of its lane in which it stands; see `lanes.py`."""
        self.actor: bytes = row[49] if len(row) > 47 else b""
        """The lane of the actor that it holds or waits for."""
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
            self.only_called,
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
        if self.owes or self.actor:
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
