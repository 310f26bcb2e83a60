"""The plan: which nodes should hold each partition, computed from the present one.

Rules, in order of priority: the replicas of a partition are on different machines, and spread over
the zones as evenly as the zones allow; nodes that are unreachable get nothing new; all machines
hold equally many replicas, and have the preferred leader equally often; so do the members of each
machine; whatever can stay as it is, stays.

Replicas, voters and leaders are chosen as if each machine were one node. Then `machines.py` gives
each replica to a member.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from cluster.control.balance import evening_moves, lowest
from cluster.control.document import CONTROL, LEAVING, MembershipDocument, Placement
from cluster.control.machines import MachineGrouping

CONTROL_VOTERS_MAX: Final = 5
_SCATTER: Final = 40_503
_PRIME: Final = 65_537


def planned(document: MembershipDocument, away: Collection[int] = ()) -> MembershipDocument:
    """The document with a plan for its nodes, zones and replication; a second call changes nothing.

    Nodes that are `away` keep what they have, but are the first to go if fewer are needed.
    """
    machines = MachineGrouping(document, away)
    zones, away = machines.zones, machines.away
    present = [document.plan[number] for number in range(document.partition_count)]
    before = [machines.merged(each) for each in present]
    count = min(document.replication, len(zones))
    # Only a bootstrap makes an even number of voters. It lasts as long as the number of replicas,
    # since one voter fewer would acknowledge writes that fewer disks have.
    voter_count = before[0].voter_count if len(before[0].nodes) == count else _odd(count)
    sets = _ReplicaPlanner(zones, before, away).spread(count)
    ranked = _LeaderPlanner(zones, before, away, voter_count).rank(sets)
    plan = dict(enumerate(machines.assigned(ranked, present)))
    plan[CONTROL] = _control(document, machines)
    if plan == document.plan:
        return document
    return document._replace(plan=plan, plan_version=document.plan_version + 1)


def _odd(count: int) -> int:
    return count - 1 + count % 2


def _bits_by_node(nodes: Iterable[int], sets: Iterable[Sequence[int]]) -> dict[int, int]:
    bits = dict.fromkeys(nodes, 0)
    for number, each in enumerate(sets):
        bit = 1 << number
        for node in each:
            if node in bits:
                bits[node] |= bit
    return bits


class _ReplicaPlanner:
    """Chooses the nodes of all partitions."""

    def __init__(
        self, zones: dict[int, str], before: list[Placement], away: Collection[int]
    ) -> None:
        self._zones = zones
        self._away = away
        self._sets = [[node for node in each.nodes if node in zones] for each in before]
        self._held = _bits_by_node(zones, self._sets)
        self._holds = dict(self._held)
        self._load = {node: bits.bit_count() for node, bits in self._held.items()}
        self._by_load = sorted([node for node in zones if node not in away])
        self._crowds: dict[str, list[int]] = {}
        """For each zone, the partitions with more than 0, 1, ... replicas in it."""

    def spread(self, count: int) -> list[list[int]]:
        zones = self._zones
        ideal = _ranks(zones.values())[:count]
        fits: dict[tuple[str, ...], bool] = {}
        for number, nodes in enumerate(self._sets):
            used = tuple([zones[node] for node in nodes])
            if used not in fits:
                fits[used] = _ranks(used) == ideal
            if not fits[used]:
                self._refill(number, ideal)
        self._crowds = {zone: [0] * (ideal[-1] + 1) for zone in zones.values()}
        for node, bits in self._holds.items():
            _count_up(self._crowds[zones[node]], bits)
        for giver, taker in evening_moves(self._load, self._away, self._movable_for_free):
            self._move(giver, taker)
        for giver, taker in evening_moves(self._load, self._away, self._movable):
            self._move(giver, taker)
        return self._sets

    def _refill(self, number: int, ideal: list[int]) -> None:
        """Gives a partition the right number of replicas in each zone, and keeps all that fit."""
        load, away, before = self._load, self._away, self._sets[number]
        kept = sorted(before, key=load.__getitem__)
        self._by_load.sort(key=load.__getitem__)
        if away:
            kept.sort(key=away.__contains__)
        chosen: list[int] = []
        used: list[str] = []
        for rank in ideal:
            node = (
                self._first(kept, rank, chosen, used)
                or self._first(self._by_load, rank, chosen, used)
                or self._first(sorted(self._zones, key=load.__getitem__), rank, chosen, used)
            )
            chosen.append(node)
            used.append(self._zones[node])
        new = [node for node in chosen if node not in before]
        gone = [node for node in before if node not in chosen]
        self._sets[number] = [node for node in before if node in chosen] + new
        for node in new + gone:
            self._holds[node] ^= 1 << number
            load[node] += 1 if node in new else -1

    def _first(self, nodes: list[int], rank: int, chosen: list[int], used: list[str]) -> int:
        for node in nodes:
            if node not in chosen and used.count(self._zones[node]) == rank:
                return node
        return 0

    def _movable(self, giver: int, taker: int) -> int:
        bits = self._holds[giver] & ~self._holds[taker]
        source, target = self._zones[giver], self._zones[taker]
        if source == target or not bits:
            return bits
        fuller = 0
        for here, there in zip(self._crowds[source], self._crowds[target], strict=True):
            fuller |= here & ~there
        return bits & fuller

    def _movable_for_free(self, giver: int, taker: int) -> int:
        """Moves that copy no more: the giver has no data yet, or the taker still has it."""
        free = self._holds[giver] & (~self._held[giver] | self._held[taker])
        return free and free & self._movable(giver, taker)

    def _move(self, giver: int, taker: int) -> None:
        bits = self._movable(giver, taker)
        bits = bits & self._held[taker] or bits
        bits = bits & ~self._held[giver] or bits
        # If each new node took the first ones, they would all hold the same partitions.
        start = (taker * _SCATTER + self._load[taker]) * _SCATTER % _PRIME % len(self._sets)
        number = lowest(bits >> start << start or bits)
        nodes, bit = self._sets[number], 1 << number
        nodes.remove(giver)
        self._crowds[self._zones[giver]][self._sharing(giver, nodes)] ^= bit
        self._crowds[self._zones[taker]][self._sharing(taker, nodes)] ^= bit
        nodes.append(taker)
        self._holds[giver] ^= bit
        self._holds[taker] ^= bit
        self._load[giver] -= 1
        self._load[taker] += 1

    def _sharing(self, node: int, others: list[int]) -> int:
        return [self._zones[each] for each in others].count(self._zones[node])


def _ranks(zones: Iterable[str]) -> list[int]:
    """For each node, how many before it are in its zone; sorted. Lower ranks are a wider spread."""
    return sorted([rank for size in Counter(zones).values() for rank in range(size)])


def _count_up(crowds: list[int], bits: int) -> None:
    for at, crowd in enumerate(crowds):
        crowds[at], bits = crowd | bits, crowd & bits


class _LeaderPlanner:
    """Chooses the voters of all partitions, and the preferred leader among them."""

    def __init__(
        self,
        zones: dict[int, str],
        before: list[Placement],
        away: Collection[int],
        voter_count: int,
    ) -> None:
        self._zones = zones
        self._before = before
        self._away = away
        self._voter_count = voter_count
        self._led = _bits_by_node(zones, [each.nodes[:1] for each in before])
        self._leads = dict.fromkeys(zones, 0)
        self._load = dict.fromkeys(zones, 0)
        self._may_lead: dict[int, int] = {}

    def rank(self, sets: list[list[int]]) -> list[Placement]:
        voters = [self._voters(number, nodes, 0) for number, nodes in enumerate(sets)]
        leaders = self._first_leaders(voters)
        votes = _bits_by_node(self._zones, voters)
        rounds = [(votes, self._movable_for_free), (votes, self._movable)]
        if self._voter_count < len(sets[0]):
            rounds.append((_bits_by_node(self._zones, sets), self._movable))
        for may_lead, movable in rounds:
            self._may_lead = may_lead
            for giver, taker in evening_moves(self._load, self._away, movable):
                number = lowest(self._movable_for_free(giver, taker) or movable(giver, taker))
                leaders[number] = taker
                self._count(number, giver, -1)
                self._count(number, taker, 1)
        placements: list[Placement] = []
        for number, leader in enumerate(leaders):
            nodes, voting = sets[number], voters[number]
            if leader not in voting:
                voting = self._voters(number, nodes, leader)
            ranked = tuple(dict.fromkeys([leader, *voting, *nodes]))
            placements.append(Placement(ranked, self._voter_count))
        return placements

    def _voters(self, number: int, nodes: list[int], leader: int) -> list[int]:
        if len(nodes) == self._voter_count:
            return nodes
        before = self._before[number]
        return _voters(nodes, before, self._voter_count, self._zones, self._away, leader=leader)

    def _first_leaders(self, voters: list[list[int]]) -> list[int]:
        leaders = [each.nodes[0] for each in self._before]
        for number, leader in enumerate(leaders):
            if leader in voters[number]:
                self._count(number, leader, 1)
        for number, nodes in enumerate(voters):
            if leaders[number] not in nodes:
                leaders[number] = min([(at in self._away, self._load[at], at) for at in nodes])[2]
                self._count(number, leaders[number], 1)
        return leaders

    def _count(self, number: int, node: int, change: int) -> None:
        self._leads[node] ^= 1 << number
        self._load[node] += change

    def _movable(self, giver: int, taker: int) -> int:
        return self._leads[giver] & self._may_lead[taker]

    def _movable_for_free(self, giver: int, taker: int) -> int:
        return self._movable(giver, taker) & ~self._led[giver]


def _voters(
    nodes: list[int],
    before: Placement,
    count: int,
    zones: dict[int, str],
    away: Collection[int],
    *,
    leader: int = 0,
) -> list[int]:
    """So many of the nodes, in their order: in different zones, and those that voted before."""
    voted = before.voters
    stay = voted if count >= len(voted) else ()
    rest = [node for node in nodes if node in voted] + [node for node in nodes if node not in voted]
    shunned = [node for node in rest if node in away and node not in stay and node != leader]
    rest = [node for node in rest if node not in shunned and node != leader]
    chosen = [leader] if leader else []
    used = [zones[node] for node in chosen]
    rank = 0
    while len(chosen) < count:
        if not rest:
            rest, rank = shunned, 0
        for node in list(rest):
            if len(chosen) < count and used.count(zones[node]) <= rank:
                rest.remove(node)
                chosen.append(node)
                used.append(zones[node])
        rank += 1
    return [node for node in nodes if node in chosen]


def _control(document: MembershipDocument, machines: MachineGrouping) -> Placement:
    """Every node has a replica; a leaving one needs it to learn of its removal. At most one member
    of each machine votes."""
    before = document.plan[CONTROL]
    everybody = [
        at for at in dict.fromkeys([*before.nodes, *document.nodes]) if at in document.nodes
    ]
    staying = [node for node in everybody if document.nodes[node].state != LEAVING]
    zones = {node: document.nodes[node].zone for node in staying}
    chosen = machines.one_of_each(before.voters)
    eligible = [node for node in staying if node in chosen]
    count = _odd(min(len(eligible), CONTROL_VOTERS_MAX))
    if set(eligible) == set(before.voters):
        count = before.voter_count  # As it was founded.
    voters = _voters(eligible, before, count, zones, machines.away_nodes)
    return Placement(tuple(dict.fromkeys([*voters, *staying, *everybody])), count)
