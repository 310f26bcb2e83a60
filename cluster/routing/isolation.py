"""Notices that this node has been without a majority for longer than a failover takes."""

from typing import TYPE_CHECKING, Final

from cluster.control.topology import CONTROL
from cluster.util.outage import Outage

if TYPE_CHECKING:
    from cluster.raft.timing import LatencyTracker
    from cluster.routing.reachability import Reachability

START_S: Final = 30.0
"""How long a starting node has to find its peers."""
ALL_PARTITIONS: Final = -1
_STEP_MAX_S: Final = 0.1
"""The most that one tick counts: a node that was paused itself could not hear."""


class Isolation:
    def __init__(
        self, reach: "Reachability", timing: "LatencyTracker", election_timeout_s: float, now: float
    ) -> None:
        self.outage: Outage | None = None
        """Set while the node is isolated."""
        self._reach = reach
        self._timing = timing
        self._least_s = 6 * election_timeout_s
        self._bound_s = self._least_s
        self._ticked_at = now
        self._alone_s = -START_S
        self._lost: set[int] = set()
        """The partitions that the missing nodes could serve by themselves."""

    def tick(self, now: float) -> None:
        step_s, self._ticked_at = min(now - self._ticked_at, _STEP_MAX_S), now
        reach, timing = self._reach, self._timing
        # One missing node may be a planned restart, even where it is half of the cluster.
        if len(reach.missing(CONTROL)) < 2 or not reach.is_cut_off(CONTROL):
            self.outage, self._alone_s = None, 0.0
            # Taken now, since the times of a peer are forgotten with its link.
            self._bound_s = self._least_s + 4 * timing.round_trip_s + 2 * timing.commit_s(now)
            return
        self._alone_s += step_s
        if self._alone_s > self._bound_s:
            self.outage = self.outage or Outage(now - self._alone_s, self._bound_s)
            self._lost = reach.served_elsewhere()

    def ends(self, opened_at: float, partition: int = ALL_PARTITIONS) -> bool:
        """Whether it is time to close a connection that needs this partition."""
        if self.outage is None or (partition != ALL_PARTITIONS and partition not in self._lost):
            return False
        return self.outage.ends(opened_at, self._ticked_at)
