"""The errors that stop one replica."""

import logging
from typing import Final

from cluster.partition.reads import BUGS
from cluster.raft.types import InvariantBrokenError
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.wal_errors import WalDamaged, WalFailed
from cluster.util.failure import ApplyFailure, described

logger = logging.getLogger("flo.partition")

BROKEN: Final = (
    *(InvariantBrokenError, CorruptState, UnknownCommand),
    *(WalDamaged, WalFailed, AssertionError, *BUGS),
)
"""Errors that stop a replica, since it could only guess; the node's other ones continue. So does
every exception that an entry causes (`Replica.failure`)."""


def tell_of(partition: int, error: BaseException, failure: ApplyFailure | None) -> str:
    """Logs that a replica stops, and returns the reason. After a `failure`, `error` may only be a
    consequence."""
    what = described(error) if failure is None else failure.reason
    logger.critical(
        "partition %d: this replica stops, and the node's other replicas continue: %s. Nothing "
        "was deleted; keep the data directory for inspection%s",
        *(partition, what, "" if failure is None else ". Run `flo doctor` for repair steps"),
        exc_info=error if failure is None else failure.error,
    )
    return what
