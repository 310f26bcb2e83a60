"""Tells in the log how members change, and how far the cluster is from its plan."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.control.document import ACTIVE, DRAINING, LEAVING
from cluster.control.progress import present_plan
from cluster.findings.members import moves_in_words

if TYPE_CHECKING:
    from cluster.control.document import MembershipDocument
    from cluster.control.topology import Topology

logger = logging.getLogger("flo.node")

_STATES: Final = {
    ACTIVE: "node %d is no longer drained",
    DRAINING: "node %d is drained: other nodes take over leadership of its partitions",
    LEAVING: "node %d is being removed: its replicas move to other nodes",
}
_MOVES_EVERY_S: Final = 30.0
_MOVES_MAX: Final = 4
"""Kinds of moves in one line."""


class MembershipLogger:
    """Call `tell_plan` about once a second."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        self._document = topology.document
        self._version = topology.version
        self._is_moving = False
        """Whether the plan has changed since it was last said to be reached."""
        self._said = ""
        self._say_at = 0.0
        topology.on_document.append(self._adopted)

    def _adopted(self) -> None:
        before, self._document = self._document, self._topology.document
        _tell_changes(before, self._document)
        if self._document.plan_version != before.plan_version:
            self._is_moving, self._say_at = True, 0.0

    def tell_plan(self, now: float) -> None:
        if not self._is_moving or (self._version == self._topology.version and now < self._say_at):
            return
        self._version = self._topology.version
        moves = moves_in_words(present_plan(self._topology).moving)
        if not moves:
            self._is_moving, self._said = False, ""
            logger.info("rebalancing is complete: all replicas are on their planned nodes")
        elif now >= self._say_at:
            self._say_at = now + _MOVES_EVERY_S
            line = "; ".join(moves[:_MOVES_MAX]) + ("; and others" if moves[_MOVES_MAX:] else "")
            if line != self._said:
                self._said = line
                logger.info("%s", line)


def _tell_changes(before: MembershipDocument, after: MembershipDocument) -> None:
    for node, record in after.nodes.items():
        former = before.nodes.get(node)
        if former is None:
            zone = f", in zone {record.zone}" if record.zone else ""
            logger.info("node %d was added to the cluster, at %s%s", node, record.address, zone)
        elif record.zone != former.zone:
            logger.info("node %d is in zone %s now", node, record.zone or "(none)")
        if record.machine != ("" if former is None else former.machine):
            logger.info("node %d is on machine %s", node, record.machine)
        if record.state != (ACTIVE if former is None else former.state):
            logger.info(_STATES[record.state], node)
    for node in before.nodes:
        if node not in after.nodes:
            logger.info("node %d was removed from the cluster", node)
    if after.replication != before.replication:
        logger.info("replication is %d now", after.replication)
    if after.is_held != before.is_held:
        logger.info("upgrades are %s", "held" if after.is_held else "no longer held")
