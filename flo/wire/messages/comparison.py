"""The request of `flo cluster verify`. Any node takes it, and passes it on to the leader."""

from __future__ import annotations

from typing import Final, NamedTuple

RUNNING: Final = b"running"
FINISHED: Final = b"finished"
INTERRUPTED: Final = b"interrupted"
"""The partition has no leader, or another one now: begin again."""
UNSUPPORTED: Final = b"unsupported"
"""The leader runs an earlier release."""

INTACT: Final = b"intact"
"""Its rows verify. If any replica differs, this one belongs to a majority that agrees."""
DIFFERS: Final = b"differs"
DAMAGED: Final = b"damaged"
REPAIRING: Final = b"repairing"
UNCHECKED: Final = b"unchecked"

DETAIL_BYTES_MAX: Final = 1000


class ReplicasCompare(NamedTuple):
    """Begins a comparison of a partition's replicas, or asks how far it is. The response comes at
    its end, or after half a second. A comparison ends when nobody asks for it any more."""

    partition: int
    node: int = 0
    comparison: int = 0
    """Both from the previous response; 0 to begin."""


class ReplicaComparisonResult(NamedTuple):
    node: int
    status: bytes
    detail: bytes = b""


class ReplicasCompared(NamedTuple):
    stage: bytes
    detail: bytes = b""
    node: int = 0
    comparison: int = 0
    rows: int = 0
    nbytes: int = 0
    """Both of one replica, so far."""
    replicas: tuple[ReplicaComparisonResult, ...] = ()
    """Empty unless it is `FINISHED`."""
