"""Sessions, which make commands run exactly once: a repeated command gets the stored result.

A log entry opens a session. Each of its commands carries a sequence number and a floor, the lowest
sequence number that the client still waits for. A result is kept until the floor passes it. As part
of the state, it survives leader changes, snapshots and restarts.

Results are kept in memory, and the store has rows to rebuild them, which `finish` writes. SESSIONS
has a row per session. RESULTS has a row per session and log *entry*, so that it does not depend on
how entries are grouped into transactions. A row is deleted when all its sequence numbers are below
the floor; most are so before the next `finish`, and are never encoded.
"""

from __future__ import annotations

from bisect import insort
from hashlib import blake2b
from heapq import heapify, heappop, heappush, heapreplace
from struct import Struct
from typing import TYPE_CHECKING, Final, cast

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.commands import (
    BELOW_FLOOR,
    CONSUMED,
    CONTENT_AT,
    MARK_AT,
    REPLIES,
    SESSION_UNKNOWN,
)
from cluster.state.packing import pack, pack_large, unpack
from cluster.state.store import Table
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction, WriteTransaction

SESSION_IDLE_MS: Final = 600_000
"""A session expires when it sent nothing for this long, by the applied time."""
SESSIONS_MAX: Final = 100_000
RESULTS_MAX: Final = 65_536
RESULTS_BYTES_MAX = 16 << 20
"""The most bytes of queue messages and Redis replies that a session may cache for retries. Beyond
this, or the above limit on the number of results, its new commands are refused."""
_LARGE_RESULT_BYTES: Final = 1 << 20
LARGE_RESULTS_BYTES_MAX = 256 << 20
"""The extra bytes that a session may use to cache large results for retries, once the cluster is
upgraded to feature level 19. All Redis clients of a node share a session, which one reply would
otherwise fill."""
_IN_ROW: Final = b"in row"
"""The tag of the placeholder `(0, _IN_ROW, size, index of the row)`, which replaces a large command
result in memory once that result is written to the store."""
PURGE_ROWS_MAX: Final = 256
"""Rows of expired sessions that one log entry may delete."""

HIDDEN_TOKEN: Final = 1 << 63
"""The bit of a session token that requests an unguessable session id instead of a sequential one.
It is ignored until the cluster is upgraded to support access control (`levels.ACCESS`)."""
HIDDEN_ID: Final = 1 << 31
"""The bit that is set in every unguessable session id. Other ids have a counter in their lower
half, which stays below it."""

_SESSION_KEY: Final = Struct(">Q")
_SESSION_ROW: Final = Struct("<QQQ")  # token, floor, last_stamp_ms
_RESULTS_KEY: Final = Struct(">QQ")  # session, entry index

_UNKNOWN: Final[Result] = (SESSION_UNKNOWN,)
_BELOW_FLOOR: Final[Result] = (BELOW_FLOOR,)
_TOO_MANY_RESULTS: Final[Result] = (int(Reason.TOO_MANY_PROPOSALS),)
_TOO_MANY_SESSIONS: Final[Result] = (int(Reason.TOO_MANY_WAITERS),)


class _SessionRow:
    """The sequence numbers of one session that ran in the entry `index`; `last` is the highest."""

    __slots__ = ("index", "last", "sequences")

    def __init__(self, index: int, sequences: list[int], last: int) -> None:
        self.index = index
        self.sequences = sequences
        self.last = last


def _last_of(row: _SessionRow) -> int:
    return row.last


def _index_of(row: _SessionRow) -> int:
    return row.index


