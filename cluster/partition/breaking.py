"""The errors that stop one replica."""

import logging
from typing import Final

from cluster.partition.reads import BUGS
from cluster.raft.types import InvariantBrokenError
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.wal_errors import WalDamaged, WalFailed

logger = logging.getLogger("flo.partition")

BROKEN: Final = (
    *(InvariantBrokenError, CorruptState, UnknownCommand),
    *(WalDamaged, WalFailed, AssertionError, *BUGS),
)
"""Errors that stop a replica, since it could only guess; the node's other ones continue."""


def tell_of(partition: int, error: BaseException) -> str:
    """Logs that a replica stops, and returns the reason."""
    what = f"{type(error).__name__}: {error}"
    logger.critical(
        "partition %d: this replica stops, the others go on: %s. Nothing was deleted; keep the"
        " data directory for inspection",
        *(partition, what),
        exc_info=error,
    )
    return what
