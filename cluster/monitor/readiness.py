"""Decides which of the replicas that the plan gives this node are not ready.

A replica is *ready* if a committed configuration has its replica id in the planned role, it runs
with a leader, and it has caught up. Only its own node can tell: to the others, a node that has lost
its disk still has a voter. `flo/_readiness.py` combines the verdicts of all nodes.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from cluster.control.directory_files import NEW_MEMBER_FILE
from cluster.control.topology import CONTROL
from cluster.levels import ACCESS

if TYPE_CHECKING:
    from cluster.findings.cluster_view import NodeHealth
    from cluster.monitor.replicas import ReplicaLagMonitor
    from cluster.monitor.sources import MonitoredComponents


class ReplicaReadiness:
    def __init__(self, sources: "MonitoredComponents", lag: "ReplicaLagMonitor") -> None:
        self._sources = sources
        self._lag = lag
        self._new_member_file = sources.data.directory.path / NEW_MEMBER_FILE
        self._is_new_member = self._new_member_file.exists()
        self._ready_as_founder: bool | None = None
        """The directory's `is_founder` when all planned replicas were last ready; None if they
        never were. An emptied node may lead its own new replicas, before it gives them up."""

    @property
    def was_ready(self) -> bool:
        """Whether this node has had all its planned replicas since it last lost any."""
        return self._ready_as_founder == self._sources.data.directory.is_founder

    def describe(self, vitals: "NodeHealth") -> "NodeHealth":
        """`vitals` with the present verdict."""
        unready = self.unready()
        return vitals._replace(
            unready=tuple(unready),
            incoming=tuple([at for at in unready if self.was_ready and not self._has_role(at)]),
            unmet=tuple(self._unmet()) if self._is_new_member else (),
            plan_revision=self._sources.topology.document.version,
        )

    def unready(self) -> list[int]:
        """The planned partitions without a ready replica on this node."""
        topology, now = self._sources.topology, self._sources.clock.monotonic()
        plan = topology.document.plan
        planned = [at for at in sorted(plan) if topology.node_id in plan[at].nodes]
        found = [at for at in planned if not self._is_ready(at, now)]
        if found:
            self._lag.look(now)  # Its last sample may be a second old.
            found = [at for at in found if not self._is_ready(at, now)]
        if not found:
            self._ready_as_founder = self._sources.data.directory.is_founder
        return found

    def _unmet(self) -> list[int]:
        """A new member may be meant to replace one of these, which keeps its votes. Only that
        member's return or removal tells. Later absences do not count."""
        topology, upgrade = self._sources.topology, self._sources.parts.upgrade
        earlier = [node for node in sorted(topology.document.nodes) if node < topology.node_id]
        unmet = [node for node in earlier if not upgrade.level_of(node)]
        if not unmet:
            self._is_new_member = False
            with suppress(OSError):
                self._new_member_file.unlink()
        return unmet

    def _is_ready(self, number: int, now: float) -> bool:
        parts = self._sources.parts
        partition = parts.groups.get(number)
        if partition is None:  # Clusters of early levels have no control partition.
            is_early = self._sources.data.directory.level < ACCESS
            return number == CONTROL and is_early and not parts.members.learns_control
        if not (partition.serves and self._has_role(number) and self._lag.has_leader(partition)):
            return False
        if number == CONTROL:
            return not parts.router.admission.gate.is_behind
        return self._lag.is_level(number, now)

    def _has_role(self, number: int) -> bool:
        topology, partition = self._sources.topology, self._sources.parts.groups.get(number)
        if partition is None or not partition.group.is_named:
            return False
        members = partition.group.members
        must_vote = topology.node_id in topology.document.plan[number].voters
        # The others can commit a promotion before this replica has the entries up to it.
        applied = members.at(partition.group.applied_index)
        return all(
            members.own in each.voters or (not must_vote and members.own in each.learners)
            for each in (topology.configurations[number], applied)
        )
