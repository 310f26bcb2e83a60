"""Status reports between nodes, so that each node can show an operator the whole cluster.

Every node sends a report to all connected peers every few seconds: its release, the state of its
replicas, its health metrics, and how many requests it has answered. Raft does not depend on it.
Reports serve status and readiness, repair's decisions to degrade or set data aside, hand-overs that
an operator has requested, the stand-in for a workflow engine that is down, Sentinel's answers, and
the check that a majority has disk space for new data.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, cast

from cluster.findings import release
from cluster.findings.cluster_view import NodeHealth, vitals_of
from cluster.levels import release_of
from cluster.peers.packing import pack_message
from cluster.raft.messages import MalformedMessageError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

REPORT = 64
"""The message type of a status report between nodes. Old releases, whose feature level is below
`SINCE_LEVEL`, do not know it."""
SINCE_LEVEL = 6
_EVERY_S = 2.0
_PARTITIONS_PER_INTERVAL = 128
"""The report interval grows by `_EVERY_S` for every this many partitions, since each costs a few
microseconds."""
_SOONER = 20
_ROWS_MAX = 65_535
_TEXT_MAX = 500

COLUMNS = (
    "partition",
    "replicas",
    "leader",
    "term",
    "role",
    "takes_part",
    "learning",
    "commit_index",
    "applied_index",
    "last_index",
    "waiting",
    "commands",
    "reads",
    "disk_full",
    "broken",
    "level",
    "time_ahead_ms",
    "time_ahead_by",
    "voters",
    "votes",
    "copied_bytes",
    "copy_bytes",
)
"""The fields that a node reports to its peers about each of its replicas, named as in the JSON
status output. Later releases may only add some at the end."""
_COLUMNS_MIN = 18
"""The fewest fields per replica that a peer's status report may have. Releases before 0.12.0 send
this many."""


class PeerStatusReport(NamedTuple):
    """The last report of a node."""

    version: str
    build: str
    upgrade: str | None
    rows: list[list[object]]
    """One row per replica, with the fields of `COLUMNS`."""
    vitals: NodeHealth = NodeHealth()
    traffic: tuple[int, ...] = ()
    """The counts of client requests that the peer has answered; see `cluster.monitor.rates`. Nodes
    before 0.6.0 send neither these nor health metrics (`vitals`)."""


class PeerStatusReports:
    """The latest status report of each peer, and the time of the last contact with it."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._levels: dict[NodeId, int] = {}
        self._versions: dict[NodeId, str] = {}
        """The version of each node that has sent a report; kept after it disconnects."""
        self._reports: dict[NodeId, PeerStatusReport] = {}
        self._last_contact_at: dict[NodeId, float] = {}
        self._lost_at: dict[NodeId, float] = {}
        self._connected: set[NodeId] = set()
        self._joins: dict[NodeId, int] = {}
        self._next_at = self._soonest_at = 0.0
        self._differ_since: float | None = None
        self.refused_by: set[NodeId] = set()
        """Peers that refuse this node's connections."""

    # --- connections ---

    def knows(self, node_id: NodeId, level: int) -> None:
        """Records the highest feature level that a peer supports."""
        if self._levels.get(node_id) != level:
            self._versions.pop(node_id, None)
        self._levels[node_id] = level

    def connected(self, node_id: NodeId) -> None:
        self._connected.add(node_id)
        self._joins[node_id] = self.joins(node_id) + 1
        self.refused_by.discard(node_id)
        self._last_contact_at[node_id] = self._clock.monotonic()
        # The other side shall not have to wait for the next interval.
        self._next_at = 0.0

    def disconnected(self, node_id: NodeId) -> None:
        self._connected.discard(node_id)
        self._reports.pop(node_id, None)
        self._last_contact_at[node_id] = self._lost_at[node_id] = self._clock.monotonic()

    def forget(self, is_removed: Callable[[NodeId], bool]) -> None:
        """Forgets the nodes that were removed from the cluster, including which release they
        ran."""
        for node_id in {*self._levels, *self._last_contact_at, *self.refused_by}:
            if is_removed(node_id):
                self._levels.pop(node_id, None)
                self._versions.pop(node_id, None)
                self._reports.pop(node_id, None)
                self._last_contact_at.pop(node_id, None)
                self._lost_at.pop(node_id, None)
                self._joins.pop(node_id, None)
                self.refused_by.discard(node_id)

    # --- sending ---

    def readers(self, partitions: int) -> list[NodeId]:
        """The nodes that are to get a report now; empty until the next one is due."""
        now = self._clock.monotonic()
        if now < self._next_at:
            return []
        interval_s = _EVERY_S * (1 + partitions / _PARTITIONS_PER_INTERVAL)
        self._next_at, self._soonest_at = now + interval_s, now + interval_s / _SOONER
        return [each for each in self._connected if self._levels.get(each, 0) >= SINCE_LEVEL]

    def report_now(self) -> None:
        """Makes the next report due now."""
        self._next_at = 0.0

    def report_soon(self) -> None:
        """Brings the next report forward; it may be called at any rate."""
        self._next_at = min(self._next_at, self._soonest_at)

    def encode(
        self,
        version: str,
        build: str,
        upgrade: str | None,
        rows: Iterable[dict[str, object]],
        *,
        vitals: NodeHealth | None = None,
        traffic: tuple[int, ...] = (),
    ) -> bytes:
        """The message with this node's own report; `rows` as in the status document."""
        cells = [[_short(row[name]) for name in COLUMNS] for row in rows]
        told = (vitals or NodeHealth()).document()
        return pack_message([REPORT, version, build, upgrade, cells, told, traffic])

    # --- receiving ---

    def receive(self, node_id: NodeId, message: list[object]) -> None:
        """Keeps a report. Raises MalformedMessageError."""
        if len(message) < 5:
            raise MalformedMessageError("a peer's status report has missing fields")
        version, build, upgrade, rows = message[1:5]
        if not (
            isinstance(version, str)
            and isinstance(build, str)
            and (upgrade is None or isinstance(upgrade, str))
            and isinstance(rows, list)
            and len(rows) <= _ROWS_MAX
            and all(_is_row(row) for row in rows)
        ):
            raise MalformedMessageError("a peer's status report has fields of a wrong type")
        now = self._clock.monotonic()
        self._last_contact_at[node_id] = now
        self._versions[node_id] = version
        vitals, traffic = [*message[5:], None, None][:2]
        self._reports[node_id] = PeerStatusReport(
            version,
            build,
            upgrade,
            cast("list[list[object]]", rows),
            vitals_of(vitals),
            _numbers(traffic),
        )

    # --- queries ---

    def has_running_replica(self, node_id: NodeId, partition: int) -> bool:
        report = self.of(node_id)
        broken, learning = COLUMNS.index("broken"), COLUMNS.index("learning")
        rows = [] if report is None else report.rows
        number = COLUMNS.index("partition")
        return any(row[number] == partition and not (row[broken] or row[learning]) for row in rows)

    def of(self, node_id: NodeId) -> PeerStatusReport | None:
        """The last report of a connected node."""
        return self._reports.get(node_id)

    def space(self) -> dict[NodeId, str]:
        """Maps each connected peer to its reported disk space status: low, full, critical, or "" if
        it has enough."""
        return {node: report.vitals.space for node, report in self._reports.items()}

    def joins(self, node_id: NodeId) -> int:
        """How often a node has connected since this one started."""
        return self._joins.get(node_id, 0)

    def is_expected(self, node_id: NodeId) -> bool:
        """Whether a node sends reports, and none has arrived since it connected."""
        return self._levels.get(node_id, 0) >= SINCE_LEVEL and node_id not in self._reports

    def silent_s(self, node_id: NodeId) -> float | None:
        """Seconds since the last contact with a peer; None if there was none since this node
        started."""
        at = self._last_contact_at.get(node_id)
        return None if at is None else self._clock.monotonic() - at

    def lost_s(self, node_id: NodeId) -> float | None:
        """Seconds since the last loss of the connection to a node; None if there was none."""
        at = self._lost_at.get(node_id)
        return None if at is None else self._clock.monotonic() - at

    def version(self, node_id: NodeId) -> str | None:
        """The release that a peer ran when it was last connected: as reported, or else inferred
        from the newest feature level that it supports."""
        return self._versions.get(node_id) or release_of(self._levels.get(node_id, 0)) or None

    def releases_differ_s(self, own_version: str) -> float:
        """For how many seconds this node has known of a peer that runs another release; 0 if none
        does."""
        own = release(own_version)
        others = [self.version(each) for each in self._levels]
        now = self._clock.monotonic()
        if all(each is None or release(each) == own for each in others):
            self._differ_since = None
            return 0.0
        if self._differ_since is None:
            self._differ_since = now
        return now - self._differ_since


def _short(value: object) -> object:
    return value[:_TEXT_MAX] if isinstance(value, str) else value


def _numbers(told: object) -> tuple[int, ...]:
    is_fit = isinstance(told, list) and all(type(each) is int for each in told)
    return tuple(cast("list[int]", told)) if is_fit else ()


def _is_row(row: object) -> bool:
    if not isinstance(row, list) or len(row) < _COLUMNS_MIN:
        return False
    number, replicas, leader, term, *_ = row
    indexes = row[7:13]
    return isinstance(replicas, list) and all(
        isinstance(each, int) for each in (number, leader, term, *replicas, *indexes)
    )
