"""Measured round trips and syncs, from which a node derives its timeouts.

Once a second each node tells its peers (`cluster/membership/gossip.py`), in microseconds:

    [its monotonic clock, its sync time, [[peer, echo], ...]]

An echo is the last clock reading of that peer plus the time since it arrived. The peer's clock
minus the echo is a round trip, so no two clocks are compared. No safety depends on these numbers.
"""

from collections import deque
from math import inf
from typing import Final, cast

from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import NodeId

ROUND_TRIP_MAX_S: Final = 2.0
SYNC_MAX_S: Final = 5.0
"""The cap on measured sync times, so that the timeouts derived from them are bounded."""
_SAMPLES: Final = 4
"""A peer's round-trip time is the minimum of this many samples: load delays some samples, distance
all of them."""
_SYNC_KEPT_S: Final = 30.0
"""A measured sync time expires after this long, since an idle disk may have recovered."""
_SLOWER_S: Final = 0.25
_MICRO: Final = 1_000_000
_CLOCK_MAX: Final = 1 << 61


class _PeerLatency:
    __slots__ = ("offset_s", "round_trips", "sync_s")

    def __init__(self) -> None:
        self.offset_s = 0.0
        """The peer's last reported clock reading, minus this node's clock when the report
        arrived."""
        self.round_trips: deque[float] = deque(maxlen=_SAMPLES)
        self.sync_s = 0.0

    @property
    def round_trip_s(self) -> float:
        return min(self.round_trips, default=0.0)


class LatencyTracker:
    """Tracks the round-trip times and disk sync times of a node and its connected peers. Peers of
    earlier releases send no reports: they count as near, and their disks as equal to this
    node's."""

    def __init__(self) -> None:
        self.round_trip_s = 0.0
        """The round-trip time to the most distant peer; at most `ROUND_TRIP_MAX_S`."""
        self._peers: dict[NodeId, _PeerLatency] = {}
        self._sync_s = 0.0
        self._synced_at = -inf
        self._syncing_since = inf

    # --- measuring ---

    def sync_begins(self, now: float) -> None:
        self._syncing_since = now

    def sync_ended(self, now: float, seconds: float) -> None:
        """Records the duration of a log sync. The estimate rises at once, and decays over the next
        few syncs."""
        self._sync_s = max(seconds, (self._recent_sync_s(now) + seconds) / 2)
        self._synced_at, self._syncing_since = now, inf

    def encode_report(self, now: float) -> list[object]:
        echoes = [[node, _micros(now + peer.offset_s)] for node, peer in self._peers.items()]
        return [_micros(now), _micros(self.own_sync_s(now)), echoes]

    def receive_report(self, sender: NodeId, own: NodeId, reported: object, now: float) -> None:
        """Records a latency report from a peer's `encode_report`. Raises MalformedMessageError."""
        match reported:
            case [int(clock), int(sync), list(echoes), *_] if 0 <= clock < _CLOCK_MAX:
                peer = self._peers.get(sender) or _PeerLatency()
                for echo in cast("list[object]", echoes):
                    node, reading = _echo(echo)
                    if node == own:
                        peer.round_trips.append(_within(now - reading / _MICRO, ROUND_TRIP_MAX_S))
                peer.offset_s = clock / _MICRO - now
                peer.sync_s = _within(sync / _MICRO, SYNC_MAX_S)
                self._peers[sender] = peer
                self._find_farthest()
            case _:
                raise MalformedMessageError("malformed peer timing message")

    def forget(self, node: NodeId) -> None:
        """Drops the measurements of a disconnected peer, which may reconnect from another machine
        or release."""
        self._peers.pop(node, None)
        self._find_farthest()

    # --- estimates ---

    def has_report_from(self, node: NodeId) -> bool:
        """Whether a peer has sent a latency report, as all releases from 0.13.0 on do."""
        return node in self._peers

    def farther_than(self, seconds: float) -> list[NodeId]:
        return sorted([node for node, peer in self._peers.items() if peer.round_trip_s > seconds])

    def own_sync_s(self, now: float) -> float:
        """The estimated duration of a local log sync; at least the age of the sync in progress."""
        return min(max(self._recent_sync_s(now), now - self._syncing_since), SYNC_MAX_S)

    def fastest_peer_sync_s(self) -> float:
        return min([peer.sync_s for peer in self._peers.values()], default=0.0)

    def has_slower_disk(self, node: NodeId, now: float) -> bool:
        """Whether the syncs of a peer take much longer than this node's."""
        peer = self._peers.get(node)
        return peer is not None and peer.sync_s > 2 * self.own_sync_s(now) + _SLOWER_S

    def commit_s(self, now: float, peers: tuple[NodeId, ...] | None = None) -> float:
        """How long it may take until a record is synced here and on a majority: a round trip, the
        sync in progress, and the next. `peers` are the other voters, by default all peers.

        A slow disk does not count if the majority can do without it.
        """
        nodes = tuple(self._peers) if peers is None else peers
        reported = sorted([self._peers[node].sync_s for node in nodes if node in self._peers])
        needed = reported[: (len(nodes) + 1) // 2]
        return self.round_trip_s + 2 * max([self.own_sync_s(now), *needed])

    def _recent_sync_s(self, now: float) -> float:
        return self._sync_s if now - self._synced_at < _SYNC_KEPT_S else 0.0

    def _find_farthest(self) -> None:
        self.round_trip_s = max([peer.round_trip_s for peer in self._peers.values()], default=0.0)


def _echo(echo: object) -> tuple[NodeId, int]:
    match echo:
        case [int(node), int(reading), *_]:
            return node, reading
        case _:
            raise MalformedMessageError("malformed round-trip probe message")


def _micros(seconds: float) -> int:
    return int(seconds * _MICRO)


def _within(seconds: float, most: float) -> float:
    return min(max(seconds, 0.0), most)
