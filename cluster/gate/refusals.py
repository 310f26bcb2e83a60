"""The words of every refusal: why a request did not run, or that nobody knows, and the remedy.

Partitions answer with codes, because answers travel between nodes of different releases;
`refusal_of` puts them into words. What the wire codec refuses while it reads a frame is worded in
`flo.wire`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias, cast

from cluster.state.commands import GROUP_LOCKED, OVER_LIMIT, QUEUE_FULL, STATUS_AT
from flo.wire.messages.access import RIGHT_NAMES
from flo.wire.phrases import ALL_NAMESPACES, NEVER_FITS, PERMISSION_NEEDED
from flo.wire.status import FROZEN_STATUS, Ran, Reason, Refusal, Status

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    Result: TypeAlias = "tuple[object, ...]"

_BUSY, _AGAIN = Reason.SHARD_BUSY, "try again later"

# --- no capacity at this node ---

CLIENT_LEFT = Refusal(
    Reason.SHARD_BUSY,
    Ran.NO,
    "the client closed its connection during a long-running command: keep it open until the "
    "reply arrives",
)
TOO_MANY_CALLS = Refusal(_BUSY, Ran.NO, "this node has too many unanswered requests")
TOO_MANY_BLOCKED = Refusal(Reason.TOO_MANY_WAITERS, Ran.NO, "too many blocked calls at this node")
WRITES_FULL = Refusal(
    _BUSY, Ran.NO, f"this node's memory budget for pending writes is used up: {_AGAIN}"
)
SCANS_FULL = Refusal(_BUSY, Ran.NO, f"too many scans are running: {_AGAIN}")
UNREAD_FULL = Refusal(
    _BUSY, Ran.NO, f"too many unread responses are buffered for clients: {_AGAIN}"
)
CONNECTIONS_FULL = Refusal(_BUSY, Ran.NO, "this node has too many connections")
STOPPING = Refusal(_BUSY, Ran.NO, "this node is stopping")
RESTARTING = Refusal(
    _BUSY, Ran.NO, "this node has lost log entries, and is restarting to repair itself"
)


def failed(message: str) -> Refusal:
    """The node had to stop."""
    return Refusal(Reason.INTERNAL, Ran.NO, message)


# --- no right ---


def _denied(message: str, status: Status = Status.UNAUTHORIZED) -> Refusal:
    # Without a reason of its own, which official SDKs and earlier clients could not read.
    return Refusal(Reason.UNCLASSIFIED, Ran.NO, message, status)


NO_KEY = _denied(
    "this cluster needs an API key: create one with `flo key create`, and configure the client "
    "with it"
)
WRONG_KEY = _denied("the API key is unknown, withdrawn or expired: see `flo key list`")
ROOT_IN_CLEAR = _denied(
    "the cluster secret is accepted only on a node's machine or over TLS: run the command there, "
    "or use TLS"
)
FIRST_KEY_ELSEWHERE = _denied(
    "while a cluster does not require API keys, they can be managed only on a node's machine, or "
    "with an admin key: run `flo key create` there, with --secret-file"
)
TOO_MANY_WRONG_KEYS = _denied(
    "too many wrong API keys from this address: send a valid one", Status.RATE_LIMITED
)
KEYS_BEHIND = Refusal(
    Reason.LEADER_UNKNOWN, Ran.NO, f"this node is catching up with the cluster's API keys: {_AGAIN}"
)
KEYS_UNKNOWN = Refusal(
    Reason.LEADER_UNKNOWN,
    Ran.NO,
    "this node cannot determine whether the cluster has API keys: start all nodes",
)


def forbidden(who: str, what: str, right: int, namespace: bytes | None) -> Refusal:
    """The caller is known, and lacks a permission; None stands for all namespaces."""
    where = ALL_NAMESPACES
    if namespace is not None:
        where = f"the namespace {namespace.decode(errors='replace')!r}"
    caller = f"the {who[1:-1]}" if who.startswith("(") else f"the key {who!r}"
    return _denied(
        f"{what} {PERMISSION_NEEDED} {RIGHT_NAMES[right]} in {where}, which {caller} lacks"
    )


# --- requests that no partition is asked for ---

RESERVED_PREFIXES = (b"_action:", b"_worker:", b"_sys:", b"_internal:", b"_flo:")


def reserved(name: bytes, noun: str = "names") -> Refusal | None:
    """A refusal if the name is reserved for the server."""
    if name.startswith(b"_") and name.startswith(RESERVED_PREFIXES):
        prefix = name.partition(b":")[0].decode()
        message = f"{noun} that begin with '{prefix}:' are reserved"
        return Refusal(Reason.RESERVED_KEY, Ran.NO, message)
    return None


def out_of_range(message: str) -> Refusal:
    """A number or a count outside its limits, which the message names."""
    return Refusal(Reason.OUT_OF_RANGE, Ran.NO, message)


def malformed(message: str) -> Refusal:
    """A field that cannot be read."""
    return Refusal(Reason.MALFORMED, Ran.NO, message)


def no_such_partition(partition: int, count: int) -> Refusal:
    return out_of_range(
        f"partition {partition} does not exist: this cluster has {count} partitions"
    )


_UNSUPPORTED = "this version of Flo does not support "


def not_served(operation: str) -> Refusal:
    return Refusal(Reason.UNKNOWN_OP, Ran.NO, _UNSUPPORTED + operation)


def needs_upgrade(refusal: Refusal) -> bool:
    """Whether this node supports the operation, but the cluster's level or a peer does not."""
    return refusal.reason == Reason.UNKNOWN_OP and not refusal.message.startswith(_UNSUPPORTED)


