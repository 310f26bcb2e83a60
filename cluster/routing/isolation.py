"""Decides when a node without a majority disconnects its clients, so that they find another node.

It cannot tell a cut from an outage of the whole cluster, in which reconnecting gains nothing. So a
connection lasts the longer, the later in the outage it was opened.
"""

from typing import TYPE_CHECKING, Final

from cluster.control.topology import CONTROL

if TYPE_CHECKING:
    from cluster.raft.timing import LatencyTracker
    from cluster.routing.reachability import Reachability

LIFETIME_MAX_S: Final = 30.0
"""Of a connection that was opened late in an outage. A starting node has as long to find peers."""
ALL_PARTITIONS: Final = -1
_STEP_MAX_S: Final = 0.1
"""The most that one tick counts: a node that was paused itself could not hear."""


class Isolation:
    def __init__(
        self, reach: "Reachability", timing: "LatencyTracker", election_timeout_s: float, now: float
    ) -> None:
        self.is_isolated = False
        """The node has been without a majority for longer than a failover takes."""
        self._reach = reach
        self._timing = timing
        self._timeout_s = election_timeout_s
        self._ticked_at = now
        self._alone_s = 0.0
        self._bound_s = max(LIFETIME_MAX_S, 6 * election_timeout_s)
        self._lost: set[int] = set()
        """While isolated: the partitions that the missing nodes could serve by themselves."""

    def tick(self, now: float) -> None:
        step_s, self._ticked_at = min(now - self._ticked_at, _STEP_MAX_S), now
        reach, timing = self._reach, self._timing
        # One missing node may be a planned restart, even where it is half of the cluster.
        if len(reach.missing(CONTROL)) < 2 or not reach.is_cut_off(CONTROL):
            self.is_isolated, self._alone_s = False, 0.0
            # Taken now, since the times of a peer are forgotten with its link.
            self._bound_s = 6 * self._timeout_s + 4 * timing.round_trip_s + 2 * timing.commit_s(now)
            return
        self._alone_s += step_s
        self.is_isolated = self._alone_s > self._bound_s
        if self.is_isolated:
            self._lost = reach.served_elsewhere()

    def should_close(self, opened_at: float, partition: int = ALL_PARTITIONS) -> bool:
        """Whether to close a connection that needs this partition."""
        if not self.is_isolated or (partition != ALL_PARTITIONS and partition not in self._lost):
            return False
        age_s = self._ticked_at - opened_at
        return age_s >= max(self._bound_s, min(self._alone_s - age_s, LIFETIME_MAX_S))