class _Session:
    """A client session, with the stored results that deduplicate its commands."""

    __slots__ = (
        "floor",
        "id",
        "is_changed",
        "large_bytes",
        "last_stamp_ms",
        "nbytes",
        "ran",
        "results",
        "rows",
        "token",
    )

    def __init__(self, session_id: int, token: int, floor: int, last_stamp_ms: int) -> None:
        self.id = session_id
        self.token = token
        self.floor = floor
        """The lowest sequence number that the client still waits for. It never decreases."""
        self.last_stamp_ms = last_stamp_ms
        self.results: dict[int, Result] = {}
        """The stored results, by sequence number."""
        self.rows: list[_SessionRow] = []
        """The session's rows in the RESULTS table: one per log entry, with the sequence numbers of
        its cached results. Until the session expires, they are sorted by their highest number, and
        rows that the client has fully acknowledged are removed."""
        self.ran: _SessionRow | None = None
        """The sequence numbers of this session's commands that have run in the entry being applied;
        None between entries."""
        self.nbytes = 0
        """The total size of the queue messages and Redis replies in the results that this session
        caches for retries. `large_bytes` is the part in results above `_LARGE_RESULT_BYTES`."""
        self.large_bytes = 0
        self.is_changed = False
        """Whether the session has changed since it was last written, and so is listed in
        `SessionTable._changed`."""

    def count(self, nbytes: int, sign: int) -> None:
        """Adds a result's size to the session's totals, or subtracts it if `sign` is -1."""
        self.nbytes += sign * nbytes
        if nbytes > _LARGE_RESULT_BYTES:
            self.large_bytes += sign * nbytes

    def add_row(self, row: _SessionRow) -> None:
        """Records which of the session's commands ran in one log entry. Their results must be in
        `results` already."""
        rows = self.rows
        if rows and row.last < rows[-1].last:
            insort(rows, row, key=_last_of)
        else:
            rows.append(row)

    def unload_large(self, index: int, results: dict[int, Result]) -> None:
        """Replaces large results in memory by references to their row, which must have been
        written."""
        for sequence, result in results.items():
            nbytes = _bytes_in(result)
            if nbytes > _LARGE_RESULT_BYTES:
                self.results[sequence] = (0, _IN_ROW, nbytes, index)

    def forget(self, row: _SessionRow) -> None:
        """Drops the stored results of the session's commands that ran in one log entry (`row`)."""
        results = self.results
        for sequence in row.sequences:
            if self.nbytes:
                self.count(_bytes_in(results[sequence]), -1)
            del results[sequence]