def values_too_long(bytes_max: int) -> Refusal:
    """Several values that do not fit in one response."""
    message = f"the values total more than {bytes_max} bytes: request fewer keys"
    return Refusal(Reason.FIELD_TOO_LONG, Ran.NO, message)


TOO_LONG_FOR_V2 = Refusal(
    Reason.FIELD_TOO_LONG,
    Ran.NO,
    "a value is too long for version 2 of the protocol: read it with a Redis client",
)


def lives_elsewhere(name: bytes, partition: int) -> Refusal:
    """An imported row that was sent to the wrong partition."""
    message = f"{name.decode(errors='replace')!r} does not belong to partition {partition}"
    return Refusal(Reason.WRONG_ROUTING_KEY, Ran.NO, message)


# --- transactions ---


def no_such_transaction(txn: int) -> Refusal:
    return Refusal(Reason.NO_SUCH_TRANSACTION, Ran.NO, f"transaction {txn} is not open")


def not_in_transactions(operation: str) -> Refusal:
    message = f"{operation} cannot be part of a transaction"
    return Refusal(Reason.CONFLICTING_FIELDS, Ran.NO, message)


def outside_transaction(name: bytes, partition: int, pinned: int) -> Refusal:
    """The name lives in another partition than the transaction."""
    message = (
        f"the key {name[:64].decode(errors='replace')!r} is in partition {partition}, the "
        f"transaction in partition {pinned}: use the same {{tag}} in braces in all keys of a "
        "transaction, and begin it with such a key"
    )
    return Refusal(Reason.WRONG_ROUTING_KEY, Ran.NO, message)


# --- actions and workers ---

NO_SUCH_RUN = Refusal(Reason.NOT_FOUND, Ran.NO, "no such run in this namespace")
NOT_THE_HOLDER = Refusal(
    Reason.STALE_REPORT,
    Ran.NO,
    "this worker does not hold the run: the lease expired, or the run ended",
)
WORKER_DRAINING = Refusal(
    Reason.WORKER_DRAINING,
    Ran.NO,
    "the worker is draining: it gets no tasks until it registers again",
)
WORKER_UNHEALTHY = Refusal(
    Reason.WORKER_UNHEALTHY, Ran.NO, "the worker has sent no heartbeat for 90 s: send one"
)
WORKER_CONTENDED = Refusal(
    _BUSY, Ran.NO, f"too many concurrent updates of this worker's registration: {_AGAIN}"
)


