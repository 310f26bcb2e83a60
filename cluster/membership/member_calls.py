"""Serves the requests of `flo cluster`: changes of members, and how far they have come."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.control import operator_commands
from cluster.control.changes import ChangeRefused
from cluster.control.document import CONTROL
from cluster.gate import refusals
from cluster.membership.registry import MembershipChangeResult, MembershipEdit, refusal_of
from flo.wire.messages import member as wire
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.document import MembershipDocument, Placement
    from cluster.control.topology import Topology
    from cluster.control.upgrade import UpgradeCoordinator
    from cluster.gate.request import ClientRequest
    from cluster.membership.registry import MembershipStore
    from cluster.partition.partition import Partition
    from cluster.primitives.operation import DoneCallback
    from cluster.services.router import Router

_AUDITED: Final = {
    wire.REMOVE: ("node.remove", ""),
    wire.SET: ("cluster.set", ""),
    wire.DRAIN: ("node.drain", "on"),
    wire.UNDRAIN: ("node.drain", "off"),
    wire.REMOVE_MACHINE: ("node.remove", "machine"),
    wire.DRAIN_MACHINE: ("node.drain", "machine on"),
    wire.UNDRAIN_MACHINE: ("node.drain", "machine off"),
    wire.REBALANCE: ("cluster.rebalance", ""),
    wire.UPGRADE: ("cluster.upgrade", "now"),
    wire.FORCE_UPGRADE: ("cluster.upgrade", "force"),
    wire.HOLD: ("cluster.upgrade", "hold"),
    wire.RESUME: ("cluster.upgrade", "resume"),
}
"""The action and the detail of each record."""


class MembershipRequestHandler:
    """`is_linked_elsewhere` tells whether another node has a connection to a node."""

    def __init__(
        self,
        topology: Topology,
        registry: MembershipStore,
        groups: Mapping[int, Partition],
        upgrade: UpgradeCoordinator,
        is_linked_elsewhere: Callable[[int], bool],
    ) -> None:
        self._topology = topology
        self._registry = registry
        self._groups = groups
        self._upgrade = upgrade
        self._is_linked_elsewhere = is_linked_elsewhere

    def serve(self, router: Router) -> None:
        router.serve(wire.MembersChange, self._change)
        router.serve(wire.MembersRead, self._read)

    def _change(self, asked: ClientRequest, done: DoneCallback) -> None:
        order = cast(wire.MembersChange, asked.body)
        mistake = _mistake_in(order)
        if mistake is not None:
            done(refusals.malformed(mistake))
            return
        scenes = [self._scene()]
        try:
            operator_commands.check_control(self._topology.document, scenes[0])
        except ChangeRefused as refused:
            done(refusal_of(refused))
            return

        def edit(document: MembershipDocument) -> MembershipDocument:
            scenes[0] = self._scene()
            return operator_commands.carry_out(document, order, scenes[0])

        def changed(outcome: MembershipChangeResult | Refusal) -> None:
            if isinstance(outcome, Refusal):
                done(outcome)
                return
            before, after = outcome.before, outcome.after
            steps = [
                _step(number, old.voters, old.nodes, after.plan[number])
                for number, old in before.plan.items()
                if old != after.plan[number]
            ]
            notes = operator_commands.notes(before, after, order, scenes[0])
            done(wire.MembersChanged(after != before, tuple(steps), tuple(notes)))

        action, detail = _AUDITED[order.kind]
        change = MembershipEdit(
            edit, action, str(order.node or ""), detail or _settings(order), order.is_dry
        )
        self._registry.change(change, changed, asked)

    def _scene(self) -> operator_commands.ClusterView:
        topology, upgrade = self._topology, self._upgrade
        nodes = topology.document.nodes
        return operator_commands.ClusterView(
            frozenset([node for node in nodes if upgrade.is_connected(node)]),
            topology.groups,
            {node: upgrade.level_of(node) for node in nodes},
            self._registry.level,
            upgrade.level_of(topology.node_id),
            frozenset([node for node in nodes if self._is_linked_elsewhere(node)]),
        )

    def _level(self) -> int:
        """The lowest of the data here. A replica that is being copied has none yet."""
        of_data = [each for number, each in self._groups.items() if number != CONTROL]
        levels = [each.replica.level for each in of_data if each.group.is_named]
        return min(levels, default=self._registry.level)

    def _read(self, _asked: ClientRequest, done: DoneCallback) -> None:
        def refreshed(is_current: bool) -> None:
            done(self._state(is_current=is_current))

        self._registry.refresh(refreshed)

    def _state(self, *, is_current: bool) -> wire.MembersState:
        topology, upgrade = self._topology, self._upgrade
        document, control = topology.document, self._groups.get(CONTROL)
        nodes = [
            wire.MemberRow(
                node,
                record.state,
                topology.client_addresses.get(node, ""),
                upgrade.is_connected(node),
                upgrade.level_of(node),
            )
            for node, record in document.nodes.items()
        ]
        moving = [
            _step(number, topology.groups[number], topology.configurations[number].nodes, each)
            for number, each in document.plan.items()
            if not topology.is_settled(number)
        ]
        return wire.MembersState(
            is_current,
            tuple(nodes),
            tuple(moving),
            tuple([document.plan[number].nodes[0] for number in range(document.partition_count)]),
            0 if control is None else control.group.leader,
            self._level(),
            document.level,
            upgrade.level_of(topology.node_id),
            document.is_held,
            upgrade.pending() or "",
        )


def _step(
    number: int, voters: tuple[int, ...], nodes: tuple[int, ...], planned: Placement
) -> wire.PartitionPlacementChange:
    learners = tuple([node for node in nodes if node not in voters])
    copies = planned.nodes[planned.voter_count :]
    return wire.PartitionPlacementChange(number, voters, learners, planned.voters, copies)


def _mistake_in(order: wire.MembersChange) -> str | None:
    if order.kind not in _AUDITED:
        return f"unknown kind of membership change: {order.kind}"
    kind = operator_commands.FOR_ONE_NODE.get(order.kind, order.kind)
    if bool(order.node) != (kind in (wire.REMOVE, wire.DRAIN, wire.UNDRAIN)):
        return "a removal or drain requires one node id, and other changes accept none"
    if bool(order.replication or order.zones) != (order.kind == wire.SET):
        return "a settings change requires replication or zones, and other changes accept neither"
    if len({each[0] for each in order.zones}) < len(order.zones):
        return "a node is assigned two zones: list each node once"
    for _, zone in order.zones:
        problem = wire.zone_problem(zone.decode(errors="surrogateescape"))
        if problem is not None:
            return problem
    return None


def _settings(order: wire.MembersChange) -> str:
    words = [f"node.{node}.zone={zone.decode()}" for node, zone in order.zones]
    return " ".join([f"replication={order.replication}", *words] if order.replication else words)
