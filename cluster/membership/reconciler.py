"""Keeps this node's topology equal to the control partition's document of members, and makes the
changes that no operator has to ask for."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.control import changes
from cluster.control.document import CONTROL, LEAVING, decode_document, read_document
from cluster.membership.registry import MembershipChangeResult, MembershipEdit
from cluster.util.addresses import is_every_interface
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.control.topology import Topology
    from cluster.membership.registry import MembershipStore
    from cluster.partition.partition import Partition

logger = logging.getLogger("flo.members")

_LOOK_EVERY_S: Final = 0.25
_AGAIN_S: Final = 2.0


class MembershipReconciler:
    """`zone` and `machine` are those in this node's settings, "" for none. Call `tick` often."""

    def __init__(
        self,
        topology: Topology,
        groups: Mapping[int, Partition],
        registry: MembershipStore,
        zone: str,
        machine: str = "",
    ) -> None:
        self._topology = topology
        self._groups = groups
        self._registry = registry
        self._zone = zone
        """It is written once after a start, so that an operator can still set another one."""
        self._machine = machine
        """It replaces another name, once. The first one is written when a sibling joins."""
        self._read_at = -1
        self._row: bytes | None = None
        self._look_at = 0.0
        self._is_changing = False

    def tick(self, now: float) -> None:
        control = self._groups.get(CONTROL)
        if control is None or not control.serves:
            return
        if control.replica.applied_index != self._read_at and not control.is_changing:
            self._read_at = control.replica.applied_index
            row = control.read_applied(read_document)
            if row is not None and row != self._row:
                self._row = row
                self._topology.adopt(decode_document(row))
        if now < self._look_at or self._is_changing or not control.group.leader:
            return
        self._look_at = now + _LOOK_EVERY_S
        change = self._own_change() or (self._removal() if control.group.is_ready else None)
        if change is not None:
            self._is_changing = True
            self._registry.change(change, partial(self._changed, now))

    def _changed(self, begun_at: float, outcome: MembershipChangeResult | Refusal) -> None:
        self._is_changing = False
        if isinstance(outcome, Refusal):
            self._look_at = begun_at + _AGAIN_S
            logger.debug("the membership change is postponed: %s", outcome.message)

    def _own_change(self) -> MembershipEdit | None:
        """What this node's settings say of it, where the document says something else."""
        topology, own = self._topology, self._topology.node_id
        record = topology.document.nodes.get(own)
        if record is None:
            return None
        if self._zone == record.zone:
            self._zone = ""
        if self._zone:
            edit = partial(changes.set_zone, node_id=own, zone=self._zone)
            return MembershipEdit(edit, "node.zone", str(own), self._zone, may_raise_level=False)
        known = [each for each in topology.own_peer_addresses if not is_every_interface(each.host)]
        if topology.document.version and known and record.address != str(known[0]):
            moved = partial(changes.set_address, node_id=own, address=str(known[0]))
            return MembershipEdit(moved, "node.address", str(own), str(known[0]))
        return self._renaming(record.machine)

    def _renaming(self, written: str) -> MembershipEdit | None:
        own, nodes = self._topology.node_id, self._topology.document.nodes
        if written == self._machine:
            self._machine = ""
        is_free = all(each.machine != self._machine for each in nodes.values())
        if not (written and self._machine and is_free):
            return None
        edit = partial(changes.set_machine, node_id=own, machine=self._machine)
        return MembershipEdit(edit, "node.machine", str(own), self._machine, may_raise_level=False)

    def _removal(self) -> MembershipEdit | None:
        for node, record in self._topology.document.nodes.items():
            if record.state == LEAVING and not self._is_needed(node):
                return MembershipEdit(
                    partial(changes.forget, node_id=node), "node.removed", str(node)
                )
        return None

    def _is_needed(self, node: int) -> bool:
        """A leader with an older plan could still add it, until the log names the present one."""
        topology = self._topology
        return any(
            each.plan < topology.document.plan_version
            or node in (topology.groups[number] if number == CONTROL else each.nodes)
            for number, each in topology.configurations.items()
        )
