"""Open transactions of one partition, in its leader's memory.

The leader runs each operation at once, with the same handlers that apply log entries, on an overlay
above the committed state. So an operation sees the earlier ones of its transaction, and a failed
condition is refused immediately. At the commit, the accepted operations become one command, which
tests every condition again. A new leader does not know the transaction's id, unless it was
committed.

Only the operations are kept, not their effects, since other clients commit meanwhile: a request for
a key first replays the transaction's earlier operations on that key against the current state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.primitives.context import Context
from cluster.primitives.kv.chunks import whole
from cluster.primitives.kv.commands import IS_COLLECTION, kv_get
from cluster.primitives.kv.layouts import PUT
from cluster.primitives.kv.queries import EXISTS, GET, find, marked
from cluster.primitives.runs.delivery import POSTS
from cluster.primitives.table import is_command
from cluster.primitives.transaction.commands import WRITES, WRITTEN_MAX
from cluster.primitives.transaction.layouts import OPERATIONS_MAX
from cluster.primitives.transaction.outcomes import read_outcome
from cluster.state.commands import (
    ARG_NAMESPACE_AT,
    BELOW_FLOOR,
    CODE_AT,
    NESTED_ARGUMENTS_AT,
    NESTED_NAME_AT,
    NESTED_NAMESPACE_AT,
    SESSION_UNKNOWN,
    STATUS_AT,
)
from cluster.state.overlay import Overlay
from cluster.util.byte_budget import ByteBudget
from flo.wire.runs.run_ops import TXN_CLAIM
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import TypeAlias

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.view import ReadView, Result
    from cluster.state.commands import Item
    from cluster.util.clock import Clock

    Recall: TypeAlias = Callable[[int, int], Result | None]

TXN_BEGIN = 0x110
TXN_ROLLBACK = 0x112
TXN_DO = 0x10110
TXN_READ = 0x10111
TXN_COMMIT_ASKED = 0x10112
"""The internal operation code with which a node passes a client's commit request to the leader. The
leader turns it into the commit command for the log. It is outside the wire protocol's range."""

BYTES_MAX = 1 << 20
"""Maximum size of keys and values in the operations of one transaction."""
OPEN_MAX = 1024
"""Maximum number of open transactions per node."""
OPEN_BYTES_MAX = 64 << 20
"""Memory for all open transactions of a node, with `_OPERATION_BYTES` for each operation."""
_OPERATION_BYTES = 512
IDLE_S = 60.0

PROPOSE = 1006
"""The status with which `OpenTransactions.run` tells its caller to propose a commit to Raft. The
transaction's operations and the partition's feature level follow it. Only a
`TransactionCommitProposer` gets it, so it is never stored or sent."""

MOVING: Result = (1005,)
"""Internal result: leadership is being transferred, so the client must ask the next leader."""

_COUNTER_MAX = 2**24 - 1
_OWN_VERSION = 2**63
"""Version that a key written by the transaction shows until the commit."""
_UNKNOWN: Result = (Reason.NO_SUCH_TRANSACTION,)
_TOO_LARGE: Result = (Reason.TXN_TOO_LARGE,)
_NO_CAPACITY: Result = (
    Reason.TOO_MANY_TRANSACTIONS,
    b"the open transactions of this node already use 64 MiB: try again when some have ended",
)
_NOT_UPGRADED: Result = (
    Reason.UNKNOWN_OP,
    b"this operation needs a higher level: upgrade all nodes, and see `flo cluster upgrade`",
)
_OWN_CAS: Result = (
    Reason.CAS_MISMATCH,
    (
        b"version mismatch: the transaction has changed this key, which gets its new version "
        b"only at the commit"
    ),
)
_LACKS_OUTBOX: Result = (
    Reason.CONFLICTING_FIELDS,
    (
        b"the commit would lack outbox writes that another object or process holds. The "
        b"transaction is still open: use the outbox of one object and commit there, or roll back"
    ),
)

_FIELDS: dict[int, tuple[type | tuple[type, ...], ...]] = {
    TXN_BEGIN: (bytes, int),  # namespace, hash of the routing key
    TXN_ROLLBACK: (bytes, int),  # namespace, transaction
    TXN_CLAIM: (bytes, int, int),  # and the holder of an outbox
    TXN_COMMIT_ASKED: (bytes, int),  # and its posts, if it has any
    TXN_DO: (
        bytes,
        int,
        (list, tuple),
    ),  # namespace, transaction, command without its head
    TXN_READ: (bytes, int, int, bytes),  # namespace, transaction, code of the query, key
}

