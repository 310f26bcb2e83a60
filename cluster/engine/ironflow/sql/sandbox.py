"""A connection to SQLite on which users' SQL reaches only its own tables, within limits."""

import sqlite3
import threading
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from functools import partial
from math import inf
from time import thread_time

from cluster.engine.ironflow.sql import functions
from cluster.engine.ironflow.sql.statements import SqlError, Value

PREFIX = "proj_"
"""Of the names of users' tables."""
COLUMNS_MAX = 200
CALLS_MAX = 100
"""Of functions in one statement. Each may hold a value of the greatest size in memory."""

DEFINE = frozenset((sqlite3.SQLITE_CREATE_TABLE, sqlite3.SQLITE_CREATE_INDEX))
READ = frozenset((sqlite3.SQLITE_SELECT,))
_WRITES = frozenset((sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE, sqlite3.SQLITE_DELETE))
CHANGE = READ | _WRITES | {sqlite3.SQLITE_RECURSIVE}

_LIMITS = {
    sqlite3.SQLITE_LIMIT_LENGTH: functions.VALUE_BYTES_MAX,
    sqlite3.SQLITE_LIMIT_COLUMN: COLUMNS_MAX,
    sqlite3.SQLITE_LIMIT_EXPR_DEPTH: 200,
    sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 50,
    sqlite3.SQLITE_LIMIT_VDBE_OP: 50_000,
    sqlite3.SQLITE_LIMIT_LIKE_PATTERN_LENGTH: 256,
    sqlite3.SQLITE_LIMIT_ATTACHED: 0,
}
_STEPS_PER_LOOK = 10_000
_NO_MEMORY = (
    "the statement needs more memory than the node has left for SQL: add an index, or simplify it"
)
_OF_JSON = ("json_each", "json_tree")
_OF_SCHEMA = ("sqlite_master", "sqlite_sequence")
_INTERNAL = ("sqlite_", "pragma_", "dbstat", "flo_")
_OF_FILE = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
_OF_DISK = (*_OF_FILE, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_FULL, sqlite3.SQLITE_CANTOPEN)


def code_of(error: BaseException) -> int:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


def is_damage(error: BaseException) -> bool:
    return code_of(error) in _OF_FILE


class Sandbox:
    """One thread at a time uses it, but any may `interrupt` it. Flo's own SQL goes to `db`."""

    def __init__(self) -> None:
        self.db: sqlite3.Connection
        self.time_ms = 0
        """What CURRENT_TIMESTAMP gives after `fix_time`."""
        self._opened: list[sqlite3.Connection] = []
        self._lock = threading.Lock()
        self.is_interrupted = False
        self._actions: frozenset[int] = frozenset()
        self._deadline = inf
        self._calls = 0
        self._objection = ""

    def open(self, uri: str) -> None:
        self.db = self._connect(uri)
        self.db.text_factory = partial(bytes.decode, errors="replace")
        # Where the process limits SQLite's memory. Nothing would limit its temporary files.
        if any(most for (most,) in self.db.execute("PRAGMA hard_heap_limit")):
            self.db.execute("PRAGMA temp_store = MEMORY")
        for limit, value in _LIMITS.items():
            self.db.setlimit(limit, value)
        for name, count, function in functions.replacements(self._connect(":memory:")):
            self.db.create_function(name, count, partial(self._call, function), deterministic=True)

    def fix_time(self) -> None:
        """Takes the machine's clock and time zone away."""
        time_of = partial(self._call, functions.time_of, self._connect(":memory:"))
        for name in functions.TIMES:
            self.db.create_function(name, -1, partial(time_of, name), deterministic=True)

        def of_event(name: str) -> Value:
            return time_of(name, self.time_ms // 1000, "unixepoch")

        for clock, name in functions.CLOCKS.items():
            self.db.create_function(clock, 0, partial(of_event, name))

    def close(self) -> None:
        with self._lock:
            opened, self._opened = self._opened, []
        for each in opened:
            each.close()

    def interrupt(self) -> None:
        """Ends the statement in progress, and all later ones of users."""
        with self._lock:
            self.is_interrupted = True
            for each in self._opened:
                each.interrupt()

    @contextmanager
    def confined(self, actions: frozenset[int], seconds: float) -> Generator[None]:
        """For `run`, which may do `actions`. Raises SqlError, and sqlite3.Error for the disk."""
        if actions == CHANGE:
            # The first use of these declares them, which looks like a change of the schema.
            self.db.execute("SELECT 1 FROM json_each('1'), json_tree('1')").close()
        self._actions = actions
        self.allow(seconds)
        self.db.set_authorizer(self._authorize)
        self.db.set_progress_handler(self._must_end, _STEPS_PER_LOOK)
        try:
            yield
        except (sqlite3.Error, UnicodeError, MemoryError) as error:
            if code_of(error) in _OF_DISK:
                raise
            if self._must_end():
                self._objection = (
                    f"the statement takes more than {seconds:g} s: add an index, or simplify it"
                )
            raise SqlError(self._objection or str(error) or _NO_MEMORY) from None
        finally:
            self.db.set_authorizer(None)
            self.db.set_progress_handler(None, 0)

    def allow(self, seconds: float) -> None:
        """Processor time from now on, so that a busy machine refuses nothing."""
        self._deadline = thread_time() + seconds

    def run(self, sql: str, values: Sequence[Value] = ()) -> sqlite3.Cursor:
        self._calls, self._objection = 0, ""
        if self.is_interrupted:
            raise SqlError("the SQL statement was interrupted")
        return self.db.execute(sql, values)

    def _connect(self, uri: str) -> sqlite3.Connection:
        db = sqlite3.connect(uri, isolation_level=None, check_same_thread=False, uri=True)
        with self._lock:
            self._opened.append(db)
        return db

    def _must_end(self) -> bool:
        return self.is_interrupted or thread_time() > self._deadline

    def _call(self, function: functions.Function, *given: object) -> Value:
        try:
            return function(*given)
        except SqlError as error:
            self._objection = str(error)  # sqlite3 passes no message on.
            raise

    def _authorize(self, action: int, first: str | None, second: str | None, *_: object) -> int:
        objection = self._objection_to(action, (first or "").lower(), (second or "").lower())
        self._objection = self._objection or objection
        return sqlite3.SQLITE_DENY if objection else sqlite3.SQLITE_OK

    def _objection_to(self, action: int, first: str, second: str) -> str:
        if action == sqlite3.SQLITE_FUNCTION:
            self._calls += 1
            if self._calls > CALLS_MAX:
                return f"a SQL statement may contain at most {CALLS_MAX} function calls"
            return "" if second in functions.ALLOWED else f"the function {second}() is not allowed"
        table = second if action == sqlite3.SQLITE_CREATE_INDEX else first
        if self._actions == DEFINE and (table in _OF_SCHEMA or action == sqlite3.SQLITE_REINDEX):
            return ""  # SQLite's own part of a CREATE.
        if action == sqlite3.SQLITE_READ:
            # Without a column it may be a table of WITH.
            if table in _OF_JSON or not (second or table.startswith(_INTERNAL)):
                return ""
        elif action not in self._actions:
            return (
                "not authorized: a projection may contain only plain tables and indexes, and "
                "only its event handlers may change them"
            )
        if table and not table.startswith(PREFIX):
            return f"the table {table!r:.80} is not allowed: use names that begin with {PREFIX}"
        return ""