def no_such_worker(worker: bytes) -> Refusal:
    message = f"no worker {worker[:64].decode(errors='replace')!r} is registered in this namespace"
    return Refusal(Reason.NOT_FOUND, Ran.NO, message)


# --- the way to the leader ---


def no_leader(partition: int, replicas: int, missing: Sequence[int]) -> Refusal:
    """The deadline has passed, and no leader took the call; the `missing` nodes are unreachable."""
    if replicas - len(missing) <= replicas // 2:
        listed = " and ".join(str(node) for node in sorted(missing)) or "none"
        message = (
            f"no leader for partition {partition}: nodes {listed} are unreachable,"
            f" {replicas // 2 + 1} of {replicas} are needed"
        )
    else:
        message = f"no leader for partition {partition} answered in time: try again"
    return Refusal(Reason.LEADER_UNKNOWN, Ran.NO, message)


def leader_busy(partition: int, leader: int) -> Refusal:
    """The link to the leader has no capacity for one more call."""
    message = f"partition {partition}: too many calls are queued for its leader, node {leader}"
    return Refusal(_BUSY, Ran.NO, f"{message}: {_AGAIN}")


def answer_lost(message: str) -> Refusal:
    """A write that may have run."""
    return Refusal(Reason.ANSWER_LOST, Ran.UNKNOWN, message)


def no_answer_in_time(partition: int) -> Refusal:
    """The deadline of a write has passed that a leader has taken."""
    return answer_lost(f"partition {partition} did not answer in time; the command may have run")


def session_unknown(ran: Ran) -> Refusal:
    message = "the session is unknown or expired; this attempt of the command did not run"
    return Refusal(Reason.SESSION_UNKNOWN, ran, message)


def no_session(cause: Result | Refusal) -> Refusal:
    """A write that needs a session, and could not get one."""
    if isinstance(cause, Refusal):
        reason, message = cause.reason, cause.message
    else:
        reason, message = Reason.UNCLASSIFIED, f"the leader answered with code {cause[0]!r}"
    return Refusal(reason, Ran.NO, f"no session could be opened: {message}")


# --- limits that an operator has set ---


def over_limit(message: str) -> Refusal:
    # Clients of every release raise this status at once, and as retryable.
    return Refusal(Reason.UNCLASSIFIED, Ran.NO, message, Status.RATE_LIMITED)


def is_over_limit(refusal: Refusal) -> bool:
    is_limited = refusal.reason == Reason.UNCLASSIFIED and refusal.status == Status.RATE_LIMITED
    return is_limited and refusal is not TOO_MANY_WRONG_KEYS


def queue_full(result: Sequence[Any]) -> str:
    """The message for a `QUEUE_FULL` result."""
    namespace, _, name = result[1].decode(errors="replace").partition("\x00")
    unit, limit, used, added = result[2].decode(), result[3], result[4], result[5]
    noun = unit.removesuffix("s") if used == 1 else unit
    remedy = NEVER_FITS if added > limit else "retry when consumers have caught up"
    return (
        f"the queue {name[:64]!r} in namespace {namespace!r} holds {used} {noun}, and {added} more"
        f" would exceed its limit max_{unit}={limit}: {remedy}, or raise the limit with"
        " `flo queue limit`. If handlers enqueue in a cycle, remove the limit of one of its queues"
    )


def namespace_full(namespace: bytes, limit: int) -> str:
    return (
        f"the namespace {namespace.decode(errors='replace')!r} has reached its limit"
        f" max_bytes={limit}: consume or delete data, or raise the limit with `flo namespace limit`"
    )


# --- codes of a partition ---

_REASONS = frozenset(int(reason) for reason in Reason)

TURNED_AWAY: dict[int, str] = {
    Reason.SHARD_BUSY: "the partition has too many queued commands, or its leader's log is at its"
    f" limit: {_AGAIN}",
    Reason.WRITES_STOPPED: "the leader's disk is full: it accepts writes again when there is space",
    Reason.TOO_MANY_PROPOSALS: "the session has too many unanswered commands",
    Reason.TOO_MANY_WAITERS: "the partition has too many sessions, or too many blocked calls",
    Reason.UNKNOWN_OP: "the leader runs a release without this operation: upgrade all nodes",
}
"""Codes of a leader that did not take the command: an earlier copy of it may have run."""