# Indexes into the arguments of `_FIELDS`; the detail is the posts, the command or the code of the
# query.
CALL_TXN_AT: Final = 1
CALL_DETAIL_AT: Final = 2

# `Partition.transact` puts code, session and sequence number before the arguments.
TRANSACT_TXN_AT: Final = 4
TRANSACT_DETAIL_AT: Final = 5
TRANSACT_KEY_AT: Final = 6


TRANSACTION_CALLS: Final = frozenset(_FIELDS)
"""The operation codes of a transaction's requests: begin, read, write, commit and rollback."""


def is_transaction_call(code: int, args: Sequence[object]) -> bool:
    """Whether a transaction request (such as begin or commit) forwarded by another node is
    well-formed and known to this version."""
    if code == TXN_COMMIT_ASKED and len(args) == 3:
        namespace, txn_id, posts = args
        return POSTS.allows(posts) and is_transaction_call(code, (namespace, txn_id))
    fields = _FIELDS.get(code)
    if fields is None or len(fields) != len(args) or not all(map(isinstance, args, fields)):
        return False
    if code != TXN_DO:
        return code != TXN_READ or args[CALL_DETAIL_AT] in (GET, EXISTS)
    operation = cast("Sequence[Item]", args[CALL_DETAIL_AT])
    return (
        len(operation) > NESTED_NAME_AT
        and operation[CODE_AT] in WRITES
        and operation[NESTED_NAMESPACE_AT] == args[ARG_NAMESPACE_AT]
        and is_command((operation[CODE_AT], 0, 0, 0, *operation[NESTED_ARGUMENTS_AT:]))
    )


class TransactionBudget:
    """Limits on the open transactions of a node, shared by all its partitions."""

    __slots__ = ("byte_budget", "open", "open_max")

    def __init__(self, open_max: int = OPEN_MAX) -> None:
        self.open = 0
        self.open_max = open_max
        self.byte_budget = ByteBudget(OPEN_BYTES_MAX)


class _OpenTransaction:
    """An uncommitted transaction in the leader's memory: its operations and their responses."""

    __slots__ = (
        "answers",
        "commits",
        "holders",
        "namespace",
        "nbytes",
        "operations",
        "taken",
        "used_at",
        "written",
    )

    def __init__(self, namespace: bytes, now: float) -> None:
        self.namespace = namespace
        self.used_at = now
        self.commits = 0
        """The number of commit attempts in progress. A repeated commit must get the outcome, not
        "unknown transaction"."""
        self.operations: list[tuple[Item, ...]] = []
        self.holders: set[object] = set()
        """Those who have claimed an outbox. Two are enough to refuse every commit."""
        self.nbytes = 0
        self.written = 0
        self.taken = 0
        """The bytes that this transaction's buffered operations hold of the node's memory budget
        for open transactions."""
        self.answers: dict[tuple[int, int], Result] = {}
        """Responses by session and sequence number, so that a repeated operation does not run
        twice."""


