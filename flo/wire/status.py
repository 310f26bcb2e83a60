"""The outcome of a request: status, reason, whether the command ran, and the refusal that contains
them.

The numbers belong to the protocol and never change. A v2 answer has a reason and a `Ran`; a plain
v1 answer has only the status.
"""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple


class Status(IntEnum):
    """The status byte of a response: 0 for success, any other value for an error."""

    OK = 0
    GENERIC_ERROR = 1
    NOT_FOUND = 2
    BAD_REQUEST = 3
    CROSS_SHARD_TRANSACTION = 4
    NO_ACTIVE_TRANSACTION = 5
    GROUP_LOCKED = 6
    UNAUTHORIZED = 7
    CONFLICT = 8
    INTERNAL = 9
    OVERLOADED = 10
    RATE_LIMITED = 11
    UNAVAILABLE = 12


class Reason(IntEnum):
    """Why a request was refused, in more detail than the status."""

    UNKNOWN_OP = 1
    MALFORMED = 2
    FIELD_TOO_LONG = 3
    OUT_OF_RANGE = 4
    LEADER_UNKNOWN = 5
    SHARD_BUSY = 6
    TABLE_MISMATCH = 7
    UNKNOWN_FLAG = 8
    INTERNAL = 9
    COMMITTED_NOT_APPLIED = 10
    ANSWER_LOST = 11
    UNCLASSIFIED = 12
    NOT_FOUND = 13
    RESERVED_KEY = 14
    CAS_MISMATCH = 15
    CONDITION_FAILED = 16
    NO_SUCH_TRANSACTION = 17
    WRONG_ROUTING_KEY = 18
    TXN_TOO_LARGE = 19
    TOO_MANY_WAITERS = 20
    CONFLICTING_FIELDS = 21
    WRITES_STOPPED = 22
    TOO_MANY_PROPOSALS = 23
    WRONG_TYPE = 24
    TOO_MANY_TRANSACTIONS = 25
    STALE_REPORT = 26
    WORKER_UNHEALTHY = 27
    WORKER_DRAINING = 28
    # Our own, sent only to our own client: official SDKs refuse reasons above 28.
    SESSION_UNKNOWN = 257


class Ran(IntEnum):
    """Whether a command that returned an error took effect: no (safe to retry), yes, or unknown."""

    NO = 0
    YES = 1
    UNKNOWN = 2


STATUS_OF_REASON: dict[Reason, Status] = {
    Reason.UNKNOWN_OP: Status.BAD_REQUEST,
    Reason.MALFORMED: Status.BAD_REQUEST,
    Reason.FIELD_TOO_LONG: Status.BAD_REQUEST,
    Reason.OUT_OF_RANGE: Status.BAD_REQUEST,
    Reason.LEADER_UNKNOWN: Status.UNAVAILABLE,
    Reason.SHARD_BUSY: Status.OVERLOADED,
    Reason.TABLE_MISMATCH: Status.BAD_REQUEST,
    Reason.UNKNOWN_FLAG: Status.BAD_REQUEST,
    Reason.INTERNAL: Status.INTERNAL,
    Reason.COMMITTED_NOT_APPLIED: Status.INTERNAL,
    Reason.ANSWER_LOST: Status.UNAVAILABLE,
    Reason.UNCLASSIFIED: Status.GENERIC_ERROR,
    Reason.NOT_FOUND: Status.NOT_FOUND,
    Reason.RESERVED_KEY: Status.UNAUTHORIZED,
    Reason.CAS_MISMATCH: Status.CONFLICT,
    Reason.CONDITION_FAILED: Status.CONFLICT,
    Reason.NO_SUCH_TRANSACTION: Status.NOT_FOUND,
    Reason.WRONG_ROUTING_KEY: Status.BAD_REQUEST,
    Reason.TXN_TOO_LARGE: Status.BAD_REQUEST,
    Reason.TOO_MANY_WAITERS: Status.OVERLOADED,
    Reason.CONFLICTING_FIELDS: Status.BAD_REQUEST,
    Reason.WRITES_STOPPED: Status.UNAVAILABLE,
    Reason.TOO_MANY_PROPOSALS: Status.OVERLOADED,
    Reason.WRONG_TYPE: Status.BAD_REQUEST,
    Reason.TOO_MANY_TRANSACTIONS: Status.OVERLOADED,
    Reason.STALE_REPORT: Status.CONFLICT,
    Reason.WORKER_UNHEALTHY: Status.BAD_REQUEST,
    Reason.WORKER_DRAINING: Status.BAD_REQUEST,
    Reason.SESSION_UNKNOWN: Status.UNAVAILABLE,
}

# v1 has separate statuses for two transaction errors, which v2 distinguishes by reason. Its clients
# know "overloaded" as the only one that means: not run, try again later.
V1_STATUS_OF_REASON: dict[Reason, Status] = {
    **STATUS_OF_REASON,
    Reason.LEADER_UNKNOWN: Status.OVERLOADED,
    Reason.WRITES_STOPPED: Status.OVERLOADED,
    Reason.STALE_REPORT: Status.NOT_FOUND,
    Reason.NO_SUCH_TRANSACTION: Status.NO_ACTIVE_TRANSACTION,
    Reason.WRONG_ROUTING_KEY: Status.CROSS_SHARD_TRANSACTION,
}

FROZEN_STATUS = Status.RATE_LIMITED
"""With `WRITES_STOPPED`: the cluster is frozen. It is the only status that our client of every
release raises at once, and yet as retryable, so that workers continue."""


class Refusal(NamedTuple):
    """An error response: its reason, whether the command took effect, and a message.

    `wire_status` is set only if the status is more specific than the reason (reason UNCLASSIFIED,
    `FROZEN_STATUS`, and plain v1 answers, which have no reason); otherwise the reason determines
    the status.
    """

    reason: Reason
    ran: Ran
    message: str
    wire_status: Status | None = None

    @property
    def status(self) -> Status:
        """The status byte of this error in protocol v2."""
        return self.wire_status or STATUS_OF_REASON[self.reason]

    @property
    def v1_status(self) -> Status:
        """The status byte of this error in protocol v1."""
        return self.wire_status or V1_STATUS_OF_REASON[self.reason]
