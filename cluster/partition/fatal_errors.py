"""The errors that stop one replica."""

import logging
from typing import Final

from cluster.partition.reads import BUGS
from cluster.partition.status import StopCause, error_cause
from cluster.raft.types import InvariantBrokenError
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.wal_errors import WalDamaged, WalFailed
from cluster.util.failure import ApplyFailure

logger = logging.getLogger("flo.partition")

FATAL_ERRORS: Final = (
    *(InvariantBrokenError, CorruptState, UnknownCommand),
    *(WalDamaged, WalFailed, AssertionError, *BUGS),
)
"""Errors that stop one replica, while the node's other replicas continue. Any exception that a log
entry causes (`Replica.failure`) stops its replica too."""


def log_stop(partition: int, error: BaseException, failure: ApplyFailure | None) -> StopCause:
    """Logs the error that stops a replica, and returns it as a `StopCause` for status reports."""
    cause = error_cause(error, failure)
    logger.critical(
        "partition %d: this replica stops, and the node's other replicas continue: %s. Nothing "
        "was deleted; keep the data directory for inspection%s",
        *(partition, cause.text, "" if failure is None else ". Run `flo doctor` for repair steps"),
        exc_info=error if failure is None else failure.error,
    )
    return cause