class SessionTable:
    """All sessions of a partition.

    For each entry call `begin`, then for each command `admit` and, if that returned None, `keep`;
    then `end`. Call `finish` before the rows are needed. The limits are part of the state machine:
    replicas with different limits would diverge.
    """

    def __init__(self, *, sessions_max: int = SESSIONS_MAX, results_max: int = RESULTS_MAX) -> None:
        self.last_session = 0
        self._sessions_max = sessions_max
        self._results_max = results_max
        self._stamp_ms = 0
        self.keeps_large = False
        """Whether the partition's feature level gives sessions the extra capacity for large results
        (`LARGE_RESULTS_BYTES_MAX`)."""
        self._clear()

    def _clear(self) -> None:
        self._sessions: dict[int, _Session] = {}
        self._tokens: dict[int, int] = {}
        # A heap with one (stamp, session) for each session. The stamp may be older than the
        # session's own: it is updated only when it reaches the top, which keeps `admit` cheap.
        self._idle: list[tuple[int, int]] = []
        self._changed: dict[int, _Session] = {}
        self._ran: list[_Session] = []  # sessions with results in this entry
        self._latest: _Session | None = None  # the next command is likely from this session
        self._index = 0
        self._written_index = 0  # rows of later entries are in memory only
        self.kept_bytes = 0
        """The bytes of queue messages and Redis replies cached for retries since sessions were last
        written as rows. It helps decide when to write them again."""

    def load(self, txn: ReadTransaction, last_session: int) -> None:
        """Reloads everything from the store. Raises `CorruptState`."""
        self._clear()
        self.last_session = last_session
        for key, row in txn.scan(Table.SESSIONS, b""):
            session_id = _SESSION_KEY.unpack(key)[0]
            session = _Session(session_id, *_SESSION_ROW.unpack(unseal(Table.SESSIONS, key, row)))
            self._sessions[session_id] = session
            self._tokens[session.token] = session_id  # the later session wins, as in `open`
            self._idle.append((session.last_stamp_ms, session_id))
        heapify(self._idle)
        for key, row in txn.scan(Table.RESULTS, b""):
            self._load_results(key, unseal(Table.RESULTS, key, row))

    def _load_results(self, key: bytes, body: bytes) -> None:
        session_id, index = _RESULTS_KEY.unpack(key)
        session = self._sessions.get(session_id)
        if session is None:
            raise corrupt(Table.RESULTS, key, "stored results refer to a missing client session")
        results = cast("dict[int, Result]", unpack(body))
        if not results or max(results) < session.floor:
            raise corrupt(
                Table.RESULTS,
                key,
                "a client session still stores results that should have been removed",
            )
        session.results.update(results)
        for result in results.values():
            session.count(_bytes_in(result), 1)
        session.unload_large(index, results)
        session.add_row(_SessionRow(index, list(results), max(results)))
        self._written_index = max(self._written_index, index)

    def begin(self, txn: WriteTransaction, index: int, stamp_ms: int) -> None:
        """Sets the transaction, index and time of the log entry that is about to be applied."""
        self._txn = txn
        self._index = index
        self._stamp_ms = stamp_ms

    def admit(self, session_id: int, sequence: int, floor: int) -> Result | None:
        """The response to a command that must not run (again); None if it must run now."""
        session = self._latest
        if session is None or session.id != session_id:
            session = self._latest = self._sessions.get(session_id)
        stamp_ms = self._stamp_ms
        if session is None or stamp_ms - session.last_stamp_ms >= SESSION_IDLE_MS:
            return _UNKNOWN
        if stamp_ms != session.last_stamp_ms:
            session.last_stamp_ms = stamp_ms
            self._note_change(session)
        if floor > session.floor:
            self._raise_floor(session, floor)
        if sequence < session.floor:
            return _BELOW_FLOOR
        results = session.results
        if sequence in results:
            return self._whole(session_id, sequence, results[sequence])
        if len(results) >= self._results_max:
            return _TOO_MANY_RESULTS
        if session.nbytes and session.nbytes >= RESULTS_BYTES_MAX:
            apart = min(session.large_bytes, LARGE_RESULTS_BYTES_MAX) if self.keeps_large else 0
            return _TOO_MANY_RESULTS if session.nbytes - apart >= RESULTS_BYTES_MAX else None
        return None

    def _whole(self, session_id: int, sequence: int, result: Result) -> Result:
        if not lacks_content(result):
            return result
        key = _RESULTS_KEY.pack(session_id, result[3])
        row = self._txn.get(Table.RESULTS, key)
        if row is None:
            raise corrupt(Table.RESULTS, key, "the results of a session are missing")
        return cast("dict[int, Result]", unpack(unseal(Table.RESULTS, key, row)))[sequence]

    def recall(self, session_id: int, sequence: int, stamp_ms: int) -> Result | None:
        """Looks up a command's stored result or session error at the applied time `stamp_ms`, and
        changes nothing. None proves that the command has not run. A large result may be only a
        placeholder for its row in the store."""
        session = self._sessions.get(session_id)
        if session is None or stamp_ms - session.last_stamp_ms >= SESSION_IDLE_MS:
            return _UNKNOWN
        return _BELOW_FLOOR if sequence < session.floor else session.results.get(sequence)

    def keep(self, session_id: int, sequence: int, result: Result) -> None:
        """Stores the result of a command that `admit` allowed."""
        session = self._latest
        if session is None or session.id != session_id:
            session = self._sessions.get(session_id)
        assert session is not None, "the session of an admitted command is missing"
        session.results[sequence] = result
        row = session.ran
        if row is None:
            session.ran = _SessionRow(self._index, [sequence], sequence)
            self._ran.append(session)
        else:
            row.sequences.append(sequence)
            if sequence > row.last:
                row.last = sequence
        if len(result) > CONTENT_AT:
            nbytes = _bytes_in(result)
            session.count(nbytes, 1)
            self.kept_bytes += nbytes

    def open(self, token: int, *, may_hide: bool = False) -> Result:
        """Returns the session of a token, or opens a new one."""
        session_id = self._tokens.get(token, 0)
        session = self._sessions.get(session_id)
        if session is None or self._stamp_ms - session.last_stamp_ms >= SESSION_IDLE_MS:
            if len(self._sessions) >= self._sessions_max:
                return _TOO_MANY_SESSIONS
            self.last_session = session_id = (self.last_session or _base(token)) + 1
            if may_hide and token >= HIDDEN_TOKEN:
                session_id = self._hidden_id(token)
            session = _Session(session_id, token, 0, self._stamp_ms)
            self._sessions[session_id] = session
            self._tokens[token] = session_id
            heappush(self._idle, (self._stamp_ms, session_id))
        session.last_stamp_ms = self._stamp_ms
        self._note_change(session)
        return 0, session_id

    def _hidden_id(self, token: int) -> int:
        """Derives an unused session id, which other clients cannot guess, from the random token in
        the request that opens the session. It has 62 bits, so that compiled code keeps it in a
        machine word."""
        digest = _SESSION_ROW.pack(token, self.last_session, 0)
        while True:
            digest = blake2b(digest, digest_size=8).digest()
            session_id = int.from_bytes(digest, "big") >> 2 | HIDDEN_ID
            if session_id not in self._sessions:
                return session_id

    def end(self) -> None:
        """Called after an entry's commands: records in each session which of its commands ran, and
        removes expired sessions."""
        while self._ran:
            session = self._ran.pop()
            row, session.ran = session.ran, None
            assert row is not None, "the session has no results for this log entry"
            if row.last < session.floor:
                session.forget(row)
            else:
                session.add_row(row)
                self._note_change(session)
        if self._idle and self._idle[0][0] <= self._stamp_ms - SESSION_IDLE_MS:
            self._purge()

    def finish(self, txn: WriteTransaction) -> None:
        """Writes to `txn` the sessions that have changed since the previous call, and their new
        results."""
        for session in self._changed.values():
            session.is_changed = False
            key = _SESSION_KEY.pack(session.id)
            body = _SESSION_ROW.pack(session.token, session.floor, session.last_stamp_ms)
            txn.put(Table.SESSIONS, key, seal(key, body))
            for row in session.rows:
                if row.index > self._written_index:
                    key = _RESULTS_KEY.pack(session.id, row.index)
                    results = {each: session.results[each] for each in row.sequences}
                    encode = pack_large if session.large_bytes else pack
                    txn.insert(Table.RESULTS, key, seal(key, encode(results)))
                    if session.large_bytes:
                        session.unload_large(row.index, results)
        self._changed.clear()
        self._written_index = max(self._written_index, self._index)
        self.kept_bytes = 0

    def _note_change(self, session: _Session) -> None:
        if not session.is_changed:
            session.is_changed = True
            self._changed[session.id] = session

    def _raise_floor(self, session: _Session, floor: int) -> None:
        session.floor = floor
        self._note_change(session)
        rows = session.rows
        passed = 0
        while passed < len(rows) and rows[passed].last < floor:
            session.forget(rows[passed])
            self._delete(session, rows[passed])
            passed += 1
        if passed == 1:
            rows.pop(0)  # The usual case, which needs no slice.
        elif passed:
            del rows[:passed]

    def _delete(self, session: _Session, row: _SessionRow) -> None:
        if row.index <= self._written_index:
            self._txn.delete(Table.RESULTS, _RESULTS_KEY.pack(session.id, row.index))

    def _purge(self) -> None:
        """Removes expired sessions in order of last use and id, within `PURGE_ROWS_MAX` rows."""
        budget = PURGE_ROWS_MAX
        while self._idle and self._idle[0][0] <= self._stamp_ms - SESSION_IDLE_MS and budget:
            stamp_ms, session_id = self._idle[0]
            session = self._sessions[session_id]
            if stamp_ms != session.last_stamp_ms:
                heapreplace(self._idle, (session.last_stamp_ms, session_id))
                continue
            # The floor of an expired session stays, so its rows may take another order.
            rows = sorted(session.rows, key=_index_of)
            session.rows = rows[budget - 1 :]
            for row in rows[: budget - 1]:
                self._delete(session, row)
                budget -= 1
            if session.rows:
                return  # the next entry continues with this session
            self._remove(session)
            budget -= 1

    def _remove(self, session: _Session) -> None:
        heappop(self._idle)
        del self._sessions[session.id]
        self._changed.pop(session.id, None)
        self._latest = None
        if self._tokens.get(session.token) == session.id:
            del self._tokens[session.token]
        self._txn.delete(Table.SESSIONS, _SESSION_KEY.pack(session.id))


def lacks_content(result: Result) -> bool:
    """Whether a stored command result is only a placeholder, as its large content was moved from
    memory to the store."""
    return len(result) == 4 and result[MARK_AT] is _IN_ROW


def _bytes_in(result: Result) -> int:
    """Size of consumed messages or Redis replies in a result. Other results are small, and limited
    by their number."""
    mark = result[MARK_AT] if len(result) > CONTENT_AT else None
    if type(mark) is not bytes:
        return 0
    if mark == REPLIES:
        replies = cast("tuple[bytes, ...]", result[CONTENT_AT])
        return len(replies[0]) if len(replies) == 1 else sum(map(len, replies))
    if mark is _IN_ROW:
        return cast(int, result[CONTENT_AT])
    if mark != CONSUMED:
        return 0
    messages = cast("Iterable[tuple[int, bytes, int, int, int]]", result[CONTENT_AT])
    return sum(len(message[1]) for message in messages)


def _base(token: int) -> int:
    """The first session number of a partition, made from a random token.

    A client may outlive its cluster, for example when the data is deleted and the cluster
    bootstrapped again. Its old session ids must be unknown there, not those of another client.
    """
    return token >> 32 << 32
