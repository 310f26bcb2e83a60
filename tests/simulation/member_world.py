"""A world whose machines and disks come and go, and the checks of members that always hold."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from cluster.control.document import MembershipDocument, founding_document
from cluster.errors import NodeRemovedError
from cluster.levels import MEMBERS
from cluster.membership.registry import MembershipChangeResult, MembershipEdit
from cluster.raft import messages
from cluster.raft.configuration import FOUNDING, ReplicaId
from cluster.raft.types import NodeId
from cluster.storage.sealed_files import DataDirectoryError
from flo.wire.status import Reason, Refusal
from tests.simulation.network import Link, unpacked
from tests.simulation.node import SimNode
from tests.simulation.releases import FORMER, NEXT, PRESENT
from tests.simulation.world import World
from tests.support.memory_files import Crash

if TYPE_CHECKING:
    from tests.simulation.devices import Disk

_NUMBER_AT = {
    messages.APPEND_REPLY: 8,
    messages.VOTE_REPLY: 4,
    messages.PREVOTE_REPLY: 5,
    messages.PROBE_REPLY: 4,
}
"""Where the replies that count towards a majority have the number of their replica."""
_ASK_AGAIN_S = 2.0
_TRIES = 6


class Order:
    """A change that an operator asks for at any node, until it is made or refused for a reason."""

    def __init__(self, change: MembershipEdit, on_refused: Callable[[], None] | None) -> None:
        self.change, self.on_refused = change, on_refused
        self.ask_at, self.tries = 0.0, 0
        self.outcome: MembershipChangeResult | Refusal | None = None


class MemberWorld(World):
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.document = founding_document(self.founding)
        """The newest one that any node has adopted."""
        self.orders: list[Order] = []
        self.away: dict[NodeId, SimNode] = {}
        """Machines that are switched off until further notice."""
        self.former: dict[NodeId, Disk] = {}
        """Disks that were replaced although they are intact."""
        self.unstarted: dict[NodeId, MembershipDocument] = {}
        """Nodes that have joined, each with the document that it was told."""
        self._documents: dict[int, MembershipDocument] = {}
        self._speakers: dict[tuple[int, ReplicaId], object] = {}
        """The files with which each replica has first replied."""
        self._deleted: set[tuple[NodeId, int]] = set()

    # --- the operator ---

    def order(self, change: MembershipEdit, on_refused: Callable[[], None] | None = None) -> None:
        self.orders.append(Order(change, on_refused))

    def follow_orders(self) -> None:
        running = [each for each in self.nodes.values() if each.runs]
        for order in list(self.orders):
            is_due = self.clock.now >= order.ask_at
            if order.outcome is not None or (is_due and order.tries == _TRIES):
                self.orders.remove(order)
                if (
                    not isinstance(order.outcome, MembershipChangeResult)
                    and order.on_refused is not None
                ):
                    order.on_refused()
            elif is_due and running:
                order.ask_at, order.tries = self.clock.now + _ASK_AGAIN_S, order.tries + 1
                node = self.rng.choice(running)
                registry = node.parts.members.registry
                assert registry is not None
                done = partial(self._answered, order)
                node.callbacks.append(partial(registry.change, order.change, done))

    def _answered(self, order: Order, outcome: MembershipChangeResult | Refusal) -> None:
        if isinstance(outcome, MembershipChangeResult):
            order.outcome = outcome
            self.faults[f"ordered: {order.change.action}"] += outcome.after != outcome.before
        elif outcome.reason is Reason.CONDITION_FAILED:
            order.outcome = order.outcome or outcome
            self.faults["order refused"] += 1
            self.faults["order refused before the upgrade"] += "the upgrade" in outcome.message

    # --- machines ---

    def start_joined(self, node_id: NodeId) -> None:
        """A node that founded alone answers a join only when it has stored its members."""
        first = self.nodes.get(1) if len(self.founding.zones) == 1 else None
        if first is not None and first.directory.is_new:
            try:
                first.directory.store_document(self.unstarted[node_id])
            except DataDirectoryError:
                return
        document = self.unstarted.pop(node_id)
        node = SimNode(self, node_id, document)
        node.directory.incarnation = document.nodes[node_id].incarnation
        node.release = self.rng.choice((PRESENT, NEXT, NEXT))
        self._plug_in(node)
        self.faults["node joined"] += 1

    def switch_off(self, node_id: NodeId) -> None:
        """Takes a stopped machine out of the network."""
        self._forget_links(node_id)
        self.away[node_id] = self.nodes.pop(node_id)
        self._rewire()

    def switch_on(self, node_id: NodeId) -> None:
        """A directory that is marked as removed does not start."""
        if node_id in self.away and not self.away[node_id].directory.held.is_removed:
            self.faults["removed node returns"] += self.document.is_removed(node_id)
            self._plug_in(self.away.pop(node_id))

    def _plug_in(self, node: SimNode) -> None:
        self.nodes[node.node_id] = node
        self._rewire()
        self.restart(node.node_id)

    def _rewire(self) -> None:
        ids = self.node_ids = tuple(sorted(self.nodes))
        self.links = {(a, b): self.links.get((a, b), Link()) for a in ids for b in ids if a != b}
        self.pairs = [(a, b) for a in ids for b in ids if a < b]
        for node in self.nodes.values():
            node.network.find_links()

    def _forget_links(self, node_id: NodeId) -> None:
        """All peers notice at once that a process has ended."""
        for other in self.node_ids:
            if other != node_id:
                self.links[node_id, other].queue.clear()
                if self.links[other, node_id].up:
                    self.lose(other, node_id)

    def stop_failed(self) -> None:
        for node in list(self.nodes.values()):
            if node.alive and isinstance(node.failure, NodeRemovedError):
                self.faults["removed node stops"] += 1
                self.crash(node.node_id, Crash.PROCESS)
                self.switch_off(node.node_id)
        super().stop_failed()

    def is_excused(self, node: SimNode) -> bool:
        if isinstance(node.failure, NodeRemovedError):
            return self.document.is_removed(node.node_id)
        return super().is_excused(node)

    # --- disks ---

    def crash_for_good(self, node: SimNode, mode: Crash) -> bool:
        """A leader that has not noticed the loss may take one more step that relies on the disk.
        So it notices, unless the majorities can bear that."""
        has_margin = self.roll.can_spare(node, margin=1)
        if not super().crash_for_good(node, mode):
            return False
        if not has_margin:
            self._forget_links(node.node_id)
        self.faults["loss during a move"] += any(
            each.plan < self.document.plan_version or each.learners
            for each in map(self.roll.newest, range(self.founding.partition_count))
        )
        return True

    def replace_disk(self, node_id: NodeId) -> None:
        """A founder among several may start as it always did; others join under their id."""
        node, founders = self.nodes[node_id], self.founding.zones
        if not node.damaged:
            self.former[node_id] = node.disk
        may_found = node_id in founders and len(founders) > 1
        if may_found and (not self.document.version or self.rng.random() < 0.7):
            super().replace_disk(node_id)
        else:
            self.faults["disk lost"] += 1
            node.new_disk(generation=int(self.clock.now * 1e6), joined=self.document)
        if node.release is FORMER:
            node.release = PRESENT

    def has_usable_former_disk(self, node_id: NodeId) -> bool:
        former = self.former.get(node_id)
        return former is not None and not former.directory.held.is_removed

    def put_former_disk_back(self, node: SimNode) -> None:
        """Swaps the disks of a stopped node."""
        node.disk, self.former[node.node_id] = self.former[node.node_id], node.disk
        node.storage.heal()
        if node.directory.level > node.release.newest_level:
            node.release = NEXT
        self.faults["former directory returns"] += 1

    # --- invariants ---

    def sends(self, node_id: NodeId, packed: bytes) -> None:
        """Checks that a replica id replies only with the data that it has always had."""
        at = _NUMBER_AT.get(packed[1])
        if at is None:
            return
        message: list[Any] = unpacked(packed)
        node, number = self.nodes[node_id], message[1]
        replica = ReplicaId(node_id, message[at] if len(message) > at else FOUNDING)
        files = node.all_snapshots.get(number)
        is_held = node.directory.replica_numbers.get(number) == replica.number
        is_same = self._speakers.setdefault((number, replica), files) is files
        if not (is_held and is_same):
            # The node would take an error for its own failure.
            self.violation = f"{replica} of partition {number} replies after its data was deleted"

    def replica_created(self, node_id: NodeId, number: int) -> None:
        super().replica_created(node_id, number)
        self.faults["deleted replica returns"] += (node_id, number) in self._deleted

    def replica_deleted(self, node: SimNode, number: int) -> None:
        super().replica_deleted(node, number)
        own = ReplicaId(node.node_id, node.last_numbers[number])
        if own.number == FOUNDING and node.directory.replaces_one:
            return
        self._deleted.add((node.node_id, number))
        if any(own in each.voters for each in self.roll.possible(number)):
            self.violation = f"a voter was deleted: {own} of partition {number}"

    def check(self) -> None:
        for node in self.nodes.values():
            if node.alive and node.topology.document.version:
                self._note(node.topology.document)
        super().check()
        for number in self.roll.committed:
            for each in self.roll.possible(number):
                removed = [at for at, _ in each.voters if self.document.is_removed(at)]
                assert not removed, f"a removed node counts: {removed} in {each} of {number}"
        if any(each.release is FORMER for each in self.nodes.values()):
            self._check_former_release()

    def _note(self, document: MembershipDocument) -> None:
        known = self._documents.setdefault(document.version, document)
        assert known is document or known == document, f"two documents: {known}, {document}"
        if document.version > self.document.version:
            for node_id in document.nodes:
                if node_id >= self.document.next_id:
                    self.unstarted[node_id] = document
            self.faults["node removed"] += len(self.document.nodes.keys() - document.nodes.keys())
            self.faults["plan changed during a move"] += (
                document.plan_version > self.document.plan_version
                and any(
                    each.plan < self.document.plan_version for each in self.roll.committed.values()
                )
            )
            self.document = document

    def _check_former_release(self) -> None:
        """While a node runs it, no log has anything that it could not read."""
        levels = [each.level for node in self.nodes.values() for each in node.replicas.values()]
        is_early = max(levels, default=0) >= MEMBERS or any(self.roll.seen.values())
        assert not is_early, "a node's release does not know the level of the cluster"