NO_SPACE = (
    int(Reason.WRITES_STOPPED),
    b"the disks are too full for new data: consume or delete data, or enlarge them. `flo doctor`"
    b" names the largest queues, streams and namespaces",
)
"""The result of a command that would use the reserve."""
TOO_MANY_DELETES = (
    int(Reason.WRITES_STOPPED),
    b"the disk is too full to delete so many keys or elements at once: delete 1000 at a time",
)
MEMORY_FULL = (
    int(Reason.SHARD_BUSY),
    b"other large reads have used up the leader's memory budget (memory_bytes_max): try again"
    b" later, or ask for less at once",
)
READ_TOO_LARGE = (
    int(Reason.SHARD_BUSY),
    b"this read needs more memory than the leader has left: ask for less at once",
)

FROZEN = Refusal(
    Reason.WRITES_STOPPED,
    Ran.NO,
    "the cluster is frozen: it accepts writes again after `flo cluster unfreeze`",
    FROZEN_STATUS,
)
OTHER_OPERATION = Refusal(
    Reason.CONFLICTING_FIELDS,
    Ran.NO,
    "this sequence number of the session was used for another operation: use each number once",
)
ANSWER_UNUSABLE = Refusal(
    Reason.INTERNAL,
    Ran.UNKNOWN,
    "the response cannot be encoded: see this node's log for details. Check that the client does "
    "not use one sequence number for two operations",
)
NO_SUCH_KEY = Refusal(Reason.NOT_FOUND, Ran.NO, "no such key")


def refusal_of(result: Result) -> Refusal:
    """A command that the state machine refused: it changed nothing.

    A text after the code says why, where one code has several causes.
    """
    code = cast(int, result[STATUS_AT])
    if code == OVER_LIMIT:
        return over_limit(cast(bytes, result[1]).decode())
    if code == QUEUE_FULL:
        return over_limit(queue_full(result))
    if code == NO_SUCH_KEY.reason and len(result) == 1:
        return NO_SUCH_KEY  # Every missed get.
    if code == GROUP_LOCKED:
        text = "the consumer group is exclusive, and has reached its limit of standby consumers"
        return Refusal(Reason.UNCLASSIFIED, Ran.NO, text, Status.GROUP_LOCKED)
    if len(result) > 1 and type(result[1]) is bytes and code in _REASONS:
        return Refusal(Reason(code), Ran.NO, result[1].decode())
    message = _MESSAGES.get(code)
    if message is None:
        text = f"the leader answered with code {code}, which this node's version does not know"
        return Refusal(Reason.UNCLASSIFIED, Ran.UNKNOWN, text)
    return Refusal(Reason(code), Ran.NO, message(result))


def _cas_message(result: Result) -> str:
    return f"version mismatch: the version is {result[1]}" if result[1] else "there is no such key"


def _condition_message(result: Result) -> str:
    return "the key exists" if result[1] else "the key does not exist"


_MESSAGES: dict[int, Callable[[Result], str]] = {
    Reason.CAS_MISMATCH: _cas_message,
    Reason.CONDITION_FAILED: _condition_message,
    Reason.NOT_FOUND: lambda _: NO_SUCH_KEY.message,
    Reason.WRONG_TYPE: lambda _: (
        "the value is not a counter: use another key, or delete this one first"
    ),
    Reason.OUT_OF_RANGE: lambda _: "the counter would overflow the signed 64-bit range",
    Reason.NO_SUCH_TRANSACTION: lambda _: (
        "the transaction is not open: it ended, was idle for a minute, or its leader changed"
    ),
    Reason.TXN_TOO_LARGE: lambda _: (
        "a transaction has at most 256 operations and 1 MiB of keys and values, and writes at "
        "most 4 MiB, including values whose TTL changes; this operation was refused, and the "
        "transaction stays open"
    ),
    Reason.TOO_MANY_TRANSACTIONS: lambda _: "this node has too many open transactions",
    Reason.INTERNAL: lambda _: "internal error: the log of the leader has the details",
}