class OpenTransactions:
    """The open transactions of one partition; empty unless this replica leads."""

    def __init__(self, partition_id: int, clock: Clock, budget: TransactionBudget) -> None:
        self._partition_id = partition_id
        self._clock = clock
        self._budget = budget
        self._open: dict[int, _OpenTransaction] = {}
        self._counter = 0
        self._begins_from = 0.0

    def __len__(self) -> int:
        return len(self._open)

    def run(self, view: ReadView, term: int, args: Sequence[object], recall: Recall) -> Result:
        """Runs one validated transaction request: begin, read, write, commit or rollback.

        `args` are the code, session and sequence number, and the arguments. The caller has a read
        index confirmed in `term`, in which this replica still leads, so `view` includes every
        commit that was answered. A commit request returns the status PROPOSE with the operations to
        append to the log, or the outcome of an earlier commit. Raises `ClockBehindError`, as a read
        does, with nothing changed.
        """
        code, session, sequence, namespace, what = cast(
            "tuple[int, int, int, bytes, int]", args[:TRANSACT_DETAIL_AT]
        )
        if code == TXN_BEGIN:
            return self._begin(term, namespace, what)
        entry = self._open.get(what)
        is_ending = entry is not None and entry.commits > 0 and code != TXN_COMMIT_ASKED
        if entry is None or is_ending or entry.namespace != namespace:
            if code != TXN_COMMIT_ASKED:
                return _UNKNOWN
            return _outcome(view, namespace, what, recall(session, sequence) if session else None)
        entry.used_at = self._clock.monotonic()
        if code == TXN_CLAIM:
            if len(entry.holders) < 2:
                entry.holders.add(args[TRANSACT_DETAIL_AT])
            return (0,)
        if code == TXN_COMMIT_ASKED:
            outboxes = 1 if len(args) > TRANSACT_DETAIL_AT else 0
            if len(entry.holders) > outboxes:
                return _LACKS_OUTBOX
            # If the commit is proposed twice, it runs once: the state keeps its outcome.
            entry.commits += 1
            return PROPOSE, tuple(entry.operations), view.level
        if code == TXN_ROLLBACK:
            self.forget(what)
            return (0,)
        try:
            if code == TXN_READ:
                query, key = args[TRANSACT_DETAIL_AT], args[TRANSACT_KEY_AT]
                return _read(entry, view, cast(int, query), cast(bytes, key))
            known_answer = entry.answers.get((session, sequence))
            if known_answer is None:
                operation = cast("Sequence[Item]", args[TRANSACT_DETAIL_AT])
                known_answer = self._do(entry, view, operation)
                if session and known_answer[STATUS_AT] == 0:
                    # One response per operation at most: a refused one had no effect and can run
                    # again.
                    entry.answers[session, sequence] = known_answer
        except _TransactionLimitError:
            return _TOO_LARGE
        return known_answer

    def needs_no_read(self, args: Sequence[object]) -> bool:
        """Whether the response to a call depends on nothing in the state: it needs no read index
        then.

        If this replica has lost leadership without knowing it, the call is lost with its
        transaction, and the commit fails.
        """
        code = args[CODE_AT]
        if code == TXN_BEGIN:
            return True
        if cast(int, args[TRANSACT_TXN_AT]) not in self._open:
            return False  # It may belong to a newer term, unknown here.
        return code in (TXN_ROLLBACK, TXN_CLAIM) or (
            code == TXN_DO and _is_plain_put(args[TRANSACT_DETAIL_AT])
        )

    def reopen(self, txn_id: int) -> bool:
        """Records that an attempt to commit a transaction was not applied. Returns whether another
        attempt is in progress; if none is, the transaction accepts operations again."""
        entry = self._open.get(txn_id)
        if entry is None:
            return False
        entry.commits -= 1
        return entry.commits > 0

    def forget(self, txn_id: int) -> None:
        """Removes a transaction that has ended."""
        entry = self._open.pop(txn_id, None)
        if entry is not None:
            self._budget.open -= 1
            self._budget.byte_budget.give(entry.taken)

    def end_idle(self) -> None:
        """Forgets transactions that were not used for `IDLE_S`."""
        if self._open:
            before = self._clock.monotonic() - IDLE_S
            idle = [
                txn_id
                for txn_id, entry in self._open.items()
                if entry.used_at < before and not entry.commits
            ]
            for txn_id in idle:
                self.forget(txn_id)

    def pause_begins(self, until: float) -> None:
        """Refuses new transactions before `until`: a leadership transfer waits for the open ones to
        end."""
        self._begins_from = until

    def forget_all(self) -> None:
        """Forgets all transactions when leadership ends; their ids are unknown from now on."""
        self._begins_from = 0.0
        for txn_id in list(self._open):
            self.forget(txn_id)

    def _begin(self, term: int, namespace: bytes, pinned: int) -> Result:
        now = self._clock.monotonic()
        if now < self._begins_from:
            return MOVING
        if self._budget.open >= self._budget.open_max:
            return (Reason.TOO_MANY_TRANSACTIONS,)
        self._counter = self._counter % _COUNTER_MAX + 1
        txn_id = make_id(self._partition_id, term, self._counter)
        if txn_id in self._open:
            return (Reason.TOO_MANY_TRANSACTIONS,)
        self._open[txn_id] = _OpenTransaction(namespace, now)
        self._budget.open += 1
        return 0, txn_id, pinned

    def _do(self, entry: _OpenTransaction, view: ReadView, operation: Sequence[Item]) -> Result:
        if WRITES[cast(int, operation[CODE_AT])].level > view.level:
            return _NOT_UPGRADED
        size = sum(len(each) for each in operation if isinstance(each, bytes))
        size -= len(entry.namespace)
        if len(entry.operations) >= OPERATIONS_MAX or entry.nbytes + size > BYTES_MAX:
            return _TOO_LARGE
        if not self._budget.byte_budget.has(size + _OPERATION_BYTES):
            return _NO_CAPACITY
        key_view = _TransactionKeyView(entry, view, cast(bytes, operation[NESTED_NAME_AT]))
        written = -key_view.written
        result = key_view.do(operation)
        if result[STATUS_AT] != 0:
            return _without_own_version(result)
        written += key_view.written
        if entry.written + written > WRITTEN_MAX:
            raise _TransactionLimitError
        entry.operations.append(tuple(operation))
        entry.nbytes += size
        entry.written += written
        entry.taken += size + _OPERATION_BYTES
        self._budget.byte_budget.take(size + _OPERATION_BYTES)
        # The commit assigns the version; a counter may also have another value by then.
        return (0, None, *result[2:])


