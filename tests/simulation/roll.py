"""The configurations that replicas have had, and which disks they can do without."""

from collections import defaultdict
from typing import TYPE_CHECKING

from cluster.control.document import CONTROL, founding_document
from cluster.raft.configuration import FOUNDING, Configuration, ReplicaId, founding_configuration

if TYPE_CHECKING:
    from tests.simulation.node import SimNode
    from tests.simulation.world import World


class Roll:
    """It sees the logs of all nodes, so it knows more than any of them."""

    def __init__(self, world: "World") -> None:
        self._world = world
        plan = founding_document(world.founding).plan
        self.committed = {
            number: founding_configuration(each.nodes)
            for number, each in plan.items()
            if number != CONTROL or world.setup.has_keys
        }
        """The newest one of each partition."""
        self.seen: dict[int, set[Configuration]] = defaultdict(set)
        """All that were in force on some replica."""

    def look_at(self, node: "SimNode") -> None:
        for number, partition in node.partitions.items():
            group = partition.group
            current = group.members.current
            if current.is_after(self.committed[number]):
                self.seen[number].add(current)
                reached = group.members.at(group.commit_index)
                if reached.is_after(self.committed[number]):
                    self._commit(number, reached)

    def _commit(self, number: int, new: Configuration) -> None:
        before, faults = set(self.committed[number].voters), self._world.faults
        self.committed[number] = new
        faults["voter added"] += len(set(new.voters) - before)
        faults["voter removed"] += len(before - set(new.voters))

    def newest(self, number: int) -> Configuration:
        return max(self.possible(number), key=lambda each: (each.term, each.entry))

    def possible(self, number: int) -> list[Configuration]:
        """The committed configuration, and the later ones that no other entry has replaced."""
        committed, entries = self.committed[number], self._world.committed[number]
        later = [each for each in self.seen[number] if each.is_after(committed)]
        return [committed] + [
            each
            for each in later
            if each.entry not in entries or entries[each.entry].term == each.term
        ]

    def can_spare(self, *nodes: "SimNode", margin: int = 0) -> bool:
        """Whether all possible configurations keep a majority without these nodes' disks, and
        with `margin` more voters lost."""
        others = [each for each in self._world.nodes.values() if each not in nodes]
        for each in self._world.nodes.values():
            if each.alive:
                self.look_at(each)
        for number in self.committed:
            intact = {_replica_on(each, number) for each in others}
            for voters in (each.voters for each in self.possible(number)):
                if len(intact.intersection(voters)) - margin <= len(voters) // 2:
                    return False
        return True


def _replica_on(node: "SimNode", number: int) -> ReplicaId | None:
    """An emptied founder names its bootstrap replicas until it is told that they are lost."""
    own = node.directory.replica_numbers.get(number)
    if own is None or node.damaged or (own == FOUNDING and node.directory.replaces_one):
        return None
    return ReplicaId(node.node_id, own)
