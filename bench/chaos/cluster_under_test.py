"""What a run needs of the cluster that it hurts, be it its own or somebody's."""

from pathlib import Path
from typing import Protocol

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.result import CheckResult
from bench.harness.cluster_view import ReplicaStatus


class ClusterUnderTest(Protocol):
    """Used with `async with`, which returns when every partition has a leader."""

    directory: Path
    """For logs and histories."""
    partitions: int
    clocks: NodeClockOffsets | None
    """None if nobody sets the clocks of the nodes."""
    is_local: bool
    """Whether the nodes run on this machine, and so have the clock of the judge."""

    async def __aenter__(self) -> "ClusterUnderTest": ...

    async def __aexit__(self, *_: object) -> None:
        """Heals what is still hurt; a cluster of the run's own then stops."""

    @property
    def reach(self) -> ClientConnectSettings: ...

    @property
    def nodes(self) -> list[int]:
        """The present members."""

    @property
    def data_directories(self) -> list[Path]:
        """Those of the present members that may be read after the end."""

    def earliest(self, node: int, start: float) -> float:
        """The earliest moment at which the node may have read a request sent at `start`."""

    async def replicas(self, node: int) -> list[ReplicaStatus]:
        """The partitions as a node sees them. Raises OSError, RuntimeError."""

    async def leaders(self, among: list[int]) -> dict[int, int]:
        """Partition to the node, of these, that says it leads; who does not answer is left out."""

    async def settle(self) -> None:
        """After a round: returns when the changes of members that it began are complete."""

    async def check(self) -> list[CheckResult]:
        """When all clients have ended: replicas are equal, and no node has met a mistake of its
        own. Raises AssertionError."""

    async def describe(self) -> str:
        """How things stand, for somebody who looks into a failure."""
