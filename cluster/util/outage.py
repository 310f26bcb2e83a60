"""When the connections of a node without a majority end.

The node cannot tell a cut from an outage of the whole cluster, in which reconnecting gains nothing.
So a connection lasts the longer, the later in the outage it was opened.
"""

from typing import Final, NamedTuple

LIFETIME_MAX_S: Final = 30.0


class Outage(NamedTuple):
    began_at: float
    bound_s: float
    """No failover takes so long."""

    def ends(self, opened_at: float, now: float) -> bool:
        """Whether it is time to close a connection."""
        lifetime_s = max(self.bound_s, min(opened_at - self.began_at, LIFETIME_MAX_S))
        return now - opened_at >= lifetime_s
