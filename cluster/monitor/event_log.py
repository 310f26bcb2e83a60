"""Tells operators in the log what happens to a node: elections, members, copies, and what is wrong.

It looks at the node once a second and logs the differences, one line for all partitions with the
same one. So a node with 64 partitions says little more than one with a single partition, and the
parts that work need not know what is worth a line.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, NamedTuple

from cluster.findings import TABLE, Finding, Severity, listed
from cluster.monitor.member_log import MembershipLogger

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.control.topology import Topology
    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.upkeep.reports import PeerStatusReports
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

_LOOK_EVERY_S = 1.0
_PARTITIONS_PER_LOOK = 64
"""With many partitions it looks less often."""
_LASTS_S: dict[Severity, float] = {"critical": 3.0, "warning": 10.0, "advisory": 10.0}
"""How long something must be wrong before it is said: an election, or a restart, is over by
then."""
_LASTING = frozenset(row.code for row in TABLE if row.is_lasting)
"""These are said as soon as critical ones, also while the cluster is being founded."""
_UNLOGGED = frozenset(row.code for row in TABLE if not row.is_logged)
_OVER_S = 3.0
"""How long it must be right again."""
_WAIT_EVERY_S = 30.0
_COPY_EVERY_S = 5.0
"""Intervals between lines about the same wait, and the same copy."""
_LOST_LATELY_S = 5.0


class ReplicaSample(NamedTuple):
    """What is worth knowing of one replica at one moment."""

    partition: int
    leader: int
    term: int
    elections: int = 0
    """How often it has stood for election."""
    was_handed_over: bool = False
    """As leader: whether the former one asked it to take over."""
    level: int = 0
    takes_part: bool = True
    learning: bool = False
    """Whether it is a new copy that has to catch up. The other fields are about that."""
    entries: int = 0
    entries_wanted: int = 0
    """0 until a leader has said how many."""
    snapshot_bytes: int = 0
    snapshot_size: int = 0


def look_at(partition: Partition) -> ReplicaSample:
    group = partition.group
    received, size = partition.transfer.received
    return ReplicaSample(
        partition.partition_id,
        0 if partition.is_stopped else group.leader,
        group.term,
        *group.elections,
        partition.replica.level,
        partition.takes_part,
        not group.is_named,
        group.applied_index,
        group.last_index,
        received,
        size,
    )


class _LoggedFinding(NamedTuple):
    """A finding that was logged."""

    finding: Finding
    seen_at: float


class EventLogger:
    """Call `tick` often."""

    def __init__(
        self,
        *,
        topology: Topology,
        look: Callable[[], Sequence[ReplicaSample]],
        reports: PeerStatusReports,
        connected: Callable[[NodeId], bool],
        find: Callable[[], list[Finding]],
        clock: Clock,
        is_new: bool,
    ) -> None:
        """`look` returns all replicas of this node, `find` what is wrong. `is_new`: whether the
        data directory was empty at this start."""
        self._topology = topology
        self._look = look
        self._reports = reports
        self._connected = connected
        self._find = find
        self._clock = clock
        self._members = MembershipLogger(topology)
        self._founding = is_new and len(topology.members) > 1 and not topology.document.version
        self._next_look = clock.monotonic() + _LOOK_EVERY_S
        self._seen = {each.partition: each._replace(leader=0, term=0) for each in look()}
        """By partition, the last look at which it had a leader."""
        self._joins: dict[NodeId, int] = {}
        self._learning = {each.partition for each in self._seen.values() if each.learning}
        self._waits_for = ""
        self._wait_said_at = 0.0
        self._copy_said_at = clock.monotonic()
        self._since: dict[tuple[str, tuple[int, ...]], float] = {}
        """When each present finding was first seen, by code and nodes."""
        self._said: dict[tuple[str, tuple[int, ...]], _LoggedFinding] = {}

    def tick(self) -> None:
        """Logs what is new."""
        now = self._clock.monotonic()
        if now < self._next_look:
            return
        looks = self._look()
        self._next_look = now + _LOOK_EVERY_S * (1 + len(looks) / _PARTITIONS_PER_LOOK)
        self._tell_peers()
        self._tell_copies(looks, now)
        self._tell_partitions(looks)
        self._members.tell_plan(now)
        if self._founding:
            self._tell_founding(looks, now)
        found = self._find()
        if self._founding:
            found = [each for each in found if each.code in _LASTING]
        self._tell_findings(found, now)

    # --- peers ---

    def _tell_peers(self) -> None:
        for member in self._topology.members:
            node = member.node_id
            if node == self._topology.node_id:
                continue
            joins = self._reports.joins(node)
            # The network logs why a connection was lost.
            if (
                joins != self._joins.get(node, 0)
                and self._connected(node)
                and not self._reports.is_expected(node)
            ):
                self._joins[node] = joins
                version = self._reports.version(node) or "of an unknown release"
                address = self._topology.client_addresses.get(node)
                clients = f", clients at {address}" if address else ""
                logger.info("node %d is connected: Flo %s%s", node, version, clients)

    def _tell_founding(self, looks: Sequence[ReplicaSample], now: float) -> None:
        """Says whom a new node waits for. One that the others refuse has been told why."""
        if all(each.takes_part for each in looks):
            self._founding = False
            # A node that turns out to replace a lost one has given up its bootstrap replicas.
            if self._waits_for and looks and not self._learning:
                logger.info("enough nodes are connected: the cluster is bootstrapped")
            return
        missing = [
            f"node {each.node_id} ({each.address})"
            for each in self._topology.members
            if each.node_id != self._topology.node_id and not self._connected(each.node_id)
        ]
        if self._reports.refused_by or not missing:
            return
        names = _and(missing)
        if names != self._waits_for or now >= self._wait_said_at + _WAIT_EVERY_S:
            self._waits_for, self._wait_said_at = names, now
            logger.info("waiting for %s to bootstrap the cluster", names)

    # --- partitions ---

    def _tell_partitions(self, looks: Sequence[ReplicaSample]) -> None:
        """Logs new leaders and levels."""
        led: dict[str, list[int]] = {}
        levels: dict[int, list[int]] = {}
        self._seen = {
            each.partition: self._seen.get(
                each.partition, ReplicaSample(each.partition, 0, 0, learning=True)
            )
            for each in looks
        }
        for each in looks:
            before = self._seen[each.partition]
            if each.learning:
                # It passes through the levels of the log that it copies.
                self._seen[each.partition] = before._replace(learning=True)
                continue
            if not each.leader:
                continue
            if (each.leader, each.term) != (before.leader, before.term):
                led.setdefault(self._how(each, before), []).append(each.partition)
            if each.level != before.level and not before.learning:
                levels.setdefault(each.level, []).append(each.partition)
            self._seen[each.partition] = each
        for how, numbers in led.items():
            logger.info(how, _partitions(numbers))
        for level, numbers in levels.items():
            logger.info("%s: raised to level %d", _partitions(numbers), level)

    def _how(self, now: ReplicaSample, before: ReplicaSample) -> str:
        """A line about an election, with %s for the partitions."""
        own, new, old = self._topology.node_id, now.leader, before.leader
        if new != own:
            instead = f" instead of {'this node' if old == own else f'node {old}'}" if old else ""
            lost = "; this node was also a candidate" if now.elections > before.elections else ""
            return f"%s: led by node {new}{' again' if new == old else instead}{lost}"
        if old == own:
            why = "elected again"
        elif not old:
            why = "there was no leader"
        elif now.was_handed_over:
            why = f"node {old} transferred leadership"
        elif not self._connected(old) or self._was_lost(old):
            why = f"the connection to node {old} was lost"
        else:
            why = f"node {old} stopped responding"
        return f"%s: led by this node ({why})"

    def _was_lost(self, node: NodeId) -> bool:
        lost_s = self._reports.lost_s(node)
        return lost_s is not None and lost_s < _LOST_LATELY_S

    def _tell_copies(self, looks: Sequence[ReplicaSample], now: float) -> None:
        """Logs the replicas that come and go, and how far the new ones are."""
        learning = [each for each in looks if each.learning]
        present, copied = {each.partition for each in looks}, {each.partition for each in learning}
        # A small copy may begin and end between two looks.
        done = (self._learning | (present - self._seen.keys())) & (present - copied)
        for text, numbers in (
            ("%s: the replica on this node is deleted", self._seen.keys() - present),
            ("%s: this node is receiving a replica", copied - self._learning),
            ("%s: the replica on this node has caught up", done),
        ):
            if numbers:
                logger.info(text, _partitions(numbers))
        if not self._learning:
            self._copy_said_at = now
        self._learning = copied
        # Without a leader nothing is copied, and these lines would hide the finding's advice.
        said = [each.finding for each in self._said.values()]
        stalled = {n for each in said if each.code == "no_leader" for n in each.partitions}
        learning = [each for each in learning if each.partition not in stalled]
        if not learning or now < self._copy_said_at + _COPY_EVERY_S:
            return
        self._copy_said_at = now
        size = sum(each.snapshot_size for each in learning)
        received = sum(each.snapshot_bytes for each in learning)
        logger.info(
            "%s: being copied, %d of %d log entries%s",
            _partitions(each.partition for each in learning),
            sum(each.entries for each in learning),
            sum(each.entries_wanted for each in learning),
            f", {received} of {size} bytes of snapshots" if size else "",
        )

    # --- findings ---

    def _tell_findings(self, found: Iterable[Finding], now: float) -> None:
        """Logs each finding when it has lasted for a while, and when it is over."""
        refusing, members = self._reports.refused_by, self._topology.members
        if refusing and not any(self._connected(each.node_id) for each in members):
            # The refusal is logged, and running peers must not be reported as lost.
            found = [each for each in found if each.code != "no_leader"]
        present = {(each.code, each.nodes): each for each in found if each.code not in _UNLOGGED}
        self._since = {key: self._since.get(key, now) for key in present}
        for key, finding in present.items():
            lasts_s = _LASTS_S["critical" if finding.code in _LASTING else finding.severity]
            if key in self._said:
                self._said[key] = _LoggedFinding(self._said[key].finding, now)
            elif now - self._since[key] >= lasts_s:
                self._said[key] = _LoggedFinding(finding, now)
                level = logging.ERROR if finding.severity == "critical" else logging.WARNING
                text = "%s: %s. To do: %s"
                words = (finding.code, finding.sentence, finding.advice)
                logger.log(level, text, *words, extra=_extra(finding, solved=False))
        for key, said in list(self._said.items()):
            if now - said.seen_at >= _OVER_S:
                del self._said[key]
                code = said.finding.code
                if _is_worse(said.finding, present.values()):
                    continue
                text = "solved: %s: %s"
                logger.info(
                    text, code, said.finding.sentence, extra=_extra(said.finding, solved=True)
                )


def _extra(finding: Finding, *, solved: bool) -> dict[str, object]:
    """Attributes of the log record; `fields` become members of a line of JSON."""
    return {"finding": finding.code, "fields": {**finding.document(), "solved": solved}}


def _is_worse(old: Finding, present: Iterable[Finding]) -> bool:
    """Whether a warning is gone only because its partitions have greater trouble."""
    partitions = set(old.partitions)
    return any(
        each.severity == "critical" and not partitions.isdisjoint(each.partitions)
        for each in present
    )


def _partitions(numbers: Iterable[int]) -> str:
    return listed("partition", sorted(numbers))


def _and(names: list[str]) -> str:
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)
