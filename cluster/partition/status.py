"""The status of a replica, and its allowed transitions. `cluster/repair/DESIGN.md` has the diagram.

A stopped `Partition` never runs again: a repair ends when a new object replaces it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from cluster.findings.partitions import AWAITS_COPY
from cluster.state.errors import CorruptState
from cluster.util.failure import DAMAGED, ApplyFailure, described


class ReplicaStatus(Enum):
    """The lifecycle state of a replica. It serves requests and sends messages only while it is
    RUNNING or DEGRADED."""

    RUNNING = auto()
    DEGRADED = auto()
    """The replica runs on a damaged state, and refuses the requests that need a damaged row."""
    INSTALLING = auto()
    """A snapshot is replacing the state, so that the replica catches up or its file shrinks."""
    DAMAGED = auto()
    """The state is damaged, and no repair is in progress."""
    AWAITING_COPY = auto()
    """The replica needs a peer's state, which may be downloading."""
    REBUILDING = auto()
    """A snapshot on this node, or the complete log, is replacing a state that cannot be used."""
    FAILED = auto()
    """An error other than damage of the state has stopped the replica."""
    CLOSED = auto()
    """The replica was deleted or reopened, or its node is stopping."""


_S: Final = ReplicaStatus
_STOPS: Final = frozenset({_S.INSTALLING, _S.DAMAGED, _S.AWAITING_COPY, _S.FAILED, _S.CLOSED})

TRANSITIONS: Final[dict[ReplicaStatus, frozenset[ReplicaStatus]]] = {
    _S.RUNNING: _STOPS | {_S.DEGRADED},
    _S.DEGRADED: _STOPS,
    _S.INSTALLING: frozenset({_S.DAMAGED, _S.CLOSED}),
    _S.DAMAGED: frozenset({_S.REBUILDING, _S.AWAITING_COPY, _S.CLOSED}),
    _S.AWAITING_COPY: frozenset({_S.REBUILDING, _S.CLOSED}),
    _S.REBUILDING: frozenset({_S.DAMAGED, _S.AWAITING_COPY, _S.CLOSED}),
    _S.FAILED: frozenset({_S.DAMAGED, _S.AWAITING_COPY, _S.CLOSED}),
    _S.CLOSED: frozenset(),
}


@dataclass(frozen=True, slots=True)
class StopCause:
    """Why a replica has stopped."""

    text: str = ""
    """A description for people. No decision parses it."""
    error_type: type[BaseException] | None = None
    entry: int | None = None
    """The index of the log entry that raised the error; 0 if it is unknown which of several entries
    did, and None if no entry did."""


NO_CAUSE: Final = StopCause()


def damage_cause(damage: str) -> StopCause:
    return StopCause(f"{DAMAGED} {damage}", CorruptState)


def error_cause(error: BaseException, failure: ApplyFailure | None = None) -> StopCause:
    """Builds the record of why a replica stopped. `failure`, an error recorded while applying log
    entries, takes precedence, since `error` may only be its consequence."""
    if failure is None:
        return StopCause(described(error), type(error))
    entry = failure.last if failure.first == failure.last else 0
    return StopCause(failure.reason, type(failure.error), entry)


def describe_stop(status: ReplicaStatus, cause: StopCause) -> str:
    """Returns the text that explains why a replica is stopped. Status reports carry it in the field
    `broken`, and earlier releases parse it."""
    if status is ReplicaStatus.INSTALLING:
        return "a snapshot is being installed"
    if status is ReplicaStatus.REBUILDING:
        return "its state was damaged and is being rebuilt"
    if status is ReplicaStatus.AWAITING_COPY:
        return f"{AWAITS_COPY}. {cause.text}" if cause.text else AWAITS_COPY
    return cause.text
