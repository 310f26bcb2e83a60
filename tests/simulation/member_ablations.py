"""Switches off the protections of changes of members; see `ablations`.

The reconfiguration asks only for steps that the rules allow, so some ablations also make it bolder.
"""

from typing import Any

import pytest

from cluster.control import reconfiguration
from cluster.control.hosting import ReplicaManager
from cluster.control.upgrade import UpgradeCoordinator
from cluster.membership.reconciler import MembershipReconciler
from cluster.raft import steps
from cluster.raft.group import RaftGroup
from cluster.raft.membership import Membership
from tests.simulation.node import SimData


def _unchecked_reconfiguration(patch: pytest.MonkeyPatch) -> None:
    """A replica is fit without the last configuration entry, which would have committed it."""
    patch.setattr(
        reconfiguration,
        "_has_caught_up",
        lambda group, each, mark: (
            each == group.members.own or group.applied_index_of(each.node) >= mark
        ),
    )


def own_term_is_not_awaited(patch: pytest.MonkeyPatch) -> None:
    """A leader changes members before an entry of its term is committed."""

    def may(self: Any) -> bool:
        return self.accepts_proposals and self._core.commit_index >= self.members.current.entry

    patch.setattr(RaftGroup, "may_reconfigure", property(may))
    # The repeated configuration would be an entry of its term.
    patch.setattr(reconfiguration, "_needs_every_disk", lambda *_: False)


def last_change_is_not_awaited(patch: pytest.MonkeyPatch) -> None:
    """A change begins before the last configuration is committed."""

    def may(self: Any) -> bool:
        return self.accepts_proposals and self._core.commit_index >= self._core.noop_index

    patch.setattr(RaftGroup, "may_reconfigure", property(may))
    _unchecked_reconfiguration(patch)


def voters_change_at_once(patch: pytest.MonkeyPatch) -> None:
    """All steps that are possible now become one."""

    def all_steps(current: Any, *arguments: Any, **options: Any) -> steps.ReconfigurationStep:
        for _ in range(9):
            step = steps.next_configuration(current, *arguments, **options)
            current = current._replace(voters=step.voters, learners=step.learners)
        return step

    patch.setattr(reconfiguration, "next_configuration", all_steps)
    patch.setattr(Membership, "is_one_step", lambda _self, _voters: True)


def nodes_count_in_place_of_replicas(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Membership, "counts", lambda self, node, _number: node in self.voters)


def ids_outlive_a_deletion(patch: pytest.MonkeyPatch) -> None:
    create = SimData.create_replica

    def with_former_id(self: Any, number: int, replica_number: int) -> None:
        former = None if self.directory.replaces_one else self._node.last_numbers.get(number)
        create(self, number, replica_number if former is None else former)

    patch.setattr(SimData, "create_replica", with_former_id)


def the_plan_deletes_replicas(patch: pytest.MonkeyPatch) -> None:
    """A node does not wait for a committed configuration without its replica."""

    def has_left(self: Any, number: int, _partition: object) -> bool:
        return self._topology.node_id not in self._topology.document.plan[number].nodes

    patch.setattr(ReplicaManager, "_has_left", has_left)


def nodes_are_removed_at_once(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(MembershipReconciler, "_is_needed", lambda _self, _node: False)


def members_change_before_the_upgrade(patch: pytest.MonkeyPatch) -> None:
    """Nobody asks whether all nodes know the level of configuration entries."""
    patch.setattr(UpgradeCoordinator, "lacking", lambda _self, _level: None)