class _TransactionLimitError(Exception):
    """The values that a transaction writes exceed `WRITTEN_MAX` bytes in total."""


class _TransactionKeyView:
    """One key as a transaction sees it: the committed state with the transaction's own changes.

    An operation whose condition fails by now is skipped: the commit will be refused.
    """

    __slots__ = ("_context", "_key", "_namespace", "written")

    def __init__(self, entry: _OpenTransaction, view: ReadView, key: bytes) -> None:
        """Replays the transaction's operations on `key` in an overlay above the committed state.
        Raises `ClockBehindError`, and `_TransactionLimitError` if the values that they write now
        exceed `WRITTEN_MAX` bytes."""
        find(view, entry.namespace, key)
        self._namespace, self._key = entry.namespace, key
        self.written = 0
        """The bytes of values that the transaction has written to this key."""
        self._context = context = Context()
        context.txn = Overlay(view.txn)
        context.stamp_ms = view.now_ms
        context.level = view.level
        context.revision = _OWN_VERSION
        context.one_revision = True
        for operation in entry.operations:
            if operation[NESTED_NAME_AT] == key:
                self.do(operation)

    @property
    def record(self) -> Record | None:
        context = self._context
        return kv_get(context.txn, context.stamp_ms, self._namespace, self._key)

    def do(self, operation: Sequence[Item]) -> Result:
        code, *arguments = operation
        run = WRITES[cast(int, code)].run
        result: Result = run(self._context, (code, 0, 0, 0, *arguments))
        if result[STATUS_AT] == 0:
            record = self.record
            self.written += 0 if record is None else len(record.value)
            if self.written > WRITTEN_MAX:
                raise _TransactionLimitError
        return result


def _is_plain_put(operation: object) -> bool:
    code, *_, flags, cas = cast("Sequence[Item]", operation)
    return code == PUT and not flags and cas is None


def make_id(partition_id: int, term: int, counter: int) -> int:
    """The id of a transaction: partition (16 bits), term (24 bits), counter (24 bits).

    Ids of stored objects name a hash slot instead of a partition; see `flo.wire.routing.slot_of`.
    Transactions end with their leader at the latest, and clients of the first release read the
    partition from these ids.
    """
    return partition_id << 48 | (term & 0xFFFFFF) << 24 | counter


def partition_of_id(txn_id: int) -> int:
    """The partition that a transaction is pinned to, if the id is valid."""
    return txn_id >> 48


def _outcome(view: ReadView, namespace: bytes, txn_id: int, recalled: Result | None) -> Result:
    """Returns the response to a commit request for a transaction that is no longer open: the
    outcome of its earlier commit, or "unknown transaction".

    Stored outcomes expire, and a clock jump can expire one between two attempts. So only the client
    session can prove that no earlier attempt has committed: `recalled` is its cached result.
    """
    known = read_outcome(view.txn, txn_id)
    if known is not None:
        is_own = known.namespace in (namespace, b"")
        return (0, known.revision, known.operations) if is_own else _UNKNOWN
    if recalled is not None and recalled[STATUS_AT] in (0, SESSION_UNKNOWN, BELOW_FLOOR):
        return recalled
    return _UNKNOWN


def _read(entry: _OpenTransaction, view: ReadView, code: int, key: bytes) -> Result:
    record = _TransactionKeyView(entry, view, key).record
    if code == EXISTS:
        return (0, False, 0) if record is None else (0, True, _shown(record.version))
    if record is None:
        return (Reason.NOT_FOUND,)
    record = whole(view.txn, record)
    if record.head:
        return IS_COLLECTION
    return 0, marked(_shown(record.version), counter=record.counter), record.value


def _shown(version: int) -> int:
    return 0 if version == _OWN_VERSION else version


def _without_own_version(result: Result) -> Result:
    return _OWN_CAS if result == (Reason.CAS_MISMATCH, _OWN_VERSION) else result
